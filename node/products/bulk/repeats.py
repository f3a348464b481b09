"""Finds the rows of a batch that another approved batch of the same payer also pays.

This catches a file that is sent twice, even if it was sorted or edited in between, or sent once through the HTTP API
and once through the CLI or the console. An API batch counts from the moment at which its payment begins.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator
from itertools import islice
from typing import NamedTuple

from kibubu.bulk.v1 import bulk_pb2
from kibubu.business.v1.operations_pb2 import Operation

from kibubu_client.references import reference_key
from node.products.bulk.api_rows import API_BATCH, rows_of
from node.products.bulk.batches import Batches, BatchHeader, list_batches
from node.products.bulk.documents import StoredRow
from node.service.limits import BULK_PROBLEMS_MAX, BULK_SAME_AMOUNT_S, BULK_SAME_ROW_S
from node.service.operations.draft import Draft
from node.service.operations.stored import OPERATION
from node.service.payments.view import LedgerView


class Repeat(NamedTuple):
    row: int
    batch_id: str  # of the other batch; "api:" followed by the ID for an API batch
    its_row: int


class _Batch(NamedTuple):
    batch_id: str
    payer_account: int
    submit_time_ns: int
    decide_time_ns: int
    rows: Callable[[], Iterable[tuple[int, StoredRow]]]  # with their numbers
    is_refused: Callable[[int], bool] = lambda number: False
    corrects: tuple[str, ...] = ()

    def origin(self, number: int, row: StoredRow) -> str:
        """Return a name that a row shares with all its corrections."""
        return row.corrects or f"{self.batch_id}/row-{number}"


def repeats_of(view: LedgerView, bulk: Batches, new: BatchHeader | Operation) -> list[Repeat]:
    """Return the first few repeated rows. This may read many rows, so call it in a thread."""
    batch = _of_stored(bulk, new) if isinstance(new, BatchHeader) else _of_operation(view, new)
    others = (one for one in _approved(view, bulk, batch) if one.payer_account == batch.payer_account)
    found = (repeat for other in others if other.batch_id != batch.batch_id for repeat in _in_both(batch, other))
    return list(islice(found, BULK_PROBLEMS_MAX))


def _approved(view: LedgerView, bulk: Batches, new: _Batch) -> Iterator[_Batch]:
    for stored in list_batches(view.store):
        if stored.batch.state == bulk_pb2.BATCH_STATE_APPROVED:
            yield _of_stored(bulk, stored)
    for page in API_BATCH.pages(view.store):
        recent = (one for one in page if new.submit_time_ns - one.timestamp_ns <= BULK_SAME_ROW_S * 10**9)
        operations = (OPERATION.read(view.store, bytes.fromhex(one.key)) for one in recent)
        yield from (_of_operation(view, one) for one in operations if one is not None)


def _of_stored(bulk: Batches, stored: BatchHeader) -> _Batch:
    batch = stored.batch
    return _Batch(
        batch.batch_id, bulk.payer_account(batch), batch.submit_time_ns, batch.decide_time_ns,
        lambda: enumerate(bulk.rows(stored), 1), lambda number: bulk.tries(stored, number).refused is not None,
        tuple(batch.corrects),
    )  # fmt: skip


def _of_operation(view: LedgerView, operation: Operation) -> _Batch:
    def rows() -> Iterator[tuple[int, StoredRow]]:
        for number, row in enumerate(rows_of(Draft(view.store, 0), operation), 1):
            if not row.HasField("refusal"):
                phone = "" if row.payee.kind == "msisdn" else view.parties.handle_of(row.payee.account_number, "msisdn")
                yield number, StoredRow(phone or row.payee.number, row.amount_minor, row.reference)

    batch = operation.batch
    return _Batch(
        f"api:{batch.batch_id}", operation.account_number, operation.create_time_ns, batch.decide_time_ns, rows
    )


def _likeness(batch: _Batch, other: _Batch) -> Callable[[StoredRow], Hashable] | None:
    """Return the fields that make two rows the same payment. The closer the batches are, the fewer must match."""
    if {batch.batch_id, *batch.corrects} & {other.batch_id, *other.corrects}:
        return lambda row: row.payee
    if abs(batch.submit_time_ns - other.submit_time_ns) <= BULK_SAME_AMOUNT_S * 10**9:
        return lambda row: (row.payee, row.amount_minor)
    # This counts from the submission, so a duplicate is still found if it is reviewed months later.
    if batch.submit_time_ns - other.decide_time_ns <= BULK_SAME_ROW_S * 10**9:
        return lambda row: (row.payee, row.amount_minor, reference_key(row.reference))
    return None


def _in_both(batch: _Batch, other: _Batch) -> Iterator[Repeat]:
    """Yield the rows that both batches pay.

    A refused row may be sent again, and a row and its correction are paid only once, so neither counts as a repeat.
    """
    if (likeness := _likeness(batch, other)) is None:
        return
    ours, origins = defaultdict[Hashable, list[int]](list), set[str]()
    for number, row in batch.rows():
        ours[likeness(row)].append(number)
        origins.add(batch.origin(number, row))
    for number, row in other.rows():
        alike = ours.get(likeness(row))
        if alike and other.origin(number, row) not in origins and not other.is_refused(number):
            yield Repeat(alike.pop(), other.batch_id, number)
