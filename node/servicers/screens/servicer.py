"""Implements ScreenReadsService, which serves batches of reads for USSD edges from this node's own ledger.

These reads need no quorum. That is safe because their staleness is bounded, because they never refuse or confirm a
payment, and because the leader validates each payment again before money moves.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import Any

from kibubu.payments.v1 import payments_pb2
from kibubu.screens.v1 import screens_pb2, screens_pb2_grpc

from node.consensus.contract import Consensus
from node.service import sources
from node.service.limits import HABITS_IN_CALL_MAX, PAYMENTS_IN_CALL_MAX, SCREEN_READ_AGE_S_MAX
from node.service.payments.recent_payees import HistoryCache, RecentPayees
from node.service.payments.view import LedgerView
from node.service.rpc.auth import role_of
from node.service.rpc.codec import check_count
from node.service.rpc.edge_limits import EdgeLimiter
from node.service.rpc.guard import Guard
from node.servicers.screens.dials import Dials
from node.servicers.screens.quotes import PaidQuotes, Quotes


class ScreenReadsServicer(screens_pb2_grpc.ScreenReadsServiceServicer):
    def __init__(
        self, view: LedgerView, consensus: Consensus, guard: Guard, edges: EdgeLimiter,
        monotonic: Callable[[], float] = sources.monotonic,
    ) -> None:  # fmt: skip
        self._view, self._consensus, self._guard, self._edges = view, consensus, guard, edges
        self._monotonic = monotonic
        self._dials, self._quotes, self._trails = Dials(view), Quotes(view), HistoryCache()
        self._paid_quotes = PaidQuotes(view.store, monotonic)
        self._streams: set[asyncio.Task[Any]] = set()

    async def Read(
        self, requests: AsyncIterator[screens_pb2.ReadRequest], context: Any
    ) -> AsyncIterator[screens_pb2.ReadResponse]:
        task = asyncio.current_task()
        if task is not None:
            self._streams.add(task)
            task.add_done_callback(self._streams.discard)
        async for request in requests:
            yield await self.answer(request, context)

    def close(self) -> None:
        """End all streams, which would otherwise delay the node's shutdown."""
        for task in self._streams:
            task.cancel()

    async def answer(self, request: screens_pb2.ReadRequest, context: Any) -> screens_pb2.ReadResponse:
        status = self._consensus.status()
        response = screens_pb2.ReadResponse(is_leader=status.role == "leader")
        is_recent = status.ready or self._monotonic() - status.current_at <= SCREEN_READ_AGE_S_MAX
        if not is_recent or self._view.store.applied_position < request.position_min:
            response.is_lagging = True
            return response
        for name, payer in self._paid_quotes.take():
            self._edges.note_payment(name, payer)
        shown = context.auth_context()
        edge = shown["peer_uri"][0] if role_of(shown) == "edge" else b""
        is_counted = bool(edge) and await self._edges.admit(edge, request, context)
        async with self._guard.call("ScreenRead", context):
            dials, quotes, queries = list(request.dials), list(request.quotes), list(request.habits)
            check_count("dials, quotes and habits", len(dials) + len(quotes) + len(queries), PAYMENTS_IN_CALL_MAX)
            check_count("habits", len(queries), HABITS_IN_CALL_MAX)
            self._dials.answer(dials, response)
            payers = self._quotes.answer(quotes, response)
            if is_counted and not response.is_leader:
                self._paid_quotes.watch(edge, payers)
            if queries:
                response.habits.extend(await asyncio.to_thread(lambda: list(map(self._habits, queries))))
        return response

    def _habits(self, query: payments_pb2.HabitsQuery) -> payments_pb2.Habits:
        account = self._view.parties.customer(query.currency, query.msisdn)
        return RecentPayees(self._view, account, 0, self._trails).habits(query.only)
