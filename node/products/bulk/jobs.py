"""The engine that pays the rows of approved batches, for the CLI, the console and the HTTP API alike.

The two front ends, orders.py and api.py, differ in how they store rows and derive payment IDs. The engine pays
first attempts on the fast path, and all other rows on the staged path, a slice at a time.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from typing import NamedTuple, TypeVar

from kibubu.payments.v1 import payments_pb2
from msgspec import Struct

from kibubu_shared.process.payment_tracing import TRACER
from node.ledger.records import split_id
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.payments.fast_path import NO_FEE_MAX, ROW
from node.payments.kinds import MERCHANTS, NOT_AGENTS, KindTerms, Signer
from node.service import sources
from node.service.limits import BULK_COLUMN_ROWS_MAX, BULK_REST_S_MAX, BULK_SLICE_ROWS_MAX, BULK_SLICES_IN_FLIGHT_MAX
from node.service.payments import history
from node.service.payments.fast_path.batch import FastBatch
from node.service.payments.order import Order, Posting, Signing
from node.service.payments.pipeline import PaymentPipeline
from node.service.rpc.admission import Admission
from node.service.rpc.audit import for_same_actor
from node.service.rpc.errors import ServiceError
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.memtable import id_key, id_words

_Item = TypeVar("_Item")


class TimeSlicer:
    """Processes a batch in slices, and yields the event loop to other work between them.

    A payment needs about ten iterations of the loop, and the Raft thread needs the GIL. While other payments are in
    progress, a batch therefore sleeps after each slice for as long as the slice took.
    """

    def __init__(self, queue_length: Callable[[], int], cpu_s: Callable[[], float] = sources.thread_time) -> None:
        """`queue_length` returns the number of payments in progress, including the rows of batches."""
        self._queue_length = queue_length
        self._cpu_s = cpu_s
        self._rows_under_way = 0

    @contextmanager
    def under_way(self, rows: int) -> Iterator[None]:
        self._rows_under_way += rows
        try:
            yield
        finally:
            self._rows_under_way -= rows

    async def slices(self, items: Sequence[_Item], size: int) -> AsyncIterator[Sequence[_Item]]:
        began_s = self._cpu_s()
        for at in range(0, len(items), size):
            if at:
                others_wait = self._queue_length() > self._rows_under_way
                await asyncio.sleep(min(self._cpu_s() - began_s, BULK_REST_S_MAX) if others_wait else 0)
                began_s = self._cpu_s()
            yield items[at : at + size]


# Bulk payments are not scored: a checker has approved them, and the model was not trained on salaries.
TERMS = KindTerms(
    PaymentKind.BULK_PAYOUT, "msisdn", payee_is_number=True, payer_keys=("paybill", "till"), payer_kinds=MERCHANTS,
    not_of_payer_kind=PaymentStatus.PAYER_IS_NO_MERCHANT, payee_kinds=NOT_AGENTS, signer=Signer.NOBODY,
    only_in_batch=True, stays_as_money=True,
)  # fmt: skip
_TABLE = 0  # the index of the only price table in a micro-batch of bulk rows
_NO_REQUEST = payments_pb2.Payment()
_APPROVED = Signing(is_authorised=True)  # the batch's approval replaces the PIN


class Payout(Struct, frozen=True, gc=False):
    """One attempt to pay a row whose payer and payee are known."""

    payment_id: int
    payer_account: int
    payee_account: int
    payee_name: str
    amount_minor: int
    reference: str
    content_hash: int

    def order(self, ledger: int, first_id: int = 0) -> Order:
        """Return the payment order.

        It locks the payee's account, not the payer's, so rows do not wait for each other.
        """
        return Order(
            payment_id=self.payment_id, terms=TERMS, ledger=ledger, content_hash=self.content_hash,
            signer_account=self.payee_account, payer_account=self.payer_account, payee_account=self.payee_account,
            payee_name=self.payee_name, amount_minor=self.amount_minor,
            reference=history.reference_beginning(self.reference).encode(), posting=Posting(first_id=first_id),
            signing=_APPROVED,
        )  # fmt: skip


Result = payments_pb2.Outcome | ServiceError
FirstTries = Callable[[Sequence[int]], Iterable[tuple[int, Payout]]]
"""Given row numbers, returns the rows that may take the fast path. The engine checks that their IDs are unused."""
Prepare = Callable[[Sequence[int]], Awaitable[Mapping[int, Order | Result]]]
"""Given row numbers, returns each row's order for the staged path, or its result if nothing is to be sent."""


