"""Decides which payments may run together, and when the next micro-batch starts. It contains no business rule.

Everything here runs on the service's event loop, so the account locks are plain dictionary entries.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from itertools import repeat

from kibubu.payments.v1 import payments_pb2
from msgspec import Struct

from node.service.limits import WAITING_PER_ACCOUNT_MAX
from node.service.payments.calls import Call, Listener, Reply, unpacked
from node.service.payments.fast_path.batch import FastBatch
from node.service.payments.order import Incoming, Order
from node.service.payments.repeats import RepeatKey
from node.service.rpc.metrics import NodeMetrics

BATCHES_IN_FLIGHT_MAX = 3  # One is being scored, one is being replicated, and the next one collects payments.
WORTH_A_BATCH = 256  # This many waiting payments, for each micro-batch in flight, start another one at once.
GATHERING_S_MAX = 0.06
CROWD_PAYMENTS_MIN = 32  # After micro-batches of this many payments, their callers are expected back.
CROWD_WAIT_ROUNDS = 2  # The wait for them, as a multiple of the duration of those micro-batches.


class Inbox:
    """Holds incoming requests unparsed until a micro-batch starts, so that the fast path can read many at once."""

    def __init__(self) -> None:
        self._calls: deque[tuple[Call, Sequence[Incoming]]] = deque()
        self._payments = 0

    def __len__(self) -> int:
        return self._payments

    def add(self, call: Call, requests: Sequence[Incoming]) -> None:
        self._calls.append((call, requests))
        self._payments += len(requests)

    def take(self, payments_max: int) -> tuple[list[Incoming], list[tuple[Call, int]]]:
        """Remove the oldest whole calls. Return their requests, and the call and index of each request."""
        taken: list[Incoming] = []
        callers: list[tuple[Call, int]] = []
        while self._calls and len(taken) + len(self._calls[0][1]) <= payments_max:
            call, requests = self._calls.popleft()
            taken += requests
            callers += zip(repeat(call), range(len(requests)))
        self._payments -= len(taken)
        return taken, callers


class QueuedPayment(Struct):
    """A payment that has no outcome yet, with the callers that wait for it. A micro-batch is a list of these.

    It must not have `gc=False`: a caller keeps its error, whose traceback leads back here.
    """

    payment_id: int
    lock_account: int  # The signer's account, or the payee's for a bulk row.
    callers: list[tuple[Listener, int]]  # All but the first are retries.
    term: int  # The Raft term in which the ID was found to be new.
    source: Order | FastBatch  # On the fast path, the payment is row `row` of a batch and has no Order.
    row: int = -1
    pin: str = ""
    repeat_key: RepeatKey | None = None
    claim: int = 0
    was_payee_asked: bool = False

    def order_and_pin(self) -> tuple[Order, str]:
        if isinstance(self.source, Order):
            return self.source, self.pin
        return self.source.order(self.row), self.source.pin(self.row)


class Claims(set[int]):
    """Identifies the objects that one task on the leader is changing, and that no other task may change meanwhile.

    Examples are a voucher that is being redeemed, an API operation that is being paid or ended, and a customer's list
    of payment requests. `on_decided` is called after a release, because the ledger may then have a new state for it.
    """

    def __init__(self) -> None:
        super().__init__()
        self.on_decided: Callable[[int], None] = lambda number: None


class PaymentQueue:
    """Tracks undecided payments by ID, and lets one payment at a time hold each account lock.

    Payments that the duplicate check compares with each other also run one at a time, whoever signs them.
    """

    def __init__(self, metrics: NodeMetrics) -> None:
        self._metrics = metrics
        self._locks: dict[int, list[QueuedPayment]] = {}  # The payments that wait for each locked account.
        self._duplicates: dict[RepeatKey, deque[QueuedPayment]] = {}  # The payments that wait behind each key.
        self.by_id: dict[int, QueuedPayment] = {}
        self.claims = Claims()
        self.ready: deque[QueuedPayment] = deque()  # These hold their lock and wait for a micro-batch.

    def is_locked(self, account: int) -> bool:
        return account in self._locks

    def add_if_free(self, payment: QueuedPayment) -> bool:
        """Add a fast-path payment only if it can have its lock at once. The caller puts it into a micro-batch."""
        if payment.lock_account in self._locks or payment.payment_id in self.by_id or payment.claim in self.claims:
            return False
        if payment.repeat_key is not None:
            if payment.repeat_key in self._duplicates:
                return False
            self._duplicates[payment.repeat_key] = deque()
        self._locks[payment.lock_account], self.by_id[payment.payment_id] = [], payment
        if payment.claim:
            self.claims.add(payment.claim)
        return True

    def add(self, payment: QueuedPayment) -> None:
        """Add a payment that becomes ready once it has its lock. Raises QueueFullError."""
        if payment.claim in self.claims:
            raise self._metrics.queue_full(
                "same_payment", "a conflicting payment is in progress; nothing was applied, so try again"
            )
        if len(self._locks.get(payment.lock_account, ())) >= WAITING_PER_ACCOUNT_MAX:
            raise self._metrics.queue_full("pin", "too many payments are queued for this account; nothing was applied")
        self.by_id[payment.payment_id] = payment
        if payment.claim:
            self.claims.add(payment.claim)
        if payment.repeat_key is not None:
            if payment.repeat_key in self._duplicates:
                self._duplicates[payment.repeat_key].append(payment)
                return
            self._duplicates[payment.repeat_key] = deque()
        self.lock(payment)

    def lock(self, payment: QueuedPayment) -> None:
        waiting = self._locks.get(payment.lock_account)
        if waiting is None:
            self._locks[payment.lock_account] = []
            self.ready.append(payment)
        else:
            waiting.append(payment)

    def unlock(self, account: int) -> None:
        if waiting := self._locks[account]:
            self.ready.append(waiting.pop(0))
        else:
            del self._locks[account]

    def finish(self, payment: QueuedPayment, reply: Reply) -> None:
        """Remove a payment that no longer holds its lock, and reply to its callers."""
        del self.by_id[payment.payment_id]
        if payment.repeat_key is not None:
            if waiting := self._duplicates[payment.repeat_key]:
                self.lock(waiting.popleft())
            else:
                del self._duplicates[payment.repeat_key]
        if payment.claim:
            self.claims.discard(payment.claim)
            self.claims.on_decided(payment.claim)
        if len(payment.callers) == 1:
            call, index = payment.callers[0]
            call.put(index, reply)
            return
        result = unpacked(reply)
        for number, (call, index) in enumerate(payment.callers):
            if number and isinstance(result, payments_pb2.Outcome):
                result, first = payments_pb2.Outcome(), result
                result.CopyFrom(first)
                result.duplicate = True
            call.put(index, result)


class Pacer:
    """Decides when the next micro-batch starts.

    The fixed cost of a micro-batch equals that of about a hundred payments. If each payment started its own, a few
    hundred payments a second would use all processors. So payments collect while a micro-batch is in flight, unless
    they are many or have waited for GATHERING_S_MAX.

    Callers who get their outcomes together also return together. The few payments that collected meanwhile would start
    a small micro-batch just before them, and the two groups would never join. So after a large micro-batch, the next
    one waits briefly for half as many new payments. `on_given_up` is called if they do not come, or need no
    micro-batch.

    `waiting` returns the number of waiting payments. `begin` takes them and returns the size of the micro-batch that it
    started, or 0. The owner calls `ended` once for each micro-batch that was started.
    """

    def __init__(self, waiting: Callable[[], int], begin: Callable[[], int], on_given_up: Callable[[], None]) -> None:
        self._waiting, self._begin, self._on_given_up = waiting, begin, on_given_up
        self._loop = asyncio.get_running_loop()
        self._in_flight = self._wanted = 0
        self._is_due = self._is_late = False
        self._timer: asyncio.TimerHandle | None = None
        self._began_s, self._taken = 0.0, 0  # since the last moment without a micro-batch in flight

    @property
    def expected(self) -> int:
        """The number of payments that have not arrived yet, and for which the next micro-batch waits."""
        return max(self._wanted - self._waiting(), 0)

    def wake(self) -> None:
        """Start or schedule a micro-batch. Call this whenever the number of waiting payments has grown."""
        if self._is_due or self._in_flight >= BATCHES_IN_FLIGHT_MAX or not (waiting := self._waiting()):
            return
        if self._is_late or waiting >= max(WORTH_A_BATCH * self._in_flight, self._wanted):
            self._is_due = True
            self._loop.call_soon(self._start)  # The delay lets payments that arrived together share a micro-batch.
        elif self._timer is None:
            self._timer = self._loop.call_later(GATHERING_S_MAX, self._late)

    def ended(self) -> None:
        self._in_flight -= 1
        if not self._in_flight and self._taken >= CROWD_PAYMENTS_MIN:
            self._stop_waiting()
            self._wanted = min(self._waiting() + self._taken // 2, WORTH_A_BATCH)
            wait_s = min((self._loop.time() - self._began_s) * CROWD_WAIT_ROUNDS, GATHERING_S_MAX)
            self._timer = self._loop.call_later(wait_s, self._time_out)
        self.wake()

    def _late(self) -> None:
        self._is_late = True
        self.wake()

    def _time_out(self) -> None:
        self._stop_waiting()
        self.wake()
        self._on_given_up()

    def _stop_waiting(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer, self._wanted = None, 0

    def _start(self) -> None:
        self._stop_waiting()
        if not self._in_flight:
            self._began_s, self._taken = self._loop.time(), 0
        try:
            size = self._begin()  # `_is_due` stays set, because `begin` may call `wake`.
        finally:
            self._is_due = self._is_late = False
        self._in_flight += size > 0
        self._taken += size
        self.wake()
        if not size:
            self._on_given_up()
