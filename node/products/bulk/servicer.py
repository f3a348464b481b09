"""Implements BulkService: a maker submits a batch, a checker decides it, and each row is paid at most once."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterator
from itertools import islice
from typing import Any

from kibubu.bulk.v1 import bulk_pb2 as pb
from kibubu.bulk.v1 import bulk_pb2_grpc
from kibubu.raft.v1 import raft_pb2

from kibubu_client.currencies import CURRENCIES
from node.ledger.statuses import CommandStatus
from node.products.bulk import records, rules
from node.products.bulk.jobs import Engine
from node.products.bulk.orders import BatchRows
from node.products.bulk.records import Batches, BatchHeader
from node.service import limits
from node.service.approvals.maker_checker import ApprovalRequest, Decision, MakerChecker, Objection, Policy, State
from node.service.approvals.maker_checker_rules import BULK as BULK_ALLOWANCE
from node.service.approvals.maker_checker_rules import Use
from node.service.approvals.summaries import money_text
from node.service.product import NodeParts, ProductServicer
from node.service.rpc.auth import person_of
from node.service.rpc.codec import page_size
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.guard import leader_only
from node.service.rpc.roles import APPROVERS
from node.service.rpc.write_lock import WriteLock
from node.storage.books.ledger_store import LedgerStore

_TOKEN = re.compile(r"([0-9]{1,6})-([0-9]{1,6})", re.ASCII)  # the number of parts and rows in earlier pages
_NOT_OURS = "page_token: must be the next_page_token that this person received for this batch"
_OK = pb.BULK_STATUS_OK
_NOT_FOUND = pb.BULK_STATUS_BATCH_NOT_FOUND
_APPLIED = (CommandStatus.OK, CommandStatus.EXISTS)
_STATES = {pb.BATCH_STATE_APPROVED: State.APPROVED, pb.BATCH_STATE_REJECTED: State.REJECTED}


class BulkPolicy(Policy):
    """The maker-checker policy of CLI and console batches, which never expire. API batches use the payout policy."""

    name, roles = "bulk", APPROVERS

    def find(self, store: LedgerStore, request_id: str) -> ApprovalRequest | None:
        stored = records.find_batch(store, request_id)
        return _request_of(stored) if stored is not None else None

    def pending(self, store: LedgerStore, now_ns: int) -> Iterator[ApprovalRequest]:
        return map(_request_of, records.list_batches(store))


BULK = BulkPolicy()


def _request_of(stored: BatchHeader) -> ApprovalRequest:
    batch, ledger = stored.batch, CURRENCIES[stored.batch.currency].number
    return ApprovalRequest(
        request_id=batch.batch_id, maker=batch.maker, create_time_ns=batch.submit_time_ns, digest=batch.digest,
        summary=f"Pay {money_text(ledger, batch.total_minor)} from {batch.payer} in a batch of {batch.rows} rows",
        state=_STATES.get(batch.state, State.PENDING), checker=batch.checker, decision=stored.decision,
        allowance_use=Use(BULK_ALLOWANCE, ledger, batch.total_minor, batch.batch_id.encode()),
    )  # fmt: skip


class BulkServicer(ProductServicer, bulk_pb2_grpc.BulkServiceServicer):
    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._bulk, engine = Batches(self._store, self._view), Engine(self._store, parts.pipeline, parts.admission)
        self._turns = engine.turns
        self._rows = BatchRows(self._bulk, engine, parts.admission, self._view.time_ns)
        self._rules = MakerChecker(self._store, parts.admission, self._view.time_ns)
        # If two identical batches are approved at once, the second must see the first.
        self._deciding = WriteLock(parts.admission)

    @leader_only
    async def SubmitBatch(self, request: pb.SubmitBatchRequest, context: Any) -> pb.SubmitBatchResponse:
        await self._barrier()
        page = pb.SubmitBatchPageRequest(page=request, is_last=True)
        answer = await self._submit(page, person_of(context.auth_context()))
        batch = answer.batch if answer.HasField("batch") else None
        problems = answer.problems[: limits.BULK_PROBLEMS_MAX]
        return pb.SubmitBatchResponse(status=answer.status, batch=batch, problems=problems)

    @leader_only
    async def SubmitBatchPage(self, request: pb.SubmitBatchPageRequest, context: Any) -> pb.SubmitBatchPageResponse:
        await self._barrier()  # Earlier pages may have gone to another leader.
        return await self._submit(request, person_of(context.auth_context()))

    async def _submit(self, request: pb.SubmitBatchPageRequest, maker: str) -> pb.SubmitBatchPageResponse:
        """Validate and store one page, and the header after the last.

        The leader keeps no state between pages. The header is built from the parts in the log, so neither a change of
        leader nor a repeated page has any effect. Raises InvalidRequestError for a bad page token.
        """
        token, page = _TOKEN.fullmatch(request.page_token or "0-0"), request.page
        if token is None:
            raise InvalidRequestError(_NOT_OURS)
        parts_before, rows_before = int(token[1]), int(token[2])
        is_stored = not request.validate_only and self._bulk.find(page.batch_id) is not None
        found = await rules.problems_of_page(self._bulk, self._turns, page, rows_before, is_stored=is_stored)
        parts = [] if found or request.validate_only else await self._encoded_parts(page)
        commands = records.part_commands(page.batch_id, parts, parts_before, maker)
        if parts and request.is_last:
            header, found = await self._header(page, parts_before, parts, maker)
            commands.append(header)
        answer = pb.SubmitBatchPageResponse(
            status=pb.BULK_STATUS_ROWS_BREAK_RULES if found else await self._store_all(commands),
            problems=found[: limits.BULK_ROWS_MAX],
            next_page_token="" if request.is_last else f"{parts_before + len(parts)}-{rows_before + len(page.rows)}",
        )
        is_whole = parts and request.is_last and answer.status == _OK
        if is_whole and (stored := self._bulk.find(page.batch_id)) is not None:
            answer.batch.CopyFrom(stored.batch)
        return answer

    async def _encoded_parts(self, page: pb.SubmitBatchRequest) -> list[bytes]:
        slices = self._turns.slices(page.rows, limits.BULK_CHECKED_ROWS_MAX)
        return records.parts_of([line async for rows in slices for line in records.lines_of(rows, page.currency)])

    async def _header(
        self, page: pb.SubmitBatchRequest, parts_before: int, last_parts: list[bytes], maker: str
    ) -> tuple[raft_pb2.Command, list[pb.Problem]]:
        # All parts must be the maker's. Otherwise a person who wrote some of the rows could approve them.
        earlier = [part.body for part in self._bulk.parts(page.batch_id, parts_before) if part.author == maker]
        parts = earlier + last_parts
        rows = [row async for part in self._turns.slices(parts, 1) for row in records.rows_in(part)]
        if len(earlier) != parts_before or len(rows) != page.rows[-1].row:
            raise InvalidRequestError(_NOT_OURS)
        header = await asyncio.to_thread(records.header_of, page, parts, rows)
        found = await asyncio.to_thread(list, rules.problems_of_all_rows(rows))
        if self._bulk.find(page.batch_id) is None:
            found += rules.problems_of_approval_limit(self._bulk, page, sum(row.amount_minor for row in rows))
        return records.put_record(page.batch_id, header, maker), found

    async def _store_all(self, commands: list[raft_pb2.Command]) -> pb.BulkStatus.ValueType:
        for command in commands:
            if not await self._put(command):
                return pb.BULK_STATUS_BATCH_ID_USED_FOR_ANOTHER_BATCH
        return _OK

    async def _put(self, command: raft_pb2.Command, term: int | None = None) -> bool:
        (outcome,) = (await self._admission.submit(commands=[command], term=term)).commands
        return outcome.status in _APPLIED

    @leader_only
    async def DecideBatch(self, request: pb.DecideBatchRequest, context: Any) -> pb.DecideBatchResponse:
        decision = Decision.of(context.auth_context(), approve=request.approve, digest=request.digest)
        async with self._deciding:
            term = self._admission.ready_term  # Another leader may approve a repeat while this one looks for repeats.
            await self._barrier()
            stored = self._bulk.find(request.batch_id)  # The lock's previous holder may have decided the batch.
            if stored is None:
                return pb.DecideBatchResponse(status=_NOT_FOUND)
            batch = stored.batch  # The business may have set its limit after the batch was submitted.
            is_open = batch.state == pb.BATCH_STATE_SUBMITTED
            if request.approve and is_open and rules.problems_of_approval_limit(self._bulk, batch, batch.total_minor):
                return pb.DecideBatchResponse(status=pb.BULK_STATUS_BUSINESS_MUST_APPROVE, batch=batch)
            repeats = await self._repeats(stored) if request.approve and request.refuse_repeats else []
            found = await self._rules.check(BULK, _request_of(stored), decision, dry_run=bool(repeats))
            if Objection.CHANGED in found:
                return pb.DecideBatchResponse(status=pb.BULK_STATUS_DIGEST_DIFFERS, batch=batch)
            if Objection.OWN_REQUEST in found:
                return pb.DecideBatchResponse(status=pb.BULK_STATUS_CHECKER_IS_MAKER, batch=batch)
            if repeats:
                status = pb.BULK_STATUS_ROWS_REPEAT_ANOTHER_BATCH
                return pb.DecideBatchResponse(status=status, batch=batch, repeats=repeats)
            command = records.decision_command(
                request.batch_id, request.digest, decision.person, approve=request.approve
            )
            status = _OK if await self._put(command, term) else pb.BULK_STATUS_BATCH_WAS_DECIDED
        stored = self._bulk.find(request.batch_id)
        return pb.DecideBatchResponse(status=status, batch=stored.batch if stored is not None else None)

    async def _repeats(self, stored: BatchHeader) -> list[pb.Repeat]:
        if stored.batch.state != pb.BATCH_STATE_SUBMITTED:
            return []
        found = await asyncio.to_thread(rules.repeats_of, self._bulk, stored)
        return [
            pb.Repeat(row=self._bulk.message(stored, one.row), batch_id=one.batch_id, its_row=one.its_row)
            for one in found
        ]

    @leader_only
    async def PayRows(self, request: pb.PayRowsRequest, context: Any) -> pb.PayRowsResponse:
        await self._barrier()
        if (stored := self._bulk.find(request.batch_id)) is None:
            return pb.PayRowsResponse(status=_NOT_FOUND)
        if stored.batch.state != pb.BATCH_STATE_APPROVED:
            return pb.PayRowsResponse(status=pb.BULK_STATUS_BATCH_IS_NOT_APPROVED)
        numbers = _numbers(request.first_row, request.count, stored, limits.BULK_PAY_ROWS_MAX)
        if not numbers:
            raise InvalidRequestError(f"first_row: must be 1 to {stored.batch.rows}, not {request.first_row}")
        await self._bulk.read_rows(stored, self._turns)
        return await self._rows.pay(stored, numbers)

    async def GetBatch(self, request: pb.GetBatchRequest, context: Any) -> pb.GetBatchResponse:
        await self._barrier()
        if (stored := self._bulk.find(request.batch_id)) is None:
            return pb.GetBatchResponse(status=_NOT_FOUND)
        numbers = _numbers(request.first_row, request.count, stored, limits.BULK_SHOW_ROWS_MAX)
        if numbers or request.with_repeats:
            await self._bulk.read_rows(stored, self._turns)
        rows = await self._rows.report(stored, numbers, with_prospects=request.with_prospects)
        repeats = await self._repeats(stored) if request.with_repeats else []
        return pb.GetBatchResponse(status=_OK, batch=stored.batch, rows=rows, repeats=repeats)

    async def ListBatches(self, request: pb.ListBatchesRequest, context: Any) -> pb.ListBatchesResponse:
        size = page_size(request.page_size, limits.BULK_LIST_DEFAULT, limits.BULK_LIST_MAX)
        await self._barrier()
        page = list(islice(records.list_batches(self._bulk.store, request.page_token), size))
        token = page[-1].batch.batch_id if len(page) == size else ""
        return pb.ListBatchesResponse(batches=[one.batch for one in page], next_page_token=token)


def _numbers(first: int, count: int, stored: BatchHeader, maximum: int) -> range:
    if count > maximum:
        raise InvalidRequestError(f"count: must be at most {maximum}, not {count}")
    return range(first, min(first + count, stored.batch.rows + 1)) if first else range(0)