class FastPathRows(NamedTuple):
    """The rows of a batch that the fast path has validated."""

    batch: FastBatch
    numbers: Sequence[int]  # the row number of each entry of `batch`
    ids: dict[int, int]  # the payment IDs of the rows that are new and valid, by their index in `batch`


class Engine:
    def __init__(self, store: LedgerStore, pipeline: PaymentPipeline, admission: Admission) -> None:
        self._store, self._pipeline, self._admission = store, pipeline, admission
        self.turns = TimeSlicer(lambda: pipeline.queue_length)

    async def pay(
        self,
        currency: str,
        numbers: Sequence[int],
        first_tries: FirstTries,
        prepare: Prepare,
        *,
        in_order: bool = False,
    ) -> dict[int, Result]:
        """Return the results by row number. After a ServiceError it stops early, and later rows have no result.

        The fast path's rows are paid first. With `in_order`, a slice takes the fast path only if all its rows can.
        """
        results: dict[int, Result] = {}
        async for some in self.turns.slices(numbers, BULK_COLUMN_ROWS_MAX):
            term = self._admission.ready_term  # must be read before the IDs are looked up
            plain = await self.validate(currency, some, first_tries)
            if plain is None or (in_order and len(plain.ids) < len(some)):
                continue
            with self.turns.under_way(len(plain.ids)):
                decided = await self._pipeline.decide_bulk_rows(plain.batch, plain.ids, term)
            results |= {plain.numbers[at]: result for at, result in decided.items()}
            if _has_error(decided):
                return results
        running: deque[asyncio.Task[dict[int, Result]]] = deque()
        try:
            async for some in self.turns.slices([one for one in numbers if one not in results], BULK_SLICE_ROWS_MAX):
                running.append(asyncio.create_task(for_same_actor(partial(self._pay_staged, some, prepare))))
                if len(running) >= BULK_SLICES_IN_FLIGHT_MAX:
                    results |= (decided := await running.popleft())
                    if _has_error(decided):
                        break
            while running:
                results |= await running.popleft()
        finally:
            for task in running:
                task.cancel()
        return results

    async def _pay_staged(self, numbers: Sequence[int], prepare: Prepare) -> dict[int, Result]:
        prepared = await prepare(numbers)
        due = {number: one for number, one in prepared.items() if isinstance(one, Order)}
        with self.turns.under_way(len(due)):
            decided = await self._pipeline.decide_all([(order, "") for order in due.values()])
        known = {number: one for number, one in prepared.items() if not isinstance(one, Order)}
        return known | dict(zip(due, decided, strict=True))

    async def validate(self, currency: str, numbers: Sequence[int], first_tries: FirstTries) -> FastPathRows | None:
        """Return the rows that the fast path can pay now.

        Other tasks run while the rows are read, but not between the final check of rules and IDs and the return.
        """
        if len(numbers) < self._pipeline.fast_path_from:
            return None
        slices = self.turns.slices(numbers, BULK_SLICE_ROWS_MAX)
        read = [one async for some in slices for one in _packed(first_tries(some))]
        tables = self._pipeline.fast_path.tables()
        if not read or tables.add(TERMS, currency) is None:
            return None
        read_numbers, ids, packed, names = zip(*read, strict=True)
        batch, kept = self._pipeline.fast_path.validate(packed, tables, names, [_NO_REQUEST] * len(read))
        return FastPathRows(batch, read_numbers, unused(self._store, {at: ids[at] for at in kept}))


def _packed(payouts: Iterable[tuple[int, Payout]]) -> Iterator[tuple[int, int, bytes, str]]:
    """Yield each row's number, payment ID, packed columns and payee name."""
    for number, one in payouts:
        if TRACER.is_on and TRACER.follows(one.payment_id.to_bytes(16)):  # only the staged path writes a trace
            continue
        row = ROW.pack(
            *split_id(one.payment_id), one.payer_account, one.payee_account, one.amount_minor, one.content_hash, _TABLE,
            NO_FEE_MAX, 0, 0, history.reference_beginning(one.reference).encode(),
        )  # fmt: skip
        yield number, one.payment_id, row, one.payee_name


def _has_error(results: Mapping[int, Result]) -> bool:
    return any(isinstance(one, ServiceError) for one in results.values())


def unused(store: LedgerStore, ids: Mapping[int, int]) -> dict[int, int]:
    """Return the entries whose ID belongs to no payment and no transfer. One lookup for all is much faster."""
    if not ids:
        return {}
    as_legs = store.references(id_words(map(id_key, ids.values()))).tolist()
    found = zip(ids.items(), as_legs, store.payment_references([*ids.values()]), strict=True)
    return {key: own_id for (key, own_id), as_leg, as_payment in found if not (as_leg or as_payment)}
