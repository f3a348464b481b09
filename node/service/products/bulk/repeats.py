"""Finds the rows of a batch that another approved batch of its payer pays, too: the same file sent again, also when it
was sorted, mended or saved another way in between."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterator
from itertools import islice

from kibubu.bulk.v1 import bulk_pb2

from kibubu_client.references import reference_key
from node.service.limits import BULK_PROBLEMS_MAX, BULK_SAME_AMOUNT_S, BULK_SAME_ROW_S
from node.service.products.bulk.batches import Batches, Stored, list_batches
from node.service.products.bulk.documents import StoredRow

Likeness = Callable[[StoredRow], Hashable]


def repeats_of(bulk: Batches, stored: Stored) -> list[bulk_pb2.Repeat]:
    """The first few. It may read many rows, so it is for a thread."""
    return list(islice(_repeats(bulk, stored), BULK_PROBLEMS_MAX))


def _repeats(bulk: Batches, stored: Stored) -> Iterator[bulk_pb2.Repeat]:
    payer = bulk.payer_account(stored.batch)
    for other in list_batches(bulk.store):
        if other.batch.state != bulk_pb2.BATCH_STATE_APPROVED or other.batch.batch_id == stored.batch.batch_id:
            continue
        likeness = _likeness(stored.batch, other.batch)
        if likeness is not None and bulk.payer_account(other.batch) == payer:
            yield from _in_both(bulk, stored, other, likeness)


def _likeness(batch: bulk_pb2.Batch, other: bulk_pb2.Batch) -> Likeness | None:
    """What makes two rows the same payment; the closer the batches, the less it takes. None = nothing does."""
    if {batch.batch_id, *batch.corrects} & {other.batch_id, *other.corrects}:
        return lambda row: row.payee
    if abs(batch.submit_time_ns - other.submit_time_ns) <= BULK_SAME_AMOUNT_S * 10**9:
        return lambda row: (row.payee, row.amount_minor)
    # From its submission, so that a twin is still one when somebody finds it waiting months later.
    if batch.submit_time_ns - other.decide_time_ns <= BULK_SAME_ROW_S * 10**9:
        return lambda row: (row.payee, row.amount_minor, reference_key(row.reference))
    return None


def _in_both(bulk: Batches, stored: Stored, other: Stored, likeness: Likeness) -> Iterator[bulk_pb2.Repeat]:
    """What was refused there may be sent again, and a row and its correction are paid once in any case."""
    ours: dict[Hashable, list[int]] = defaultdict(list)
    origins = set()
    for number, row in enumerate(bulk.rows(stored), 1):
        ours[likeness(row)].append(number)
        origins.add(bulk.origin(stored, number))
    for number, row in enumerate(bulk.rows(other), 1):
        alike = ours.get(likeness(row))
        if alike and bulk.origin(other, number) not in origins and bulk.tries(other, number).refused is None:
            yield bulk_pb2.Repeat(row=bulk.message(stored, alike.pop()), batch_id=other.batch.batch_id, its_row=number)
