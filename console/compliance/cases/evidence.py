"""This module looks up the accounts and payments that a case's alerts refer to, and defines the views of alerts.

A view supplies one kind of alert's own evidence and decisions to the case page. Other kinds show their figures as a
table.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass

import sqlalchemy as sa
from kibubu.compliance.v1 import compliance_pb2

from console.compliance.cases.alerts import StoredAlert
from console.database.columns import among
from console.index import queries, tables
from console.index.queries import Row, Rows, Span
from console.web.context import RequestContext
from kibubu_client.currencies import Currency

_DAY_NS = 24 * tables.HOUR_NS
_DAYS_WITHOUT_PERIOD = 30  # before an alert that names no period
_p = tables.payments.c


def subjects_of(alerts: Sequence[StoredAlert]) -> list[int]:
    """Return the accounts that the case is about, beginning with its main account."""
    return list(dict.fromkeys(number for one in alerts for number in (one.alert.account, *one.alert.accounts)))


def span_of(alerts: Sequence[StoredAlert]) -> Span:
    """Return the period of the alerts, with a day on each side to show where the money came from and where it went."""
    first_ns = min(one.alert.from_ns or one.time_ns - _DAYS_WITHOUT_PERIOD * _DAY_NS for one in alerts)
    return Span(first_ns - _DAY_NS, max(one.alert.to_ns or one.time_ns for one in alerts) + _DAY_NS)


def payments_of(db: sa.Connection, alerts: Sequence[StoredAlert]) -> tuple[Rows, int]:
    """Return the alerts' payments from the search index, newest first, and how many it does not have.

    After a restore of the ledger a place may belong to another payment, so a payment must not be newer than its alert.
    Neither party need be a subject of the case, because a ring's money may pass through other people.
    """
    subjects, until_ns = subjects_of(alerts), dict[int, int]()
    for one in alerts:
        for place in one.alert.places:
            until_ns[place] = max(until_ns.get(place, 0), one.alert.to_ns or Span().to_ns)
    found = queries.payments_where(db, among(db, _p.place, until_ns))
    rows = {row["place"]: row for row in found if row["time_ns"] <= until_ns[row["place"]]}
    if missing := until_ns.keys() - rows.keys():  # An alert may name the release of a held payment.
        for side in (_p.payer, _p.payee):
            released = queries.payments_where(db, among(db, side, subjects), among(db, _p.end_place, missing))
            rows |= {row["place"]: row for row in released if row["time_ns"] <= until_ns[row["end_place"]]}
        missing -= {row["end_place"] for row in rows.values()}
    return sorted(rows.values(), key=lambda row: (row["time_ns"], row["place"]), reverse=True), len(missing)


def value_minor(row: Row, currency: Currency) -> int:
    """Return a payment's amount in the case's currency, which for a remittance from abroad is the converted amount."""
    return int(row["amount_minor"] if row["ledger"] == currency.number else row["payee_minor"] or 0)


def holders_of(ctx: RequestContext, numbers: Collection[int]) -> dict[int, compliance_pb2.AccountHolder]:
    """Return the holders of these accounts, with their identity documents."""
    found = ctx.ask(compliance_pb2.ListAccountHoldersRequest(account_numbers=numbers)).holders
    return {one.account_number: one for one in found}


@dataclass(frozen=True, slots=True)
class AlertDecision:
    """A decision about one alert. The case page asks for the reason, and stores it with the decision.

    `apply` runs first, outside any transaction, and may call the ledger. It must be safe to repeat, and it raises
    RefusedError to leave the alert undecided. The reason is never sent to the ledger.
    """

    name: str
    label: str  # of the button, marked with N_
    outcome: str  # what the case shows afterwards, marked with N_
    apply: Callable[[RequestContext, StoredAlert], None]
    warning: str = ""  # if there is one, the officer must first confirm it on a page of its own


@dataclass(frozen=True, slots=True)
class AlertView:
    """`template` is included once for each alert, with the variables `stored` and `evidence`.

    A case cannot be closed until each of its alerts has one of the `decisions`, if there are any.
    """

    template: str
    evidence: Callable[[RequestContext, StoredAlert], Mapping[str, object]]
    decisions: Sequence[AlertDecision] = ()


VIEWS: dict[str, AlertView] = {}  # filled by console.app, because the packages that raise alerts import this one
