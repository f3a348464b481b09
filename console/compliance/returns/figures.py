"""This module counts a month's accounts, fraud and complaints. Each figure is a label with a number or an amount."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import date, timedelta

import sqlalchemy as sa
from kibubu.feed.v1 import feed_pb2
from kibubu.review.v1 import review_pb2

from console.care import notes
from console.database.columns import among, total
from console.database.tables.care import account_notes
from console.finance.balances import day_number
from console.index import queries, tables
from console.index.tables import accounts, openings, payments, uses
from console.index.writer import HOLDERS, PAID, RETURNS
from console.languages import N_
from console.records import Records
from kibubu_client.currencies import Currency
from kibubu_shared.admin.calls import Caller, ask_leader
from kibubu_shared.admin.vocabulary import AccountKind
from node.ledger.statuses import PaymentStatus, TransferCode

ACTIVE_DAYS = 90
_LABELS_AT_ONCE = 500
_PROMPT_NS = 48 * tables.HOUR_NS
_OF_HOLDS: dict[int, str] = {
    feed_pb2.PAYMENT_STATE_RELEASED: N_("Held, then released"),
    feed_pb2.PAYMENT_STATE_CANCELLED: N_("Held, then rejected or cancelled"),
    feed_pb2.PAYMENT_STATE_EXPIRED: N_("Held, then expired"),
    feed_pb2.PAYMENT_STATE_HELD: N_("Still on hold"),
}
Counted = tuple[str, int, int]  # a label, a number of payments and their value in minor units


@dataclass(frozen=True, slots=True)
class Month:
    """A calendar month in a currency's country."""

    currency: Currency
    first: date

    def __str__(self) -> str:
        return f"{self.first:%Y-%m}"

    @property
    def last(self) -> date:
        return (self.first + timedelta(days=31)).replace(day=1) - timedelta(days=1)

    @property
    def ledger_and_days(self) -> tuple[int, int, int]:
        return self.currency.number, day_number(self.first), day_number(self.last)

    @property
    def span_ns(self) -> tuple[int, int]:
        """The month's start and its exclusive end."""
        return self.currency.clock.start_ns(self.first), self.currency.clock.end_ns(self.last)


def account_counts(db: sa.Connection, month: Month) -> dict[int, list[int]]:
    """Return, by kind, the accounts opened so far and in the month, and those active in the month and in 90 days."""
    ledger, first, last = month.ledger_and_days

    def by_kind(numbers: sa.Select[int]) -> Counter[int]:
        wanted = accounts.c.ledger == ledger, accounts.c.number.in_(numbers)
        rows = db.execute(sa.select(accounts.c.kind, sa.func.count()).where(*wanted).group_by(accounts.c.kind))
        return Counter({row[0]: row[1] for row in rows})

    def opened(since: int) -> Counter[int]:
        return by_kind(sa.select(openings.c.number).where(openings.c.day.between(since, last)))

    def active(since: int) -> Counter[int]:
        """A till or a paybill is also active if it was paid."""
        used = sa.select(uses.c.account).where(uses.c.day.between(since, last), uses.c.payments > 0)
        takings = tables.takings.c
        paid = sa.select(takings.account).where(takings.day.between(since, last), takings.payments > 0)
        return by_kind(sa.select(sa.union_all(used, paid).subquery().c.account))

    counts = opened(0), opened(first), active(first), active(last - ACTIVE_DAYS + 1)
    order = (AccountKind.CUSTOMER, AccountKind.AGENT)
    return {kind: [one[kind] for one in counts] for kind in dict.fromkeys((*order, *HOLDERS))}


def stopped_payments(db: sa.Connection, month: Month) -> list[Counted]:
    """Return the payments of the month that the fraud check refused or held, by what has become of them."""
    rows = queries.activity(db, *month.ledger_and_days, by=("state", "status"), daily=True)
    sums = {(row["state"], row["status"]): (row["payments"], row["amount_minor"]) for row in rows}
    keys = {
        N_("Refused by the fraud check"): (feed_pb2.PAYMENT_STATE_REFUSED, int(PaymentStatus.REFUSED_BY_FRAUD_CHECK)),
        **{label: (state, int(PaymentStatus.HELD_FOR_REVIEW)) for state, label in _OF_HOLDS.items()},
    }
    return [(label, *sums.get(key, (0, 0))) for label, key in keys.items()]


