"""The leader's job that holds money which was reserved for something else when a report placed its holds."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from node.consensus.contract import Consensus
from node.products.fraud_reports.rules import cases
from node.service.payments.fraud_reports import REGISTER, REGISTER_KEY, REPORT, FraudReport
from node.service.product import NodeParts
from node.service.rpc.errors import ServiceError
from node.service.supervision import Jobs

JOB, POLL_S = "fraud-holds", 1.0


def writing_lock(parts: NodeParts) -> asyncio.Lock:
    """Reports change one at a time, because they share a register and count each other's holds."""
    return asyncio.Lock()


class HoldRenewals:
    def __init__(self, parts: NodeParts, consensus: Consensus) -> None:
        self._parts, self._view, self._store, self._consensus = parts, parts.view, parts.view.store, consensus
        self._version, self._watching = -1, list[FraudReport]()
        self._unread: Sequence[int] = ()  # Reports stay here while their archive file is missing.
        self._attempt = self._view.cached(Jobs)[JOB].attempt

    async def poll(self) -> None:
        if not self._consensus.status().ready or not REGISTER.version(self._store, REGISTER_KEY):
            return
        for number in await asyncio.to_thread(self._due):
            async with self._parts.shared(writing_lock):
                item = f"report {number}"
                transaction = await asyncio.to_thread(self._attempt, item, cases.renewal, self._view, number)
                try:
                    if transaction is not None:
                        await transaction.commit(self._parts.admission)
                except ServiceError:  # As after a refusal, the next poll finds the report again.
                    return

    def _due(self) -> list[int]:
        store, now_ns = self._store, self._view.time_ns()
        if self._version != (version := store.kind_version(REPORT.name)):
            self._version, self._watching, self._unread = version, [], cases.recent_numbers(store)
        read = {one: self._attempt(f"report {one}", REPORT.read_or_empty, store, one) for one in self._unread}
        self._unread = [number for number, one in read.items() if one is None]
        self._watching += [one for one in read.values() if one is not None and one.watched]
        current = (one for one in self._watching if now_ns < one.watch_end_ns)
        return [one.number for one in current if any(map(store.pending_end, one.watched))]
