"""This module defines the thresholds of the monitoring rules, their samples, and their dated versions.

Whoever knows the thresholds can evade them. They are therefore kept in the console's records, and not in a document of
the ledger, which operators and auditors can read.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import date
from typing import Annotated, NamedTuple

import msgspec
import sqlalchemy as sa
from msgspec import Meta

from console.database.tables.compliance import monitoring_thresholds
from console.languages import N_
from kibubu_client.currencies import Currency
from kibubu_client.default_amounts import minor_like

ENTRIES_MAX = 100  # the payments of one person or agent that a rule remembers
_Amount = Annotated[int, Meta(ge=1, le=10**15)]
_Total = Annotated[_Amount, N_("Lowest total")]
_Count = Annotated[int, Meta(ge=2, le=ENTRIES_MAX)]
_Days = Annotated[int, Meta(ge=1, le=31), N_("Period in days")]
_Hours = Annotated[int, Meta(ge=1, le=168), N_("Hours within which the money leaves")]
_Percent = Annotated[int, Meta(ge=1, le=100)]
_LARGE_CASH_MINOR = {"NGN": 5_000_000_00}


class Thresholds(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The thresholds for one currency. The defaults are the sample for Kenyan shillings.

    A name begins with its rule, and its annotation has the range and then the label that the form shows.
    """

    structuring_days: _Days = 7
    structuring_limit_minor: Annotated[_Amount, N_("Payment limit of an account whose tier has none")] = 250_000_00
    structuring_percent: Annotated[_Percent, N_("Smallest payment, in percent of the limit")] = 40
    structuring_payments: Annotated[_Count, N_("Fewest payments of a person")] = 3
    structuring_agent_payments: Annotated[_Count, N_("Fewest payments of an agent")] = 8
    structuring_total_minor: _Total = 50_000_00
    pass_through_days: _Days = 7
    pass_through_hours: _Hours = 8
    pass_through_percent: Annotated[_Percent, N_("Percent of the received money that leaves")] = 75
    pass_through_payments: Annotated[_Count, N_("Fewest incoming payments")] = 3
    pass_through_total_minor: _Total = 80_000_00
    many_senders_days: _Days = 7
    many_senders_senders: Annotated[_Count, N_("Fewest senders")] = 12
    many_senders_total_minor: _Total = 80_000_00
    dormant_idle_days: Annotated[int, Meta(ge=30, le=3_650), N_("Days without a payment")] = 120
    dormant_days: _Days = 7
    dormant_total_minor: _Total = 40_000_00
    commission_ring_days: _Days = 7
    commission_ring_hours: _Hours = 12
    commission_ring_repeats: Annotated[_Count, N_("Fewest withdrawn deposits of one person")] = 3
    commission_ring_deposits: Annotated[_Count, N_("Fewest withdrawn deposits in all")] = 15
    commission_ring_percent: Annotated[_Percent, N_("Percent of the agent's deposits")] = 20
    large_cash_total_minor: Annotated[_Amount, N_("Lowest total of one day")] = 1_900_000_00


def sample_for(currency: Currency) -> Thresholds:
    kenyan = msgspec.structs.asdict(Thresholds())
    amounts = {name: minor_like(value, currency) for name, value in kenyan.items() if name.endswith("_minor")}
    if currency.letters in _LARGE_CASH_MINOR:
        amounts["large_cash_total_minor"] = _LARGE_CASH_MINOR[currency.letters]
    return Thresholds(**amounts)


class ThresholdVersion(NamedTuple):
    currency: str
    effective: date  # the first local day whose payments it applies to
    thresholds: Thresholds
    author: str = ""
    reason: str = ""
    time_ns: int = 0


def add_version(db: sa.Connection, version: ThresholdVersion) -> None:
    """Store a version. Raises msgspec.ValidationError if a threshold is out of range."""
    values = msgspec.to_builtins(version.thresholds)
    msgspec.convert(values, Thresholds)
    row = version._asdict() | {"effective": version.effective.isoformat(), "thresholds": values}
    db.execute(monitoring_thresholds.insert(), row)


def versions(db: sa.Connection) -> list[ThresholdVersion]:
    """Return all versions, latest first. Of two with the same date, the one that was stored later comes first."""
    table = monitoring_thresholds
    return [
        ThresholdVersion(
            row.currency, date.fromisoformat(row.effective), msgspec.convert(row.thresholds, Thresholds), row.author,
            row.reason, row.time_ns,
        )
        for row in db.execute(table.select().order_by(table.c.effective.desc(), table.c.number.desc()))
    ]  # fmt: skip


def in_force(latest_first: Sequence[ThresholdVersion], currency: Currency, day: date) -> Thresholds:
    found = (one.thresholds for one in latest_first if one.currency == currency.letters and one.effective <= day)
    return next(found, None) or sample_for(currency)
