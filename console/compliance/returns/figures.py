"""This module counts a month's accounts, fraud and complaints, and ties its payments out to the trial balance.

Each figure is a label with a number or an amount.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import date, timedelta

import sqlalchemy as sa
from kibubu.feed.v1 import feed_pb2
from kibubu.review.v1 import review_pb2

from console.care import notes
from console.compliance.monitoring.activity import OWN_MOVES
from console.database.columns import among, total
from console.database.engine import AnyRow
from console.database.tables.care import account_notes
from console.index import queries, tables
from console.index.tables import accounts, deductions, openings, payments, uses
from console.index.writer import HOLDERS, PAID, RETURNS
from console.languages import N_
from console.records import Records
from kibubu_client.country_clock import day_of_date
from kibubu_client.currencies import Currency
from kibubu_shared.admin.calls import Caller, all_items
from kibubu_shared.admin.reports.books import TrialRow
from kibubu_shared.admin.vocabulary import AccountKind
from node.ledger.statuses import PaymentKind, PaymentStatus, TransferCode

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
_EARNED = (AccountKind.FEE_REVENUE, AccountKind.EXCISE_DUTY)
_CONVERTED = (PaymentKind.REMITTANCE, PaymentKind.REVERSAL)
_OF_OVERDRAFTS = (TransferCode.OVERDRAFT_DRAW, TransferCode.DEBT, TransferCode.DEBT_FEE)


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
        return self.currency.number, day_of_date(self.first), day_of_date(self.last)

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
    from_ns, to_ns = month.span_ns
    request = review_pb2.ListLabelsRequest(page_size=_LABELS_AT_ONCE, until_ns=to_ns - 1)
    return (one for one in all_items(caller, request, "labels") if one.is_fraud and one.label_time_ns >= from_ns)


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


def complaint_times(records: Records, month: Month) -> Sequence[AnyRow]:
    """Return the account and both times of each complaint that was open at some time of the month."""
    c, (from_ns, to_ns) = account_notes.c, month.span_ns
    was_open = (c.status == notes.OPEN) | ((c.status == notes.RESOLVED) & (c.resolved_ns >= from_ns))
    return records.rows(sa.select(c.account, c.time_ns, c.resolved_ns).where(was_open, c.time_ns < to_ns))


def complaints(db: sa.Connection, month: Month, found: Sequence[AnyRow]) -> list[tuple[str, int]]:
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


@dataclass(frozen=True, slots=True)
class TieOut:
    """The value of a month's payments, reconciled with the debits of the ledger's trial balance.

    Three sources must agree: the payments in the change feed, the transfers in the change feed, and the totals that the
    ledger keeps itself. No line is a balancing figure, so a missing or doubled payment or transfer leaves a difference.
    """

    of_payments: list[tuple[str, int]]  # labels, and the amounts that payments have posted
    of_transfers: dict[int, int]  # the transfers that belong to no payment, by code
    trial: Sequence[TrialRow]
    indexed: dict[int, tuple[int, int]]  # the debits and credits in the search index, by kind of account

    @property
    def explained_minor(self) -> int:
        return sum(minor for _, minor in self.of_payments) + sum(self.of_transfers.values())

    @property
    def debits_minor(self) -> int:
        return sum(row.span_debits_minor for row in self.trial)

    @property
    def agrees(self) -> bool:
        in_ledger = {row.kind: (row.span_debits_minor, row.span_credits_minor) for row in self.trial}
        kinds = in_ledger.keys() | self.indexed.keys()
        is_same = all(in_ledger.get(kind, (0, 0)) == self.indexed.get(kind, (0, 0)) for kind in kinds)
        return is_same and self.explained_minor == self.debits_minor


def tie_out(db: sa.Connection, month: Month, values_minor: Mapping[int, int], trial: Sequence[TrialRow]) -> TieOut:
    """Explain the trial balance's debits, starting from the value of the month's payments of each kind."""
    ledger, first, last = month.ledger_and_days
    rows = queries.postings(db, ledger, first, last, by=("kind", "account", "code", "payment_kind"))
    named = queries.accounts_numbered(db, list({row["account"] for row in rows}))
    commissions = {number for number, account in named.items() if account["handle"].endswith("/commissions")}
    own = deductions.c.ledger == ledger, deductions.c.day.between(first, last)
    deducted_minor = db.execute(sa.select(total(deductions.c.payee_fee_minor)).where(*own)).scalar_one()
    charged = refunded = commission = converted = borrowed = 0
    of_transfers, indexed = Counter[int](), dict[int, tuple[int, int]]()
    for row in rows:
        kind, debits_minor, credits_minor = row["kind"], row["debits_minor"], row["credits_minor"]
        before = indexed.get(kind, (0, 0))
        indexed[kind] = before[0] + debits_minor, before[1] + credits_minor
        if not row["payment_kind"]:
            of_transfers[row["code"]] += debits_minor
        elif row["code"] in _OF_OVERDRAFTS:
            borrowed += debits_minor
        elif kind in _EARNED:
            charged, refunded = charged + credits_minor, refunded + debits_minor
        elif row["account"] in commissions:
            commission += debits_minor + credits_minor
        elif kind == AccountKind.LIQUIDITY and row["payment_kind"] in _CONVERTED:
            converted += debits_minor
    own_minor = sum(values_minor.get(kind, 0) for kind in OWN_MOVES)
    of_payments = [
        (N_("Value of payments"), sum(values_minor.values()) - own_minor),
        (N_("Less the payees' fees, which are part of that value"), -deducted_minor),
        (N_("Fees, excise duty and partner discounts"), charged),
        (N_("Fees and excise duty refunded"), refunded),
        (N_("Commission paid and taken back"), commission),
        (N_("Received from other currencies"), converted),
        (N_("Savings moves and overdraft repayments"), own_minor),
        (N_("Overdraft entries within payments"), borrowed),
    ]
    return TieOut(of_payments, dict(sorted(of_transfers.items())), trial, indexed)
