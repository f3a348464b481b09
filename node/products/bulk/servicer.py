"""Implements BulkService: a maker submits a batch, a checker decides it, and each row is paid at most once."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Iterator
from itertools import islice
from typing import Any

from kibubu.bulk.v1 import bulk_pb2, bulk_pb2_grpc
from kibubu.raft.v1 import raft_pb2

from kibubu_client.currencies import CURRENCIES
from node.ledger.statuses import CommandStatus
from node.products.bulk import rules
from node.products.bulk.jobs import Engine, TimeSlicer
from node.products.bulk.orders import BatchPayer, RowReports
from node.products.bulk.records import (
    Batches,
    BatchHeader,
    decision_command,
    find_batch,
    header_of,
    lines_of,
    list_batches,
    part_commands,
    parts_of,
    put_record,
    rows_in,
)
from node.products.bulk.rules import problems_of_approval_limit, repeats_of
from node.service import sources
from node.service.approvals.maker_checker import ApprovalRequest, Decision, MakerChecker, Objection, Policy, State
from node.service.approvals.maker_checker_rules import BULK as BULK_ALLOWANCE
from node.service.approvals.maker_checker_rules import Use
from node.service.approvals.summaries import money_text
from node.service.limits import (
    BULK_CHECKED_ROWS_MAX,
    BULK_LIST_DEFAULT,
    BULK_LIST_MAX,
    BULK_PAY_ROWS_MAX,
    BULK_PROBLEMS_MAX,
    BULK_ROWS_MAX,
    BULK_SHOW_ROWS_MAX,
)
from node.service.payments.pipeline import PaymentPipeline
from node.service.payments.view import LedgerView
from node.service.rpc.admission import Admission
from node.service.rpc.auth import person_of
from node.service.rpc.codec import page_size
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.guard import Guard, Servicer, leader_only
from node.service.rpc.raft_waits import ReadBarrier
from node.service.rpc.roles import APPROVERS
from node.storage.books.ledger_store import LedgerStore

# Accepts a batch page by page.
#
# The leader keeps no state between pages. The header is built from the parts in the log, so neither a change of leader
# nor a repeated page has any effect.

_TOKEN = re.compile(r"([0-9]{1,6})-([0-9]{1,6})", re.ASCII)  # the number of parts and rows in earlier pages
_NOT_OURS = "page_token: must be the next_page_token that this person received for this batch"


class Submissions:
    def __init__(
        self, view: LedgerView, bulk: Batches, store: Callable[[raft_pb2.Command], Awaitable[bool]], turns: TimeSlicer
    ) -> None:
        """`store` logs a command, and returns False if a different record already has its key."""
        self._view = view
        self._bulk = bulk
        self._store = store
        self._turns = turns

    async def take(self, request: bulk_pb2.SubmitBatchPageRequest, maker: str) -> bulk_pb2.SubmitBatchPageResponse:
        """Validate and store one page, and the header after the last.

        Raise InvalidRequestError for a bad page token.
        """
        token, page = _TOKEN.fullmatch(request.page_token or "0-0"), request.page
        if token is None:
            raise InvalidRequestError(_NOT_OURS)
        parts_before, rows_before = int(token[1]), int(token[2])
        is_stored = not request.validate_only and self._bulk.find(page.batch_id) is not None
        found = await rules.problems_of_page(
            self._view, self._bulk, self._turns, page, rows_before, is_stored=is_stored
        )
        parts = [] if found or request.validate_only else await self._parts(page)
        commands = part_commands(page.batch_id, parts, parts_before, maker)
        if parts and request.is_last:
            header, found = await self._header(page, parts_before, parts, maker)
            commands.append(header)
        answer = bulk_pb2.SubmitBatchPageResponse(
            status=bulk_pb2.BULK_STATUS_ROWS_BREAK_RULES if found else await self._store_all(commands),
            problems=found[:BULK_ROWS_MAX],
            next_page_token="" if request.is_last else f"{parts_before + len(parts)}-{rows_before + len(page.rows)}",
        )
        is_whole = parts and request.is_last and answer.status == bulk_pb2.BULK_STATUS_OK
        if is_whole and (stored := self._bulk.find(page.batch_id)) is not None:
            answer.batch.CopyFrom(stored.batch)
        return answer

    async def _parts(self, page: bulk_pb2.SubmitBatchRequest) -> list[bytes]:
        slices = self._turns.slices(page.rows, BULK_CHECKED_ROWS_MAX)
        return parts_of([line async for rows in slices for line in lines_of(rows, page.currency)])

    async def _header(
        self, page: bulk_pb2.SubmitBatchRequest, parts_before: int, last_parts: list[bytes], maker: str
    ) -> tuple[raft_pb2.Command, list[bulk_pb2.Problem]]:
        # All parts must be the maker's. Otherwise a person who wrote some of the rows could approve them.
        earlier = [part.body for part in self._bulk.parts(page.batch_id, parts_before) if part.author == maker]
        parts = earlier + last_parts
        rows = [row async for part in self._turns.slices(parts, 1) for row in rows_in(part)]
        if len(earlier) != parts_before or len(rows) != page.rows[-1].row:
            raise InvalidRequestError(_NOT_OURS)
        header = await asyncio.to_thread(header_of, page, parts, rows)
        found = await asyncio.to_thread(list, rules.problems_of_all_rows(rows))
        if self._bulk.find(page.batch_id) is None:
            found += rules.problems_of_approval_limit(self._bulk, page, sum(row.amount_minor for row in rows))
        return put_record(page.batch_id, header, maker), found

    async def _store_all(self, commands: list[raft_pb2.Command]) -> bulk_pb2.BulkStatus.ValueType:
        for command in commands:
            if not await self._store(command):
                return bulk_pb2.BULK_STATUS_BATCH_ID_USED_FOR_ANOTHER_BATCH
        return bulk_pb2.BULK_STATUS_OK


_OK = bulk_pb2.BULK_STATUS_OK
_NOT_FOUND = bulk_pb2.BULK_STATUS_BATCH_NOT_FOUND
_APPLIED = (CommandStatus.OK, CommandStatus.EXISTS)
_STATES = {bulk_pb2.BATCH_STATE_APPROVED: State.APPROVED, bulk_pb2.BATCH_STATE_REJECTED: State.REJECTED}


class BulkPolicy(Policy):
    """The maker-checker policy of CLI and console batches, which never expire. API batches use the payout policy."""

    name, roles = "bulk", APPROVERS

    def find(self, store: LedgerStore, request_id: str) -> ApprovalRequest | None:
        stored = find_batch(store, request_id)
        return _request_of(stored) if stored is not None else None

    def pending(self, store: LedgerStore, now_ns: int) -> Iterator[ApprovalRequest]:
        return map(_request_of, list_batches(store))


BULK = BulkPolicy()


def _request_of(stored: BatchHeader) -> ApprovalRequest:
    batch, ledger = stored.batch, CURRENCIES[stored.batch.currency].number
    return ApprovalRequest(
        request_id=batch.batch_id, maker=batch.maker, create_time_ns=batch.submit_time_ns, digest=batch.digest,
        summary=f"Pay {money_text(ledger, batch.total_minor)} from {batch.payer} in a batch of {batch.rows} rows",
        state=_STATES.get(batch.state, State.PENDING), checker=batch.checker, decision=stored.decision,
        allowance_use=Use(BULK_ALLOWANCE, ledger, batch.total_minor, batch.batch_id.encode()),
    )  # fmt: skip


class BulkServicer(Servicer, bulk_pb2_grpc.BulkServiceServicer):
    def __init__(
        self, bulk: Batches, view: LedgerView, pipeline: PaymentPipeline, admission: Admission, barrier: ReadBarrier,
        guard: Guard, time_ns: Callable[[], int] = sources.time_ns,
    ) -> None:  # fmt: skip
        self._bulk = bulk
        self._admission = admission
        self._barrier = barrier
        self._guard = guard
        engine = Engine(view.store, pipeline, admission)
        self._view, self._turns = view, engine.turns
        self._submissions = Submissions(view, bulk, self._put, self._turns)
        self._paying = BatchPayer(bulk, view, engine, admission, time_ns)
        self._showing = RowReports(bulk, view, engine, time_ns)
        self._rules = MakerChecker(view.store, admission, time_ns)
        self._deciding = asyncio.Lock()  # if two identical batches are approved at once, the second must see the first

    @leader_only
    async def SubmitBatch(self, request: bulk_pb2.SubmitBatchRequest, context: Any) -> bulk_pb2.SubmitBatchResponse:
        await self._barrier()
        page = bulk_pb2.SubmitBatchPageRequest(page=request, is_last=True)
        answer = await self._submissions.take(page, person_of(context.auth_context()))
        batch, problems = answer.batch if answer.HasField("batch") else None, answer.problems[:BULK_PROBLEMS_MAX]
        return bulk_pb2.SubmitBatchResponse(status=answer.status, batch=batch, problems=problems)

    @leader_only
    async def SubmitBatchPage(
        self, request: bulk_pb2.SubmitBatchPageRequest, context: Any
    ) -> bulk_pb2.SubmitBatchPageResponse:
        await self._barrier()  # Earlier pages may have gone to another leader.
        return await self._submissions.take(request, person_of(context.auth_context()))

    async def _put(self, command: raft_pb2.Command) -> bool:
        (outcome,) = (await self._admission.submit(commands=[command])).commands
        return outcome.status in _APPLIED

    @leader_only
    async def DecideBatch(self, request: bulk_pb2.DecideBatchRequest, context: Any) -> bulk_pb2.DecideBatchResponse:
        decision = Decision.of(context.auth_context(), approve=request.approve, digest=request.digest)
        async with self._deciding:
            await self._barrier()
            stored = self._bulk.find(request.batch_id)  # The lock's previous holder may have decided the batch.
            if stored is None:
                return bulk_pb2.DecideBatchResponse(status=_NOT_FOUND)
            batch = stored.batch  # The business may have set its limit after the batch was submitted.
            is_open = batch.state == bulk_pb2.BATCH_STATE_SUBMITTED
            if request.approve and is_open and problems_of_approval_limit(self._bulk, batch, batch.total_minor):
                return bulk_pb2.DecideBatchResponse(status=bulk_pb2.BULK_STATUS_BUSINESS_MUST_APPROVE, batch=batch)
            repeats = await self._repeats(stored) if request.approve and request.refuse_repeats else []
            found = await self._rules.check(BULK, _request_of(stored), decision, dry_run=bool(repeats))
            if Objection.CHANGED in found:
                return bulk_pb2.DecideBatchResponse(status=bulk_pb2.BULK_STATUS_DIGEST_DIFFERS, batch=stored.batch)
            if Objection.OWN_REQUEST in found:
                return bulk_pb2.DecideBatchResponse(status=bulk_pb2.BULK_STATUS_CHECKER_IS_MAKER, batch=stored.batch)
            if repeats:
                status = bulk_pb2.BULK_STATUS_ROWS_REPEAT_ANOTHER_BATCH
                return bulk_pb2.DecideBatchResponse(status=status, batch=stored.batch, repeats=repeats)
            command = decision_command(request.batch_id, request.digest, decision.person, approve=request.approve)
            status = _OK if await self._put(command) else bulk_pb2.BULK_STATUS_BATCH_WAS_DECIDED
        stored = self._bulk.find(request.batch_id)
        return bulk_pb2.DecideBatchResponse(status=status, batch=stored.batch if stored is not None else None)

    async def _repeats(self, stored: BatchHeader) -> list[bulk_pb2.Repeat]:
        if stored.batch.state != bulk_pb2.BATCH_STATE_SUBMITTED:
            return []
        found = await asyncio.to_thread(repeats_of, self._view, self._bulk, stored)
        return [
            bulk_pb2.Repeat(row=self._bulk.message(stored, one.row), batch_id=one.batch_id, its_row=one.its_row)
            for one in found
        ]

    @leader_only
    async def PayRows(self, request: bulk_pb2.PayRowsRequest, context: Any) -> bulk_pb2.PayRowsResponse:
        await self._barrier()
        stored = self._bulk.find(request.batch_id)
        if stored is None:
            return bulk_pb2.PayRowsResponse(status=_NOT_FOUND)
        if stored.batch.state != bulk_pb2.BATCH_STATE_APPROVED:
            return bulk_pb2.PayRowsResponse(status=bulk_pb2.BULK_STATUS_BATCH_IS_NOT_APPROVED)
        numbers = _numbers(request.first_row, request.count, stored, BULK_PAY_ROWS_MAX)
        if not numbers:
            raise InvalidRequestError(f"first_row: must be 1 to {stored.batch.rows}, not {request.first_row}")
        await self._bulk.read_rows(stored, self._turns)
        return await self._paying.pay(stored, numbers)

    async def GetBatch(self, request: bulk_pb2.GetBatchRequest, context: Any) -> bulk_pb2.GetBatchResponse:
        await self._barrier()
        stored = self._bulk.find(request.batch_id)
        if stored is None:
            return bulk_pb2.GetBatchResponse(status=_NOT_FOUND)
        numbers = _numbers(request.first_row, request.count, stored, BULK_SHOW_ROWS_MAX)
        if numbers or request.with_repeats:
            await self._bulk.read_rows(stored, self._turns)
        rows = await self._showing.rows(stored, numbers, with_prospects=request.with_prospects)
        repeats = await self._repeats(stored) if request.with_repeats else []
        return bulk_pb2.GetBatchResponse(status=_OK, batch=stored.batch, rows=rows, repeats=repeats)

    async def ListBatches(self, request: bulk_pb2.ListBatchesRequest, context: Any) -> bulk_pb2.ListBatchesResponse:
        size = page_size(request.page_size, BULK_LIST_DEFAULT, BULK_LIST_MAX)
        await self._barrier()
        page = list(islice(list_batches(self._bulk.store, request.page_token), size))
        token = page[-1].batch.batch_id if len(page) == size else ""
        return bulk_pb2.ListBatchesResponse(batches=[one.batch for one in page], next_page_token=token)


def _numbers(first: int, count: int, stored: BatchHeader, maximum: int) -> range:
    if count > maximum:
        raise InvalidRequestError(f"count: must be at most {maximum}, not {count}")
    return range(first, min(first + count, stored.batch.rows + 1)) if first else range(0)
