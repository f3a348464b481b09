"""Scales default amounts to each currency.

Defaults are written in KES. Each currency has a reference amount, which is worth about as much as KES 1,000, and the
operator can set it in the `[operator]` table. It is no exchange rate: only its order of magnitude matters.
"""

import logging
from functools import cache

from kibubu_client.currencies import Currency
from kibubu_client.operator import current_operator

REFERENCE_AMOUNTS = {
    "KES": 1_000, "UGX": 30_000, "TZS": 20_000, "NGN": 10_000, "ZAR": 140, "USD": 8, "GHS": 100, "RWF": 10_000,
    "ZMW": 200, "MWK": 14_000, "MZN": 500, "LSL": 140, "SZL": 140, "EUR": 7, "XOF": 4_500, "XAF": 4_500,
}  # fmt: skip
KES_REFERENCE_MINOR = 100_000


def reference_minor(currency: Currency) -> int:
    letters = currency.letters
    units = dict(current_operator().reference_amounts).get(letters) or REFERENCE_AMOUNTS.get(letters)
    return (units or _cautious_reference(letters)) * currency.minor_per_unit


def minor_like(kes_minor: int, currency: Currency, reference_amount: int = 0) -> int:
    """Scale a default amount from KES to a currency. `reference_amount`, in whole units, overrides the currency's."""
    return kes_minor * (reference_amount * currency.minor_per_unit or reference_minor(currency)) // KES_REFERENCE_MINOR


@cache  # logs once
def _cautious_reference(letters: str) -> int:
    """Return the dollar's figure. Few currencies are worth more, so limits come out too low rather than too high."""
    logging.getLogger("kibubu.operator").error(
        "operator.reference_amounts: %s is missing, so its fraud and monitoring defaults are those of USD", letters
    )
    return REFERENCE_AMOUNTS["USD"]
