"""Accepts a batch page by page.

The leader keeps no state between pages. The header is built from the parts in the log, so neither a change of leader
nor a repeated page has any effect.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable

from kibubu.bulk.v1 import bulk_pb2
from kibubu.raft.v1 import raft_pb2

from node.products.bulk import problems
from node.products.bulk.batches import Batches
from node.products.bulk.documents import header_of, lines_of, part_commands, parts_of, put, rows_in
from node.products.bulk.time_slices import TimeSlicer
from node.service.limits import BULK_CHECKED_ROWS_MAX, BULK_ROWS_MAX
from node.service.payments.view import LedgerView
from node.service.rpc.errors import InvalidRequestError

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
        found = await problems.of_page(self._view, self._bulk, self._turns, page, rows_before, is_stored=is_stored)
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
        found = await asyncio.to_thread(list, problems.of_all_rows(rows))
        if self._bulk.find(page.batch_id) is None:
            found += problems.of_approval_limit(self._bulk, page, sum(row.amount_minor for row in rows))
        return put(page.batch_id, header, maker), found

    async def _store_all(self, commands: list[raft_pb2.Command]) -> bulk_pb2.BulkStatus.ValueType:
        for command in commands:
            if not await self._store(command):
                return bulk_pb2.BULK_STATUS_BATCH_ID_USED_FOR_ANOTHER_BATCH
        return bulk_pb2.BULK_STATUS_OK
