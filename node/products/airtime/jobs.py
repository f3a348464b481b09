"""Delivers pending airtime purchases: the leader calls a provider, then posts or voids each reservation.

The pending transfers are the only record of outstanding purchases, so a new leader resumes where the previous one
stopped. The provider may then be called twice for a purchase, and deduplicates by payment ID.

This job runs only if `airtime.provider` is `simulated`. With `instant`, the operator sells airtime itself, and a
purchase is complete once the money has moved. With `connectors`, the rails product delivers it.
"""

from __future__ import annotations

import asyncio
import heapq
import logging
from collections.abc import Callable
from enum import IntEnum
from typing import NamedTuple

from kibubu.payments.v1.payments_pb2 import Payment

from node.consensus.contract import Consensus
from node.ledger import layout
from node.ledger.records import TransferFlag
from node.ledger.statuses import PaymentStatus, TransferCode
from node.service import sources
from node.service.payments.history import id_of
from node.service.payments.log_follower import LogFollower
from node.service.payments.stored import StoredPayments
from node.service.payments.view import LedgerView
from node.service.rpc.admission import Admission
from node.service.rpc.errors import ServiceError
from node.storage.books.ledger_store import LedgerStore, StoredPayment

_log = logging.getLogger("kibubu.service")
POLL_S = 0.2
CALLS_AT_ONCE_MAX = 16
ANSWER_S = 5.0  # after this the provider's outcome counts as unknown
PAUSE_S_MIN, PAUSE_S_MAX = 1.0, 60.0  # the backoff between attempts for one purchase


class TopUp(IntEnum):
    DONE = 1
    REFUSED = 2
    UNKNOWN = 3  # no clear response; retry with the same ID


_END = {TopUp.DONE: TransferFlag.POST, TopUp.REFUSED: TransferFlag.VOID}


class SimulatedProvider:
    """A fake airtime provider for development.

    It refuses numbers that end in 8. It tops up numbers that end in 9, but returns UNKNOWN for the first two attempts.
    It tops up all other numbers at once.
    """

    def __init__(self) -> None:
        self.topped_up: dict[bytes, int] = {}  # payment id -> minor units
        self._attempts: dict[bytes, int] = {}

    async def top_up(self, purchase: Payment) -> TopUp:
        """Top up the phone, once for each payment ID. An exception counts as UNKNOWN."""
        await asyncio.sleep(0)
        if purchase.payee.endswith("8"):
            return TopUp.REFUSED
        self.topped_up.setdefault(purchase.payment_id, purchase.amount_minor)
        attempts = self._attempts[purchase.payment_id] = self._attempts.get(purchase.payment_id, 0) + 1
        return TopUp.UNKNOWN if purchase.payee.endswith("9") and attempts <= 2 else TopUp.DONE


class _Waiting(NamedTuple):
    due_at: float
    reference: int  # the reference of the payment's first leg
    payment_id: int
    pause_s: float = PAUSE_S_MIN


class AirtimeRunner:
    def __init__(
        self,
        consensus: Consensus,
        store: LedgerStore,
        view: LedgerView,
        admission: Admission,
        provider: SimulatedProvider,
        monotonic: Callable[[], float] = sources.monotonic,
    ) -> None:
        self._consensus = consensus
        self._view = view
        self._admission = admission
        self._provider = provider
        self._monotonic = monotonic
        self._log = LogFollower(  # excludes fraud holds and manual reservations
            store,
            (TransferCode.AIRTIME,),
            lambda payments: payments["status"] == PaymentStatus.PROVIDER_HAS_NOT_ANSWERED,
            timed=True,  # A purchase without a time-out belongs to the connectors.
        )
        self._waiting: list[_Waiting] = []  # a heap

    async def poll(self) -> int:
        """Call the provider for the purchases that are due, and return how many of them ended."""
        if not self._consensus.status().ready:
            self._log.forget()
            self._waiting.clear()
            return 0
        for one in await self._log.poll():
            heapq.heappush(self._waiting, _Waiting(0.0, one.reference, one.payment_id))
        due: list[_Waiting] = []
        while self._waiting and self._waiting[0].due_at <= self._monotonic() and len(due) < CALLS_AT_ONCE_MAX:
            due.append(heapq.heappop(self._waiting))
        return sum(await asyncio.gather(*map(self._settle, due)))

    async def _settle(self, one: _Waiting) -> int:
        stored = self._view.history.payment(one.payment_id)
        if stored is None or self._view.history.end(stored) != layout.ACTIVE:
            return 0  # The reservation has already ended.
        if self._view.time_ns() >= stored.timestamp_ns + (int(stored.transfers["timeout_s"][0]) - ANSWER_S) * 1e9:
            return 0  # The reservation would expire before the answer, and the airtime would then be free.
        answer = await self._ask(stored)
        if (end := _END.get(answer)) is None:
            later = one._replace(due_at=self._monotonic() + one.pause_s, pause_s=min(2 * one.pause_s, PAUSE_S_MAX))
            heapq.heappush(self._waiting, later)
            return 0
        try:
            narrative = b"provider:" + answer.name.lower().encode()
            packed = self._view.history.pack_end(stored, narrative, end, TransferCode.PROVIDER_END)
            applied = await self._admission.submit(transfers=packed)
        except ServiceError as error:
            _log.warning(
                "the result of an airtime purchase could not be logged and will be retried: %s", type(error).__name__
            )
            heapq.heappush(self._waiting, one)
            return 0
        if int(applied.replies["status"][0]):
            if self._view.history.end(stored) == layout.ACTIVE:
                heapq.heappush(self._waiting, one)  # The ledger refused for another reason, so retry with a new ID.
                return 0
            _log.error(
                "airtime: the provider reported payment %032x as %s after its reservation had ended; "
                "reconcile it with the provider",
                id_of(stored),
                answer.name,
            )
        return 1

    async def _ask(self, stored: StoredPayment) -> TopUp:
        purchase = StoredPayments(self._view).described(stored).payment
        try:
            async with asyncio.timeout(ANSWER_S):
                return await self._provider.top_up(purchase)
        except Exception as error:
            _log.warning(
                "the airtime provider failed or timed out; the top-up's outcome is unknown: %s", type(error).__name__
            )
            return TopUp.UNKNOWN
