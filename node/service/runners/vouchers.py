"""Vouchers whose number has got an account go there by themselves: the leader knows the vouchers of each number, and
looks after them when that number is registered. What such an account cannot take yet, since it is frozen or full, is
tried in turn, and logged when it can."""

from __future__ import annotations

import asyncio
import logging
import time
from collections import deque
from collections.abc import Callable
from typing import Any

from kibubu.raft.v1 import raft_pb2

from node.consensus.contract import Consensus
from node.ledger import layout
from node.ledger.statuses import PaymentStatus, TransferCode
from node.service.calls.errors import ServiceError
from node.service.payments.kinds.vouchers import to_account
from node.service.payments.order import Order
from node.service.payments.past import payment_id_of
from node.service.payments.pipeline import PaymentPipeline
from node.service.payments.stages.clearance import dry_run
from node.service.payments.view import LedgerView
from node.service.runners.background import repeat
from node.service.runners.log_follower import LogFollower, Reserved
from node.storage.books.ledger_store import LedgerStore

_log = logging.getLogger("kibubu.service")
POLL_S = 0.2
OLDER_IN_LOOK_MAX = 20  # entries that are read from disk in one look, after a change of the lead
FILED_IN_LOOK_MAX = 200
PAID_IN_LOOK_MAX = 50
TRIED_AGAIN_IN_LOOK_MAX = 5
TIDIED_MIN = 10_000  # numbers


class VoucherPayer:
    def __init__(
        self, consensus: Consensus, store: LedgerStore, view: LedgerView, pipeline: PaymentPipeline,
        time_ns: Callable[[], int] = time.time_ns,
    ) -> None:  # fmt: skip
        self._consensus = consensus
        self._store = store
        self._view = view
        self._pipeline = pipeline
        self._time_ns = time_ns
        self._log = LogFollower(
            store, (TransferCode.VOUCHER,), lambda payments: payments["status"] == PaymentStatus.VOUCHER_WAITS,
            on_commands=self._note_registered, older_in_look_max=OLDER_IN_LOOK_MAX,
        )  # fmt: skip
        self._new: deque[Reserved] = deque()
        self._by_phone: dict[int, tuple[int, ...]] = {}  # of numbers without an account, references of their vouchers
        self._tidied_at = TIDIED_MIN
        self._due: deque[int] = deque()  # references of those whose number has an account
        self._refused: deque[int] = deque()  # ... that could not take it when it was tried

    async def run(self) -> None:
        await repeat(self.look, POLL_S)

    async def look(self) -> int:
        """Pay what can be paid; how many were."""
        if not self._consensus.status().ready:
            self._forget()
            return 0
        if not self._new:
            self._new.extend(await self._log.look())
        for voucher in [self._new.popleft() for _ in range(min(len(self._new), FILED_IN_LOOK_MAX))]:
            self._file(voucher.reference, voucher.record)
        tried = [self._due.popleft() for _ in range(min(len(self._due), PAID_IN_LOOK_MAX))]
        tried += [self._refused.popleft() for _ in range(min(len(self._refused), TRIED_AGAIN_IN_LOOK_MAX))]
        paid = sum([await self._pay(reference) for reference in tried])
        if len(self._by_phone) >= self._tidied_at:
            self._by_phone = await asyncio.to_thread(self._still_waiting)
            self._tidied_at = max(2 * len(self._by_phone), TIDIED_MIN)
        return paid

    def _forget(self) -> None:
        self._log.forget()
        self._new.clear()
        self._by_phone.clear()
        self._due.clear()
        self._refused.clear()

    def _account(self, voucher: Any) -> int:
        """Of the number that this payment's record names; 0 = there is none."""
        return self._view.parties.account(int(voucher["ledger"]), "msisdn", _phone(voucher))

    def _file(self, reference: int, voucher: Any) -> None:
        phone = _phone(voucher)
        if self._account(voucher):
            self._due.append(reference)
        elif phone.isdecimal():
            self._by_phone[int(phone)] = (*self._by_phone.get(int(phone), ()), reference)

    def _note_registered(self, commands: bytes) -> None:
        if not self._by_phone:
            return
        for command in raft_pb2.Commands.FromString(commands).commands:
            if command.HasField("put_document"):  # businesses write thousands a second
                continue
            for handle in (*command.create_account.handles, command.add_handle.handle):
                if handle.key == "msisdn" and handle.value.isdecimal():
                    self._due.extend(self._by_phone.pop(int(handle.value), ()))

    def _still_waiting(self) -> dict[int, tuple[int, ...]]:
        """Without those that were paid out in cash, taken back, or have run out."""
        waiting = set(self._store.waiting_references((TransferCode.VOUCHER,)))
        left = ((phone, tuple(filter(waiting.__contains__, mine))) for phone, mine in self._by_phone.items())
        return {phone: mine for phone, mine in left if mine}

    async def _pay(self, reference: int) -> int:
        leg = self._store.transfer_at(reference)
        voucher = self._view.past.payment(payment_id_of(leg))
        if voucher is None or self._view.past.end(voucher) != layout.ACTIVE:
            return 0
        account = self._account(voucher.record)
        if not account:  # registered in another currency, or gone again
            self._file(reference, voucher.record)
            return 0
        order = to_account(self._view, voucher, account)
        (clearance,) = dry_run(self._view, [order], self._time_ns())
        is_paid = not clearance.refusal and await self._is_paid(order)
        if not is_paid:
            self._refused.append(reference)
        return int(is_paid)

    async def _is_paid(self, order: Order) -> bool:
        try:
            outcome = await self._pipeline.decide(order, "")
        except ServiceError as error:
            _log.warning("a voucher waits on: %s", type(error).__name__)
            return False
        return not outcome.gsma_code


def _phone(voucher: Any) -> str:
    return bytes(voucher["reference"]).rstrip(b"\0").decode("ascii", "replace")
