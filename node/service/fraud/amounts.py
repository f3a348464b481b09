"""Gives each amount in the fraud settings its value in a currency.

An amount in the table `currencies.GHS` applies to that currency. An amount at the top of a setting applies to every
other currency, in that currency's own minor units. An amount that is not set is a default, which is scaled.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, TypeVar

from kibubu_client.currencies import CURRENCIES, currency_of_ledger
from kibubu_client.default_amounts import minor_like
from kibubu_client.operator import CURRENCY_RULE
from node.ledger.fraud_costs import COST_MAX

BY_CURRENCY = "currencies"
CurrencyAmounts = tuple[tuple[int, str, int], ...]  # the ledger, name and value of each amount
Minor = TypeVar("Minor", int, float)


class DefaultAmount(int):
    """An amount in minor units of KES that the operator has not set."""


def amount_in(ledger: int, name: str, general: Minor, amounts: CurrencyAmounts) -> Minor:
    """Return a named amount in a ledger's currency. `general` is its value at the top of the setting."""
    for its_ledger, its_name, minor in amounts:
        if (its_ledger, its_name) == (ledger, name):
            return minor
    return minor_like(general, currency_of_ledger(ledger)) if isinstance(general, DefaultAmount) else general


def currency_amounts(tables: Any, names: Sequence[str]) -> CurrencyAmounts:
    """Parse the table `currencies`. Raise ValueError, naming the field and the rule, if it is invalid."""
    if not isinstance(tables, dict) or not all(isinstance(table, dict) for table in tables.values()):
        raise ValueError(f"{BY_CURRENCY}: must have a table for each currency, such as [{BY_CURRENCY}.GHS]")
    found = []
    for letters, table in tables.items():
        if letters not in CURRENCIES:
            raise ValueError(f"{BY_CURRENCY}.{letters[:40]}: must be {CURRENCY_RULE}")
        for name, minor in table.items():
            field = f"{BY_CURRENCY}.{letters}.{name[:40]}"
            if name not in names:
                raise ValueError(f"{field}: unknown setting; must be one of {', '.join(names)}")
            if type(minor) is not int or not 0 <= minor <= COST_MAX:
                raise ValueError(f"{field}: must be a whole number from 0 to {COST_MAX:,}, not {str(minor)[:40]!r}")
            found.append((CURRENCIES[letters].number, name, minor))
    return tuple(found)
