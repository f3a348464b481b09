"""Payments wait for their turn here (lineup.py), and are decided a round at a time (rounds.py).

One event loop owns all of this, so the rules hold without locks: an id is worked on once (a second call with it waits
for the first), and while one payment of an account is being decided no other PIN try on that account is compared. The
verdict of a PIN leaves this node only after the log has it, so a leader that lost its followers tells nobody anything.

An order is proposed only in the term in which its id was found to be new. Another leader may have refused it since, and
a refusal uses no leg's id, so the ledger would take it.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine, Mapping, Sequence
from itertools import compress
from typing import cast

from kibubu.payments.v1 import payments_pb2

from kibubu_process.trail import TRAIL
from node.ledger.statuses import PaymentStatus
from node.payments.by_column import PAYEE
from node.service.fraud.client import FraudClient
from node.service.fraud.in_flight import InFlight
from node.service.fraud.rules import NO_LISTS, FraudRules
from node.service.fraud.thresholds import Thresholds
from node.service.limits import PAYMENTS_IN_CALL_MAX, PAYMENTS_IN_SCORE_MAX, QUEUED_PAYMENTS_MAX
from node.service.payments.calls import Answer, Arrived, Asked, Call, Seat, response_of
from node.service.payments.fast_path.cleared import Cleared
from node.service.payments.fast_path.reading import Reader
from node.service.payments.lineup import Lineup
from node.service.payments.members import Job, Members, Row
from node.service.payments.order import Order
from node.service.payments.pace import Pace
from node.service.payments.payee_check import REFUSED_BY_PAYEE, NoPayeeCheck, PayeeCheck
from node.service.payments.pin_orders import pin_of_retry
from node.service.payments.retries import Listener, Result, Retry, needs_pin
from node.service.payments.rounds import OvertakenError, Rounds
from node.service.payments.stages.clearance import dry_run
from node.service.payments.stages.outcome import refusal
from node.service.payments.stages.risk import RiskCheck
from node.service.payments.stages.who import order_or_result
from node.service.payments.stored import StoredPayments
from node.service.payments.tracing import Origins, origins_of
from node.service.payments.view import LedgerView
from node.service.rpc.actors import for_same_actor, write_for
from node.service.rpc.admission import Admission
from node.service.rpc.errors import ServiceError, UnknownOutcomeError
from node.service.rpc.metrics import NodeMetrics
from node.service.rpc.revocations import Watch
from node.storage.damage import STORAGE_FAILURES

_log = logging.getLogger("kibubu.service")
_INTERNAL = "internal error; ask again with the same id"
_NO_PIN, _LEFT = payments_pb2.MakePaymentRequest(), b""
BY_COLUMN_FROM = 4  # requests in a round: with fewer, setting up the columns costs more than it saves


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
        self.reader = Reader(
            view, lambda account: self.payee_check.may_ask(account), self.rounds.merchant_notes.concerns
        )
        self.by_column_from = BY_COLUMN_FROM
        self._arrived = Arrived()
        self._lineup = Lineup(metrics)
        self.claims = self._lineup.claims
        self._other_pins: dict[int, list[tuple[Order, str, Listener, int]]] = {}  # for ids that are being decided
        self._pace = Pace(lambda: len(self._lineup.ready) + len(self._arrived), self._start_round)
        self._tasks: set[asyncio.Task[None]] = set()
        self.on_storage_failure: Callable[[BaseException], None] = lambda error: None  # ends the process

    @property
    def queue_length(self) -> int:
        """Payments and balance checks that were taken in and have no outcome yet."""
        return len(self._lineup) + len(self._arrived)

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
        call = Call(len(signed))
        self._term = self._admission.ready_term
        known = self._stored.known(order for order, _ in signed)
        for index, (order, pin) in enumerate(signed):
            self._take_in_or_refuse(order, pin, call, index, is_known=order.payment_id in known)
        return cast("list[Result]", await call.answers())  # only what goes by column is packed

    async def decide_cleared(self, cleared: Cleared, ids: Mapping[int, int], term: int) -> dict[int, Result]:
        """Rows of a batch, in a round of their own. `ids`: of those to be paid, by their number among `cleared`; they
        were found to be new in `term`. One whose turn it is not has no result, and is left to `decide_all`."""
        if not term or self.queue_length + len(ids) > QUEUED_PAYMENTS_MAX:
            return {}
        call, members, payees = Call(len(ids)), Members([], Watch(set())), cleared.rows[:, PAYEE].tolist()
        for index, (number, payment_id) in enumerate(ids.items()):
            if self._lineup.takes_row(row := Row(payment_id, payees[number], cleared, number, _NO_PIN, (call, index))):
                members.in_order.append(row)
            else:
                call.put(index, _LEFT)
        if members.in_order:
            members.term = term
            self._start(self._round(members, self._pace.wake))
        answers = dict(zip(ids, await call.answers(), strict=True))
        items = iter(response_of([one for one in answers.values() if isinstance(one, bytes)]).items)
        return {
            number: next(items).outcome if isinstance(one, bytes) else one
            for number, one in answers.items()
            if one is not _LEFT
        }

    async def answer_all(self, asked: Sequence[Asked]) -> list[Answer]:
        """The same for requests. Those that leave a trail become orders at once, for only the stages write one."""
        followed = [bool(one.answer) or TRAIL.follows(payment.payment_id) for one, payment in asked if TRAIL.is_on]
        if not any(followed):
            return await self._in_next_round(asked)
        others = [one for one, is_followed in zip(asked, followed, strict=True) if not is_followed]
        parts = self._in_next_round(others), self._as_orders([*compress(asked, followed)])
        both = await asyncio.gather(*map(for_same_actor, parts))
        answers = iter(both[False]), iter(both[True])
        return [next(answers[is_followed]) for is_followed in followed]

    async def _in_next_round(self, asked: Sequence[Asked]) -> list[Answer]:
        """They wait as they are, so that everyday payments can go by column."""
        if not asked or self.queue_length + len(asked) > QUEUED_PAYMENTS_MAX:
            return await self._as_orders(asked)  # retries are still answered
        call = Call(len(asked))
        self._arrived.add(call, asked)
        self._pace.wake()
        return await call.answers()

    async def _as_orders(self, asked: Sequence[Asked]) -> list[Answer]:
        orders, requests = [order_or_result(self._view, *one) for one in asked], [request for request, _ in asked]
        signed = [(one, request.pin) for one, request in zip(orders, requests, strict=True) if isinstance(one, Order)]
        decided = iter(await self.decide_all(signed, origins_of(requests, orders) if TRAIL.is_on else None))
        return [next(decided) if isinstance(one, Order) else one for one in orders]

    def _take_in(self, order: Order, pin: str, call: Listener, index: int, *, is_known: bool) -> None:
        running = self._lineup.job(order.payment_id)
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
        if self.queue_length >= QUEUED_PAYMENTS_MAX:
            raise self._metrics.queue_full("payments", "the payment queue of this node is full; nothing was applied")
        self._lineup.add(Job(order, pin, [(call, index)], self._term, repeat_key=self._view.repeats.key_of(order)))
        self._pace.wake()

    def _answer_retry(self, order: Order, pin: str, first: payments_pb2.Outcome, call: Listener, index: int) -> None:
        """A right PIN is judged at once, unless another one of this account is on its way; a wrong one is logged."""
        if not needs_pin(order, first):
            call.put(index, first)
            return
        check = pin_of_retry(self._view, order, pin)
        if not self._lineup.is_busy(order.signer_account):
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

    def _start_round(self) -> bool:
        """Orders that are ready and requests that have arrived share a round: neither keeps the other waiting."""
        ready = self._lineup.ready
        asked, seats = self._arrived.take(PAYMENTS_IN_SCORE_MAX - min(len(ready), PAYMENTS_IN_CALL_MAX))
        jobs = [ready.popleft() for _ in range(min(len(ready), PAYMENTS_IN_SCORE_MAX - len(asked)))]
        members = Members(jobs, self._admission.revocations.watch())
        if asked:
            self._take_in_arrived(asked, seats, members)
        if members.in_order:
            self._start(self._round(members, self._pace.ended))
        return bool(members.in_order)

    def _take_in_arrived(self, asked: Sequence[Asked], seats: Sequence[Seat], members: Members) -> None:
        """In their order, each by column if it can."""
        self._term = members.term = self._admission.ready_term
        if not self._term:  # they have waited, and only a leader may say whether the PIN of a retry is right
            not_leader = self._admission.not_leader()
            for call, index in seats:  # not of the whole call: what it had for the trail may be under way
                call.put(index, not_leader)
            return
        try:
            references, rows = self.reader.read(asked, seats, by_column=len(asked) >= self.by_column_from)
        except Exception as error:  # the stages find out whose request it was
            self._failure(error)
            references, rows = {}, {}
        lineup, left_ready = self._lineup, len(self._lineup.ready)
        for at, seat in enumerate(seats):
            if (row := rows.get(at)) is not None and lineup.takes_row(row):
                members.in_order.append(row)
                continue
            self._take_in_request(asked[at], seat, references)
            if len(lineup.ready) > left_ready:
                members.in_order.append(lineup.ready.pop())

    def _take_in_request(self, asked: Asked, seat: Seat, references: Mapping[int, int]) -> None:
        try:
            order = order_or_result(self._view, *asked)
            if isinstance(order, Order):
                self._take_in(order, asked[0].pin, *seat, is_known=references.get(order.payment_id) != 0)
            else:
                seat[0].put(seat[1], order)
        except ServiceError as error:
            seat[0].put(seat[1], error)
        except Exception as error:  # its call hears that nothing is known
            self._failure(error)
            seat[0].fail(error)

    def _start(self, work: Coroutine[None, None, None]) -> None:
        task = self._loop.create_task(work)
        self._tasks.add(task)  # the loop itself does not keep them
        task.add_done_callback(self._tasks.discard)

    async def _round(self, members: Members, ended: Callable[[], None]) -> None:
        results: Sequence[Answer | None] = [UnknownOutcomeError(_INTERNAL)] * len(members.in_order)
        try:
            write_for(members.actors())
            results = await self._run(members)
        except Exception as error:
            results = [self._failure(error)] * len(members.in_order)
        finally:
            for member, result in zip(members.in_order, results, strict=True):
                if isinstance(member, Row):
                    self._lineup.finish_row(member, cast("Answer", result))
                    continue
                self._lineup.pass_turn(member.order.signer_account)
                if result is None:
                    self._start(self._validate(member))
                else:
                    self._lineup.finish(member, cast("Result", result))
            ended()
        if self._other_pins:
            self._judge_other_pins([member.payment_id for member in members.in_order])

    async def _run(self, members: Members) -> Sequence[Answer | None]:
        """A round that a revocation has overtaken keeps its turns, and is decided again once that is applied."""
        while True:
            turn, term = members.turn()
            try:
                return await self.rounds.run(turn, self._must_wait, term, members.watch)
            except OvertakenError:
                await self._admission.submit(wait_s=None, term=term)  # an empty entry, behind the revocation
            revoked, members.watch = members.watch.accounts, self._admission.revocations.watch()
            for place, member in enumerate(members.in_order):
                if isinstance(member, Row) and member.signer in revoked:  # only the stages clear a payment anew
                    job = members.in_order[place] = cast("Job", self._lineup.job(member.payment_id))
                    job.term = members.term

    def _must_wait(self, order: Order) -> bool:
        if not self.payee_check.is_needed(order):
            return False
        job = self._lineup.job(order.payment_id)
        return job is None or not job.is_validated

    async def _validate(self, job: Job) -> None:
        """The signer's other payments go on meanwhile, so this one is cleared anew afterwards."""
        try:
            if job.order.signing.on_validation is not None:
                job.order.signing.on_validation()
            if not await self.payee_check.accepts(job.order):
                job.order = job.order.refused(REFUSED_BY_PAYEE)
        except Exception as error:
            self._lineup.finish(job, self._failure(error))
            self._judge_other_pins([job.payment_id])
        else:
            job.is_validated = True
            self._lineup.wait_for_turn(job)
        self._pace.wake()

    def _failure(self, error: Exception) -> ServiceError:
        if isinstance(error, ServiceError):
            return error
        if isinstance(error, STORAGE_FAILURES):
            self.on_storage_failure(error)
        _log.error("a round of payments failed: %s", type(error).__name__)
        return UnknownOutcomeError(_INTERNAL)

    def _judge_other_pins(self, payment_ids: Sequence[int]) -> None:
        for payment_id in payment_ids:
            for other in self._other_pins.pop(payment_id, ()):
                self._take_in_or_refuse(*other, is_known=True)
