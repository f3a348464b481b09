"""The leader's job that posts each reserved send when its stop window has ended.

It works from the replicated state alone, so after a failover a send may be posted late, but never twice or not at all.
The IDs of a post are derived from the payment's ID (plan.pack_stop_end). If they are taken, the next ones are tried for
as long as the send is reserved.

The window runs on the monotonic clock from when this leader saw the send. The log's timestamp only says how much of it
had passed by then. So a former leader whose clock was an hour ahead does not delay a send by an hour.
"""

from __future__ import annotations

import heapq
import logging
from collections.abc import Callable, Sequence
from typing import Any

from node.consensus.contract import Consensus
from node.ledger import layout
from node.ledger.records import TRANSFER
from node.ledger.statuses import Status, TransferCode
from node.payments.plan import pack_stop_end
from node.service import sources
from node.service.payments import waits
from node.service.payments.history import PaymentHistory
from node.service.payments.log_follower import LogFollower
from node.service.rpc.admission import Admission
from node.service.rpc.errors import ServiceError
from node.storage.books.ledger_store import LedgerStore

_log = logging.getLogger("kibubu.service")
POLL_S = 0.2
POSTS_IN_ENTRY_MAX = 500  # Each payment has at most eight legs.
_Due = tuple[int, int, int, int, bool]  # Monotonic due time, payment ID, legs, refused attempts, and `has_wait`.
_USED = (int(Status.ID_USED_FOR_ANOTHER_TRANSFER), int(Status.ID_USED_OUTSIDE_THIS_CHAIN))


class StopWindowJob:
    def __init__(
        self,
        consensus: Consensus,
        store: LedgerStore,
        admission: Admission,
        time_ns: Callable[[], int] = sources.time_ns,
        monotonic_ns: Callable[[], int] = sources.monotonic_ns,
    ) -> None:
        self._consensus = consensus
        self._log = LogFollower(store, (TransferCode.PRINCIPAL,), lambda payments: payments["stop_s"] > 0, timed=False)
        self._store, self._past = store, PaymentHistory(store)
        self._admission = admission
        self._time_ns = time_ns
        self._monotonic_ns = monotonic_ns
        self._due: list[_Due] = []  # A heap.

    async def look(self) -> int:
        """Post the sends that are due, and return how many were posted."""
        if not self._consensus.status().ready:
            self._log.forget()
            self._due.clear()
            return 0
        for sent in await self._log.look():
            due_ns = self._due_ns(sent.timestamp_ns, sent.record)
            heapq.heappush(self._due, (due_ns, sent.payment_id, int(sent.record["legs"]), 0, sent.has_wait))
        posted = 0
        while due := self._take_due():
            try:
                posted += await self._post(due)
            except ServiceError as error:
                _log.warning(
                    "could not post sends whose stop window has ended, and will try again: %s", type(error).__name__
                )
                for one in due:
                    heapq.heappush(self._due, one)
                break
        return posted

    def _take_due(self) -> list[_Due]:
        now_ns = self._monotonic_ns()
        due: list[_Due] = []
        while self._due and self._due[0][0] <= now_ns and len(due) < POSTS_IN_ENTRY_MAX:
            due.append(heapq.heappop(self._due))
        return due

    async def _post(self, due: Sequence[_Due]) -> int:
        packed = [self._chain(*one[1:]) for one in due]
        statuses = (await self._admission.submit(transfers=b"".join(packed))).replies["status"].tolist()
        posted = at = 0
        for (when, payment_id, legs, tries, has_wait), chain in zip(due, packed, strict=True):
            leg_statuses = statuses[at : at + len(chain) // TRANSFER.itemsize]
            at += len(leg_statuses)
            posted += not leg_statuses[0]
            # Else it was stopped.
            if any(status in _USED for status in leg_statuses) and self._still_waits(payment_id):
                heapq.heappush(self._due, (when, payment_id, legs, tries + 1, has_wait))
        return posted

    def _chain(self, payment_id: int, legs: int, tries: int, has_wait: bool) -> bytes:
        chain = pack_stop_end(payment_id, legs, stopped=False, number=tries)
        stored = self._past.payment(payment_id) if has_wait else None
        return chain if stored is None else waits.with_reservation(self._store, chain, stored.transfers, tries)

    def _still_waits(self, payment_id: int) -> bool:
        stored = self._past.payment(payment_id)
        return stored is not None and self._past.end(stored) == layout.ACTIVE

    def _due_ns(self, sent_ns: int, record: Any) -> int:
        stop_ns = int(record["stop_s"]) * 1_000_000_000
        left_ns = sent_ns + stop_ns - self._time_ns()
        return self._monotonic_ns() + min(max(left_ns, 0), stop_ns)
