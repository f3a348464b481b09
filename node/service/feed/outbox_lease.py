"""OutboxService: one of several SMS outboxes holds the lease, and reports how far it is.

The log says who holds it. When the holder last called is only in the leader's memory, so renewing writes nothing. A new
leader counts from its own beginning, which is later than any renewal that a former one has granted."""

from __future__ import annotations

import asyncio
import math
import re
import time
from collections.abc import Callable
from typing import Any

from kibubu.feed.v1 import feed_pb2_grpc
from kibubu.feed.v1.feed_pb2 import HoldLeaseRequest, HoldLeaseResponse

from node.ledger.documents import AUTHOR_BYTES_MAX
from node.service.calls.admission import Admission
from node.service.calls.auth import person_of
from node.service.calls.codec import id_from_bytes
from node.service.calls.errors import InvalidRequestError, NotAppliedError, UnknownOutcomeError
from node.service.calls.guard import Guard
from node.service.calls.reads import ReadBarrier
from node.service.documents.puts import Puts
from node.service.feed import outbox_progress
from node.service.feed.outbox_progress import KIND, StoredProgress
from node.service.limits import OUTBOX_LEASE_S, OUTBOX_WAITING_MAX
from node.storage.books.ledger_store import LedgerStore

KEY = "holder"  # its body is the holder's id in hex, or empty once the lease is given up
_TEXT_ID = re.compile(r"[0-9]{1,15}\.[0-9]{1,7}\.[a-z_]{1,12}")


class OutboxServicer(feed_pb2_grpc.OutboxServiceServicer):
    def __init__(
        self, store: LedgerStore, admission: Admission, barrier: ReadBarrier, guard: Guard,
        monotonic: Callable[[], float] = time.monotonic,
    ) -> None:  # fmt: skip
        self._store, self._admission, self._barrier, self._guard = store, admission, barrier, guard
        self._monotonic = monotonic
        self._progress = StoredProgress(store)
        self._turn = asyncio.Lock()
        self._writing: asyncio.Task[Any] | None = None
        self._term, self._ends_s, self._sequence = 0, math.inf, 0

    async def HoldLease(self, request: HoldLeaseRequest, context: Any) -> HoldLeaseResponse:  # noqa: N802
        async with self._guard.call("HoldLease", context, leader_only=True), self._turn:
            _check(request)
            if self._writing is not None:
                await asyncio.wait([self._writing])  # its caller may have gone, and it may yet change the holder
            term = self._admission.ready_term
            await self._barrier()
            if term != self._barrier.term:
                raise NotAppliedError("the leader has changed; nothing was applied")
            if term != self._term:
                self._term, self._ends_s, self._sequence = term, self._monotonic() + OUTBOX_LEASE_S, 0
            name = person_of(context.auth_context()).encode()[:AUTHOR_BYTES_MAX].decode(errors="ignore")
            return await self._answer(request, name)

    async def _answer(self, request: HoldLeaseRequest, name: str) -> HoldLeaseResponse:
        holder, caller = self._store.document(KIND, KEY), request.holder_id.hex().encode()
        is_free = request.has_begun if holder is None else not holder.body
        puts = Puts(name, self._store.last_timestamp_ns)
        if holder is not None and holder.body == caller:
            if request.sequence < self._sequence:
                raise NotAppliedError("a later call has overtaken this one; nothing was applied")
            self._add_news(puts, request)
        elif request.takes and (is_free or self._monotonic() >= self._ends_s):
            puts.add(KIND, KEY, caller)
        else:
            return HoldLeaseResponse(holder_name=holder.author if holder is not None and holder.body else "")
        self._ends_s = self._monotonic() + OUTBOX_LEASE_S
        self._sequence = 0 if request.takes else request.sequence
        await self._write(puts)
        if request.gives_up:
            return HoldLeaseResponse()
        progress = self._progress.read() if request.takes else None
        return HoldLeaseResponse(lease_ms=int(OUTBOX_LEASE_S * 1_000), holder_name=name, progress=progress)

    def _add_news(self, puts: Puts, request: HoldLeaseRequest) -> None:
        if request.HasField("progress"):
            for body, replaced in self._progress.versions_for(request.progress):
                puts.add(KIND, outbox_progress.KEY, body, replaced)
        if request.gives_up:
            puts.add(KIND, KEY, b"")

    async def _write(self, puts: Puts) -> None:
        if not puts.commands:
            return
        submitting = self._admission.submit(commands=puts.commands, wait_s=None, term=self._term)
        self._writing = asyncio.create_task(submitting)
        applied = await asyncio.shield(self._writing)
        if any(outcome.status for outcome in applied.commands):
            raise UnknownOutcomeError("the ledger refused a document of the outbox; ask again")


def _check(request: HoldLeaseRequest) -> None:
    id_from_bytes(request.holder_id, "holder_id")
    ids = request.progress.waiting_ids
    if request.takes and (request.gives_up or request.HasField("progress")):
        raise InvalidRequestError("takes: goes with neither progress nor gives_up")
    if len(ids) > OUTBOX_WAITING_MAX:
        raise InvalidRequestError(f"progress.waiting_ids: at most {OUTBOX_WAITING_MAX}, are {len(ids)}")
    if not all(map(_TEXT_ID.fullmatch, ids)):
        raise InvalidRequestError("progress.waiting_ids: each must be position.offset.party")