def fraud_labels(caller: Caller, month: Month) -> Iterator[review_pb2.Label]:
    """Yield the labels of fraud that were given in the month, in any currency."""
    (from_ns, to_ns), token = month.span_ns, ""
    while True:
        request = review_pb2.ListLabelsRequest(page_size=_LABELS_AT_ONCE, page_token=token, until_ns=to_ns - 1)
        page = ask_leader(caller, request)
        yield from (one for one in page.labels if one.is_fraud and one.label_time_ns >= from_ns)
        if not (token := page.next_page_token):
            return


def reported_fraud(db: sa.Connection, month: Month, labels: list[review_pb2.Label]) -> tuple[list[Counted], int]:
    """Return the labelled payments' figures, and the number of labels whose payment is not in the index."""
    p, (_, to_ns) = payments.c, month.span_ns
    paid, unpaid, returned, unknown = list[int](), list[int](), list[int](), 0
    for label in labels:
        own = payments.select().where(p.time_ns == label.payment_time_ns, p.id == label.payment_id)
        row = db.execute(own.order_by(p.place.desc())).first()
        unknown += row is None
        if row is None or row.ledger != month.currency.number:
            continue
        (paid if row.state in PAID else unpaid).append(row.amount_minor)
        ended = sa.func.coalesce(p.end_ns, p.time_ns) < to_ns
        back = sa.select(total(p.amount_minor)).where(p.original == row.id, p.state.in_(PAID), ended)
        if row.payee_minor is None and (back_minor := db.execute(back.where(p.kind.in_(RETURNS))).scalar_one()):
            returned.append(back_minor)
    named = {
        N_("Confirmed fraud that was stopped"): unpaid,
        N_("Confirmed fraud that was paid"): paid,
        N_("Of which returned by the end of the month"): returned,
    }
    return [(label, len(amounts), sum(amounts)) for label, amounts in named.items()], unknown


def paid_to_victims(db: sa.Connection, month: Month) -> list[tuple[str, int]]:
    """Return the payouts of fraud reports. These transfers are not payments, so other figures omit them."""
    rows = [one for one in queries.postings(db, *month.ledger_and_days, by=("kind", "code")) if one["kind"] in HOLDERS]
    codes = {
        N_("Returned from fraud holds in the month"): TransferCode.FRAUD_HOLD,
        N_("Reimbursed in the month"): TransferCode.REIMBURSEMENT,
    }
    return [(label, sum(one["credits_minor"] for one in rows if one["code"] == code)) for label, code in codes.items()]


def complaint_times(records: Records, month: Month) -> list[sa.Row[int, int, int]]:
    """Return the account and both times of each complaint that was open at some time of the month."""
    c, (from_ns, to_ns) = account_notes.c, month.span_ns
    was_open = (c.status == notes.OPEN) | ((c.status == notes.RESOLVED) & (c.resolved_ns >= from_ns))
    with records.reading() as db:
        return list(db.execute(sa.select(c.account, c.time_ns, c.resolved_ns).where(was_open, c.time_ns < to_ns)))


def complaints(db: sa.Connection, month: Month, found: list[sa.Row[int, int, int]]) -> list[tuple[str, int]]:
    """Count the complaints about accounts in the month's currency."""
    from_ns, to_ns = month.span_ns
    wanted = accounts.c.ledger == month.currency.number, among(db, accounts.c.number, {one.account for one in found})
    own = set(db.scalars(sa.select(accounts.c.number).where(*wanted)))
    found = [one for one in found if one.account in own]
    earlier = sum(one.time_ns < from_ns for one in found)
    waits_ns = [one.resolved_ns - one.time_ns for one in found if 0 < one.resolved_ns < to_ns]
    return [
        (N_("Complaints open at the start"), earlier),
        (N_("Complaints received"), len(found) - earlier),
        (N_("Complaints resolved"), len(waits_ns)),
        (N_("Of which within 48 hours"), sum(one <= _PROMPT_NS for one in waits_ns)),
        (N_("Complaints open at the end"), len(found) - len(waits_ns)),
    ]
