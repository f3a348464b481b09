"""Defines and validates the `protection` document.

The console imports this module, so it must not import the ledger's compiled code.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Any

import msgspec
from msgspec import Meta, Struct

from kibubu_client.currencies import Currency
from kibubu_client.default_amounts import minor_like

Amount = Annotated[int, Meta(ge=0, le=10**15)]
Hours = Annotated[int, Meta(ge=0, le=7 * 24)]
Count = Annotated[int, Meta(ge=0, le=366)]


class Protection(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """One currency's settings. The defaults are in KES, and 0 turns a control off.

    A `_risk_` threshold applies to `risk_of` a payment that a deciding model has scored. Otherwise a `_from_` threshold
    applies to the last 24 hours' total to payees who are not established.
    """

    risk_amount_max_minor: Amount = 10_000_00  # 0 counts the whole amount
    # Reports
    report_hold_h: Hours = 72
    report_within_days: Count = 7
    reports_max: Count = 2  # in 30 days
    report_bar_days: Count = 90  # no automatic holds for this long after a rejected report
    # Waits
    wait_h: Hours = 72
    wait_inside_risk_minor: Amount = 1_200_00
    wait_outside_risk_minor: Amount = 290_00
    wait_from_minor: Amount = 100_000_00
    # Cooling-off. It ends before a payee who was first paid during it can become established.
    cooling_days: Annotated[int, Meta(ge=0, le=6)] = 2
    cooling_growth: Annotated[int, Meta(ge=1, le=5)] = 5  # each day multiplies the allowance by this
    swap_allowance_minor: Amount = 5_000_00
    reset_allowance_minor: Amount = 30_000_00
    exempts_own_bank: bool = True
    # Customers' own limits
    own_limit_raise_h: Hours = 0  # the wait for a higher limit
    # Identity checks
    id_check_risk_minor: Amount = 240_00
    id_check_from_minor: Amount = 100_000_00
    # Scam warnings, from the thresholds of waits and for reported recipients
    warns_of_scams: bool = True
    # Reported recipients
    reporters_min: Count = 1
    business_reporters_min: Count = 2
    reported_wait_h: Hours = 72


def protection_from(table: Mapping[str, Any], currency: Currency, reference_amount: int = 0) -> Protection:
    """Return a document's settings, with the default amounts scaled to its currency. Raises ValueError."""
    amounts = {name: value for name, value in msgspec.structs.asdict(Protection()).items() if name.endswith("_minor")}
    defaults = {name: minor_like(value, currency, reference_amount) for name, value in amounts.items()}
    own = {name: value for name, value in table.items() if name not in ("currency", "effective")}
    try:
        return msgspec.convert(defaults | own, Protection)
    except msgspec.ValidationError as error:
        raise ValueError(str(error)) from error
