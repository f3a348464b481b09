"""Builds the approver's preview of a batch: who is paid, what it costs, and what differs from last month."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from kibubu.bulk.v1 import bulk_pb2
from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc

from kibubu_client.country_clock import clock_of
from kibubu_client.currencies import currency_of
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.bulk import batches
from kibubu_shared.admin.calls import Caller


class Payee(NamedTuple):
    phone: str
    name: str
    amount_minor: int  # The sum of all this payee's rows.
    before_minor: int
    name_before: str

    @property
    def change(self) -> str:
        if not self.amount_minor:
            return "no longer paid"
        if not self.before_minor:
            return "new"
        if self.name and self.name != self.name_before:
            return "another owner"  # The number now belongs to somebody else.
        return "another amount" if self.amount_minor != self.before_minor else "the same"


@dataclass(frozen=True, slots=True)
class BatchPreview:
    batch: bulk_pb2.Batch
    rows: list[bulk_pb2.RowOutcome]
    compared: list[bulk_pb2.Batch]
    people: list[Payee]  # Sorted by difference, largest first.

    @property
    def due(self) -> list[bulk_pb2.RowOutcome]:
        return [one for one in self.rows if not one.outcome.receipt]

    def hindered(self) -> list[bulk_pb2.RowOutcome]:
        return [one for one in self.due if one.prospect.status_name not in ("ok", "")]

    def doubles(self) -> list[bulk_pb2.RowOutcome]:
        """Return the rows whose payee appears more than once. Accounts are compared, since one may have two numbers."""
        whose = [one.prospect.payee_account or one.row.payee for one in self.rows]
        counts = Counter(whose)
        return [one for one, who in zip(self.rows, whose, strict=True) if counts[who] > 1]


def review_of(caller: Caller, batch: bulk_pb2.Batch, against: Sequence[str] = ()) -> BatchPreview:
    """Return a batch's preview, compared with the batches in `against` or else last month's. Raises KibubuError."""
    named = [batches.batch_of(caller, one) for one in dict.fromkeys(against)]
    if any(one.currency != batch.currency for one in named):
        raise KibubuError(f"--against: must be a batch in {batch.currency}")
    compared = named or last_month(batch, batches.all_batches(caller))
    rows = list(batches.outcomes(caller, batch, with_prospects=True))
    paid = (one for other in compared for one in batches.outcomes(caller, other) if batches.is_paid_here(one))
    # A correction covers only a few payees, so the others must not be listed as no longer paid.
    people = [one for one in _people(rows, paid) if one.amount_minor or not batch.corrects]
    return BatchPreview(
        batch, rows, compared, sorted(people, key=lambda one: -abs(one.amount_minor - one.before_minor))
    )


def payer_of(caller: Caller, batch: bulk_pb2.Batch) -> ledger_pb2.Account:
    key, _, value = batch.payer.partition(":")
    handle = ledger_pb2.Handle(key=key, value=value, ledger=currency_of(batch.currency).number)
    request = ledger_pb2.LookupAccountsRequest(handles=[handle])
    (payer,) = caller.leader(lambda c: ledger_pb2_grpc.LedgerServiceStub(c).LookupAccounts, request).accounts
    return payer


def last_month(batch: bulk_pb2.Batch, others: Iterable[bulk_pb2.Batch]) -> list[bulk_pb2.Batch]:
    """Return the payer's approved batches of the previous local month, or else the latest one, with their
    corrections.
    """
    earlier = [
        one for one in others
        if (one.payer, one.currency, one.state) == (batch.payer, batch.currency, bulk_pb2.BATCH_STATE_APPROVED)
        and one.submit_time_ns < batch.submit_time_ns
    ]  # fmt: skip
    first = sorted((one for one in earlier if not one.corrects), key=lambda one: one.submit_time_ns)
    found = [one for one in first if _month(one) == _month(batch) - 1] or first[-1:]
    ids = {one.batch_id for one in found}
    return found + [one for one in earlier if ids.intersection(one.corrects)]


def _month(batch: bulk_pb2.Batch) -> int:
    day = clock_of(batch.currency).date_of(batch.submit_time_ns)
    return 12 * day.year + day.month


def _people(rows: Iterable[bulk_pb2.RowOutcome], paid_before: Iterable[bulk_pb2.RowOutcome]) -> Iterator[Payee]:
    (now, names), (before, names_before) = _by_phone(rows), _by_phone(paid_before)
    for phone, name in (names_before | names).items():
        yield Payee(phone, name, now[phone], before[phone], names_before.get(phone, ""))


def _by_phone(rows: Iterable[bulk_pb2.RowOutcome]) -> tuple[Counter[str], dict[str, str]]:
    sums: Counter[str] = Counter()
    names = {}
    for one in rows:
        sums[one.row.payee] += one.row.amount_minor
        names[one.row.payee] = batches.name_of(one)
    return sums, names
