"""Orders wait for their turn here, and go through the stages a round at a time (rounds.py).

One event loop owns all of this, so the rules hold without locks: an id is worked on once (a second call with it waits
for the first), and while one payment of an account is being decided no other PIN try on that account is compared. The
verdict of a PIN leaves this node only after the log has it, so a leader that lost its followers tells nobody anything.

An order is proposed only in the term in which its id was found to be new. Another leader may have refused it since, and
a refusal uses no leg's id, so the ledger would take it.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass

from kibubu.payments.v1 import payments_pb2

from kibubu_process.trail import TRAIL
from node.ledger.statuses import PaymentStatus
from node.service.calls.admission import Admission
from node.service.calls.errors import ServiceError, UnknownOutcomeError
from node.service.fraud.client import FraudClient
from node.service.fraud.in_flight import InFlight
from node.service.fraud.rules import NO_LISTS, FraudRules
from node.service.fraud.thresholds import Thresholds
from node.service.limits import (
    OUTCOME_WAIT_S,
    PAYMENTS_IN_SCORE_MAX,
    QUEUED_PAYMENTS_MAX,
    WAITING_PER_ACCOUNT_MAX,
)
from node.service.metrics import NodeMetrics
from node.service.payments.claims import Claims
from node.service.payments.kinds.own_account import pin_of_retry
from node.service.payments.order import Order
from node.service.payments.payee_check import REFUSED_BY_PAYEE, NoPayeeCheck, PayeeCheck
from node.service.payments.retries import Listener, Result, Retry, needs_pin
from node.service.payments.rounds import Rounds
from node.service.payments.stages.clearance import dry_run
from node.service.payments.stages.outcome import refusal
from node.service.payments.stages.risk import RiskCheck
from node.service.payments.steps import Origins
from node.service.payments.stored import StoredPayments
from node.service.payments.view import LedgerView
from node.storage.disk.damage import STORAGE_FAILURES

_log = logging.getLogger("kibubu.service")
_INTERNAL = "internal error; ask again with the same id"
ROUNDS_IN_FLIGHT_MAX = 3  # while one is at the sidecar and one in the log, the next gathers


@dataclass(slots=True)
class _Call:
    """Payments that came in one call: one future and one time limit for all of them, not for each."""

    results: list[Result | None]
    missing: int
    future: asyncio.Future[None]

    def put(self, index: int, result: Result) -> None:
        self.results[index] = result
        self.missing -= 1
        if not self.missing and not self.future.done():
            self.future.set_result(None)


@dataclass(slots=True)
class _Job:
    order: Order
    pin: str
    waiting: list[tuple[Listener, int]]  # who hears the outcome; all but the first asked for what was under way already
    term: int
    is_validated: bool = False

    def finish(self, result: Result) -> None:
        for number, (call, index) in enumerate(self.waiting):
            if number and isinstance(result, payments_pb2.Outcome):
                result, first = payments_pb2.Outcome(), result
                result.CopyFrom(first)
                result.duplicate = True
            call.put(index, result)


class PaymentPipeline:
    def __init__(
        self,
        view: LedgerView,
        admission: Admission,
        fraud: FraudClient | None,
        metrics: NodeMetrics,
        *,
        unscored_allow_max_minor: int,
        rules: Callable[[], FraudRules] = lambda: NO_LISTS,
        thresholds: Callable[[], Thresholds] = Thresholds,
        in_flight: InFlight | None = None,
    ) -> None:
        risk = RiskCheck(view, fraud, metrics, unscored_allow_max_minor, rules, thresholds)
        self.rounds = Rounds(view, risk, in_flight or InFlight(), admission, metrics)
        self.payee_check: PayeeCheck = NoPayeeCheck()
        self._view = view
        self._admission = admission
        self._term = 0  # read before ids are looked up
        self._stored = StoredPayments(view)
        self._metrics = metrics
        self._loop = asyncio.get_running_loop()
        self._by_id: dict[int, _Job] = {}
        self._busy: dict[int, deque[_Job]] = {}  # signer's account -> who waits behind the payment being decided
        self.claims = Claims()  # what orders that are being decided must have for themselves
        self._ready: deque[_Job] = deque()
        self._other_pins: dict[int, list[tuple[Order, str, Listener, int]]] = {}  # for ids that are being decided
        self._rounds_in_flight = 0
        self._tasks: set[asyncio.Task[None]] = set()
        self._round_is_due = False
        self.on_storage_failure: Callable[[BaseException], None] = lambda error: None  # ends the process

    @property
    def queue_length(self) -> int:
        """Payments and balance checks that were taken in and have no outcome yet."""
        return len(self._by_id)

    async def decide(self, order: Order, pin: str, origins: Origins | None = None) -> payments_pb2.Outcome:
        """The outcome of one payment or balance check. Raises a ServiceError where there is none."""
        (result,) = await self.decide_all([(order, pin)], origins)
        if isinstance(result, ServiceError):
            raise result
        return result

    async def decide_all(self, signed: Sequence[tuple[Order, str]], origins: Origins | None = None) -> list[Result]:
        """For each order, which comes with its PIN: its outcome, or the error that says why it has none."""
        if not TRAIL.is_on:
            return await self._decide_all(signed)
        begun = self.rounds.steps.begin((order for order, _ in signed), origins or {})
        results: list[Result] = [UnknownOutcomeError("the caller has given up")] * len(signed)
        try:
            results = await self._decide_all(signed)
        finally:
            self.rounds.steps.end(begun, results)
        return results

    async def _decide_all(self, signed: Sequence[tuple[Order, str]]) -> list[Result]:
        call = _Call([None] * len(signed), len(signed), self._loop.create_future())
        self._term = self._admission.ready_term
        known = self._stored.known(order for order, _ in signed)
        for index, (order, pin) in enumerate(signed):
            self._take_in_or_refuse(order, pin, call, index, is_known=order.payment_id in known)
        if call.missing:
            limit = self._loop.call_later(OUTCOME_WAIT_S, _give_up, call)
            try:
                await call.future
            finally:
                limit.cancel()
        unknown = UnknownOutcomeError("no outcome in time; ask again with the same id")
        return [result if result is not None else unknown for result in call.results]

    def _take_in(self, order: Order, pin: str, call: Listener, index: int, *, is_known: bool) -> None:
        running = self._by_id.get(order.payment_id)
        if running is not None:
            if running.order.content_hash != order.content_hash:
                call.put(index, refusal(PaymentStatus.PAYMENT_ID_USED_FOR_ANOTHER_PAYMENT))
            elif running.pin == pin and order.payment_id not in self._other_pins:
                running.waiting.append((call, index))
            else:  # judged in turn once the first has its outcome: of a crowd of guesses none is answered before
                self._other_pins.setdefault(order.payment_id, []).append((order, pin, call, index))
            return
        stored = self._stored.outcome_of(order) if is_known else None
        if stored is not None:
            self._answer_retry(order, pin, stored, call, index)
            return
        if len(self._by_id) >= QUEUED_PAYMENTS_MAX:
            raise self._metrics.queue_full("payments", "the payment queue of this node is full; nothing was applied")
        self._enqueue(_Job(order, pin, [(call, index)], self._term))

    def _answer_retry(self, order: Order, pin: str, first: payments_pb2.Outcome, call: Listener, index: int) -> None:
        """A right PIN is judged at once, unless another one of this account is on its way; a wrong one is logged."""
        if not needs_pin(order, first):
            call.put(index, first)
            return
        check = pin_of_retry(self._view, order, pin)
        if order.signer_account not in self._busy:
            (clearance,) = dry_run(self._view, [check], self._view.time_ns(), pin)
            if not clearance.refusal:
                call.put(index, first)
                return
        listener = Retry(order, first, call)
        self._take_in_or_refuse(check, pin, listener, index, is_known=bool(self._stored.known([check])))

    def _take_in_or_refuse(self, order: Order, pin: str, call: Listener, index: int, *, is_known: bool) -> None:
        try:
            self._take_in(order, pin, call, index, is_known=is_known)
        except ServiceError as error:
            call.put(index, error)

    def _enqueue(self, job: _Job) -> None:
        alone_on = job.order.signing.alone_on
        if alone_on in self.claims:
            raise self._metrics.queue_full(
                "same_payment", "another payment of the same thing is being decided; nothing was applied"
            )
        if len(self._busy.get(job.order.signer_account, ())) >= WAITING_PER_ACCOUNT_MAX:
            raise self._metrics.queue_full("pin", "too many payments under this PIN wait; nothing was applied")
        self._by_id[job.order.payment_id] = job
        if alone_on:
            self.claims.add(alone_on)
        self._line_up(job)

    def _line_up(self, job: _Job) -> None:
        waiting = self._busy.get(job.order.signer_account)
        if waiting is None:
            self._busy[job.order.signer_account] = deque()
            self._ready.append(job)
        else:
            waiting.append(job)
        self._wake()

    def _wake(self) -> None:
        if not self._round_is_due and self._ready and self._rounds_in_flight < ROUNDS_IN_FLIGHT_MAX:
            self._round_is_due = True
            self._loop.call_soon(self._start_round)

    def _start_round(self) -> None:
        self._round_is_due = False
        if not self._ready or self._rounds_in_flight >= ROUNDS_IN_FLIGHT_MAX:
            return
        jobs = [self._ready.popleft() for _ in range(min(len(self._ready), PAYMENTS_IN_SCORE_MAX))]
        self._rounds_in_flight += 1
        self._start(self._round(jobs))
        self._wake()

    def _start(self, work: Coroutine[None, None, None]) -> None:
        task = self._loop.create_task(work)
        self._tasks.add(task)  # the loop itself does not keep them
        task.add_done_callback(self._tasks.discard)

    async def _round(self, jobs: list[_Job]) -> None:
        results: Sequence[Result | None] = [UnknownOutcomeError(_INTERNAL)] * len(jobs)
        try:
            orders, pins = [job.order for job in jobs], [job.pin for job in jobs]
            results = await self.rounds.run(orders, pins, self._must_wait, min([job.term for job in jobs]))
        except Exception as error:
            results = [self._failure(error)] * len(jobs)
        finally:
            self._rounds_in_flight -= 1
            for job, result in zip(jobs, results, strict=True):
                self._pass_turn(job)
                if result is None:
                    self._start(self._validate(job))
                else:
                    self._finish(job, result)
            self._wake()
        if self._other_pins:
            self._judge_other_pins(jobs)

    def _must_wait(self, order: Order) -> bool:
        return self.payee_check.is_needed(order) and not self._by_id[order.payment_id].is_validated

    async def _validate(self, job: _Job) -> None:
        """The signer's other payments go on meanwhile, so this one is cleared anew afterwards."""
        try:
            if job.order.signing.on_validation is not None:
                job.order.signing.on_validation()
            if not await self.payee_check.accepts(job.order):
                job.order = job.order.refused(REFUSED_BY_PAYEE)
        except Exception as error:
            self._finish(job, self._failure(error))
            self._judge_other_pins([job])
        else:
            job.is_validated = True
            self._line_up(job)

    def _failure(self, error: Exception) -> ServiceError:
        if isinstance(error, ServiceError):
            return error
        if isinstance(error, STORAGE_FAILURES):
            self.on_storage_failure(error)
        _log.error("a round of payments failed: %s", type(error).__name__)
        return UnknownOutcomeError(_INTERNAL)

    def _judge_other_pins(self, jobs: list[_Job]) -> None:
        for job in jobs:
            for other in self._other_pins.pop(job.order.payment_id, ()):
                self._take_in_or_refuse(*other, is_known=True)

    def _finish(self, job: _Job, result: Result) -> None:
        del self._by_id[job.order.payment_id]
        if alone_on := job.order.signing.alone_on:
            self.claims.discard(alone_on)
            self.claims.on_decided(alone_on)
        job.finish(result)

    def _pass_turn(self, job: _Job) -> None:
        waiting = self._busy[job.order.signer_account]
        if waiting:
            self._ready.append(waiting.popleft())
        else:
            del self._busy[job.order.signer_account]


def _give_up(call: _Call) -> None:
    if not call.future.done():
        call.future.set_result(None)
