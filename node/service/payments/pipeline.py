"""The entry point for payments on the leader. It answers retries, queues new payments and runs them in micro-batches.

scheduling.py has the queue and the locks, and processor.py decides each micro-batch. The invariants are:

- An ID is processed once. A second call with the same ID waits for the first one's outcome.
- While a payment holds an account lock, no other PIN is compared for that account. The result of a PIN comparison is
  returned only after it is in the log, so a leader that has lost its followers reveals nothing.
- A payment is proposed only in the Raft term in which its ID was found to be new. Another leader may have refused it
  since then, and the ledger would not notice, because a refusal uses no transfer ID.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import compress
from typing import cast

from kibubu.payments.v1 import payments_pb2

from kibubu_shared.process.payment_tracing import TRACER
from node.ledger.statuses import PaymentStatus, PinVerdict
from node.payments.fast_path import AMOUNT, PAYEE, PAYER, TABLE
from node.payments.tariffs import Tariffs
from node.service.fraud.client import FraudClient, InFlight
from node.service.fraud.rules import NO_LISTS, FraudRules
from node.service.fraud.thresholds import Thresholds
from node.service.limits import (
    PAYMENTS_IN_CALL_MAX,
    PAYMENTS_IN_SCORE_MAX,
    PINS_SAMPLED,
    QUEUED_PAYMENTS_MAX,
    READ_WAIT_S,
    TAXED_PAYMENTS_IN_SCORE_MAX,
)
from node.service.payments.calls import Call, Listener, Reply, Result, Retry, response_of, retry_needs_pin
from node.service.payments.fast_path.batch import FastBatch
from node.service.payments.fast_path.validation import FastValidator
from node.service.payments.order import Incoming, Order
from node.service.payments.pin_orders import current_verdict, pin_of_retry
from node.service.payments.processor import Origins, PaymentProcessor, RevokedError, origins_of
from node.service.payments.rules import NO_PAYEE_CHECK, PayeeCheck, StagedPayment
from node.service.payments.scheduling import Inbox, Pacer, PaymentQueue, QueuedPayment
from node.service.payments.stages.intake import order_or_result
from node.service.payments.stages.outcome import refusal
from node.service.payments.stages.risk import RiskCheck
from node.service.payments.stages.validation import dry_run
from node.service.payments.stored import StoredPayments
from node.service.payments.view import LedgerView
from node.service.rpc.admission import Admission
from node.service.rpc.audit import Actor, Divide, by_payment_id, for_same_actor, write_for
from node.service.rpc.errors import NotAppliedError, ServiceError, UnknownOutcomeError
from node.service.rpc.metrics import NodeMetrics
from node.service.rpc.revocations import ANY_KEY, Watch
from node.storage.damage import STORAGE_FAILURES
from node.storage.disk.free_space import FreeSpaceMonitor, SpaceLevel

_log = logging.getLogger("kibubu.service")
_INTERNAL = "internal error and the outcome is unknown; retry with the same ID"
_SKIPPED = b""
FAST_PATH_FROM = 4  # With fewer requests in a micro-batch, setting up the arrays costs more than it saves.
TAKEN, REFUSED = "taken", "refused"


class PaymentPipeline:
    def __init__(
        self, view: LedgerView, admission: Admission, fraud: FraudClient | None, metrics: NodeMetrics, *,
        unscored_allow_max_minor: int, rules: Callable[[], FraudRules] = lambda: NO_LISTS,
        thresholds: Callable[[], Thresholds] = Thresholds, in_flight: InFlight | None = None,
    ) -> None:  # fmt: skip
        risk = RiskCheck(view, fraud, metrics, unscored_allow_max_minor, rules, thresholds)
        self.processor = PaymentProcessor(view, risk, in_flight or InFlight(), admission, metrics)
        self.payee_check: PayeeCheck = NO_PAYEE_CHECK
        self.fast_path = FastValidator(
            view,
            lambda account: self.payee_check.may_ask(account),
            self.processor.merchant_notes.concerns,
            lambda now_ns: self.processor.risk.blocked_accounts(now_ns),
        )
        self.fast_path_from = FAST_PATH_FROM
        self.on_storage_failure: Callable[[BaseException], None] = lambda error: None  # The node stops its process.
        self._view, self._admission, self._metrics = view, admission, metrics
        self._term = 0  # Always read before IDs are looked up.
        self._stored = StoredPayments(view)
        self._loop = asyncio.get_running_loop()
        self._inbox, self._queue = Inbox(), PaymentQueue(metrics)
        self.claims = self._queue.claims
        self._other_pins: dict[int, list[tuple[Order, str, Listener, int]]] = {}  # Retries of undecided IDs.
        self._pacer = Pacer(lambda: len(self._queue.ready) + len(self._inbox), self._start_batch, admission.wake)
        self._batches: set[asyncio.Task[None]] = set()
        self._payee_checks: set[asyncio.Task[None]] = set()
        admission.undecided_payments = lambda: self.queue_length - len(self._payee_checks) + self._pacer.expected

    @property
    def queue_length(self) -> int:
        """The number of accepted payments and balance checks that have no outcome yet."""
        return len(self._queue.by_id) + len(self._inbox)

    async def wait_for_validated(self, account: int) -> bool:
        """If this account is paying, wait for the running micro-batches and return True. Raises NotAppliedError."""
        if not (self._batches and self._queue.is_locked(account)):
            return False
        _, running = await asyncio.wait(self._batches, timeout=READ_WAIT_S)
        if running and self._queue.is_locked(account):
            raise NotAppliedError("a payment of this customer has no outcome yet; try again")
        return True

    async def decide(self, order: Order, pin: str, origins: Origins | None = None) -> payments_pb2.Outcome:
        """Return the outcome of one payment or balance check. Raises a ServiceError if it has no outcome."""
        (result,) = await self.decide_all([(order, pin)], origins)
        if isinstance(result, ServiceError):
            raise result
        return result

    async def decide_all(self, signed: Sequence[tuple[Order, str]], origins: Origins | None = None) -> list[Result]:
        """Decide orders, each with its PIN, on the staged path. Return an outcome or an error for each."""
        if not TRACER.is_on:
            return await self._decide_all(signed)
        begun = self.processor.spans.begin((order for order, _ in signed), origins or {})
        results: list[Result] = [UnknownOutcomeError("the caller cancelled the request")] * len(signed)
        try:
            results = await self._decide_all(signed)
        finally:
            self.processor.spans.end(begun, results)
        return results

    async def _decide_all(self, signed: Sequence[tuple[Order, str]]) -> list[Result]:
        call = Call(len(signed))
        self._term = self._admission.ready_term
        known = self._stored.known(order for order, _ in signed)
        for index, (order, pin) in enumerate(signed):
            self._accept(order, pin, call, index, is_known=order.payment_id in known)
        return cast("list[Result]", await call.replies())  # Only the fast path replies with bytes.

    async def decide_bulk_rows(self, rows: FastBatch, ids: Mapping[int, int], term: int) -> dict[int, Result]:
        """Pay validated bulk rows on the fast path, in a micro-batch of their own.

        `ids` maps the index of each row to pay to its payment ID, which was new in `term`. A row whose account is
        locked, or whose payer may just be losing its authority, is missing from the result. The caller must pass it
        to `decide_all`.
        """
        if not term or self.queue_length + len(ids) > QUEUED_PAYMENTS_MAX:
            return {}
        watch = self._admission.revocations.watch()
        if watch.accounts and not watch.accounts.isdisjoint([ANY_KEY, *rows.rows[:, PAYER].tolist()]):
            return {}
        call, batch, payees = Call(len(ids)), [], rows.rows[:, PAYEE].tolist()
        for index, (row, payment_id) in enumerate(ids.items()):
            if self._queue.add_if_free(one := QueuedPayment(payment_id, payees[row], [(call, index)], term, rows, row)):
                batch.append(one)
            else:
                call.put(index, _SKIPPED)
        if batch:  # The rows are submitted at once, so that no later revocation can precede them in the log.
            self._start(self._run_batch(batch, watch, self._pacer.wake), self._batches, at_once=True)
        replies = dict(zip(ids, await call.replies(), strict=True))
        items = iter(response_of([one for one in replies.values() if isinstance(one, bytes)]).items)
        return {
            row: next(items).outcome if isinstance(one, bytes) else one
            for row, one in replies.items()
            if one is not _SKIPPED
        }

    async def answer_all(self, requests: Sequence[Incoming]) -> list[Reply]:
        """Decide requests, on the fast path where possible. Only the staged path can trace a payment."""
        traced = [bool(one.answer) or TRACER.follows(payment.payment_id) for one, payment in requests if TRACER.is_on]
        if not any(traced):
            return await self._through_inbox(requests)
        others = [one for one, is_traced in zip(requests, traced, strict=True) if not is_traced]
        parts = partial(self._through_inbox, others), partial(self._as_orders, [*compress(requests, traced)])
        both = await asyncio.gather(*map(for_same_actor, parts))
        replies = iter(both[False]), iter(both[True])
        return [next(replies[is_traced]) for is_traced in traced]

    async def _through_inbox(self, requests: Sequence[Incoming]) -> list[Reply]:
        if not requests or self.queue_length + len(requests) > QUEUED_PAYMENTS_MAX:
            return await self._as_orders(requests)  # Retries are answered even when the queue is full.
        call = Call(len(requests))
        self._inbox.add(call, requests)
        self._pacer.wake()
        return await call.replies()

    async def _as_orders(self, incoming: Sequence[Incoming]) -> list[Reply]:
        orders, requests = [order_or_result(self._view, *one, {}) for one in incoming], [one for one, _ in incoming]
        signed = [(one, request.pin) for one, request in zip(orders, requests, strict=True) if isinstance(one, Order)]
        decided = iter(await self.decide_all(signed, origins_of(requests, orders) if TRACER.is_on else None))
        return [next(decided) if isinstance(one, Order) else one for one in orders]

    def _accept(self, order: Order, pin: str, call: Listener, index: int, *, is_known: bool) -> None:
        """Queue a new order, or answer a retry. `is_known` is False if the ledger certainly does not have the ID."""
        try:
            if (running := self._queue.by_id.get(order.payment_id)) is not None:
                self._join(running, order, pin, call, index)
            elif is_known and (original := self._stored.outcome_of(order)) is not None:
                self._answer_retry(order, pin, original, call, index)
            elif self.queue_length >= QUEUED_PAYMENTS_MAX:
                full = "the payment queue of this node is full; nothing was applied"
                call.put(index, self._metrics.queue_full("payments", full))
            else:
                self._queue.add(QueuedPayment(
                    order.payment_id, order.signer_account, [(call, index)], self._term, order, pin=pin,
                    repeat_key=self._view.repeats.key_of(order), claim=order.signing.claim,
                ))  # fmt: skip
                self._pacer.wake()
        except ServiceError as error:
            call.put(index, error)

    def _join(self, running: QueuedPayment, order: Order, pin: str, call: Listener, index: int) -> None:
        """Make a retry wait for the payment that has its ID and is still undecided."""
        first, first_pin = running.order_and_pin()
        if first.content_hash != order.content_hash:
            call.put(index, refusal(PaymentStatus.PAYMENT_ID_USED_FOR_ANOTHER_PAYMENT))
        elif first_pin == pin and order.payment_id not in self._other_pins:
            running.callers.append((call, index))
        else:  # Other PINs are compared in order afterwards, so that no guess is answered before the earlier ones.
            self._other_pins.setdefault(order.payment_id, []).append((order, pin, call, index))

    def _answer_retry(self, order: Order, pin: str, original: payments_pb2.Outcome, call: Listener, index: int) -> None:
        """Return the original outcome. A wrong PIN is logged and counted, or retries would be a way to guess it.

        A right PIN needs no log entry, unless the account is locked: another attempt may be about to lock the PIN.
        """
        if isinstance(call, Retry):  # The check of a retry's PIN is itself being repeated.
            original = current_verdict(self._view, order.signer_account, original)
        if not retry_needs_pin(order, original):
            call.put(index, original)
            return
        check, view = pin_of_retry(self._view, order, pin), self._view
        if self._queue.is_locked(order.signer_account) or dry_run(view, [check], view.time_ns(), pin)[0].refusal:
            self._accept(check, pin, Retry(order, original, call), index, is_known=bool(self._stored.known([check])))
        else:
            call.put(index, original)

    def _start_batch(self) -> int:
        """Start a micro-batch and return its size. Ready orders and new requests share it, so that neither starves."""
        ready = self._queue.ready
        size_max = TAXED_PAYMENTS_IN_SCORE_MAX if self._view.tariffs.has_taxes else PAYMENTS_IN_SCORE_MAX
        requests, callers = self._inbox.take(max(size_max - len(ready), PAYMENTS_IN_CALL_MAX))  # Any call fits.
        batch = [ready.popleft() for _ in range(min(len(ready), size_max - len(requests)))]
        watch = self._admission.revocations.watch()  # It must begin before any payment is validated.
        if requests:
            self._add_requests(requests, callers, batch)
        if batch:
            self._start(self._run_batch(batch, watch, self._pacer.ended), self._batches)
        return len(batch)

    def _add_requests(
        self, requests: Sequence[Incoming], callers: Sequence[tuple[Call, int]], batch: list[QueuedPayment]
    ) -> None:
        """Queue requests in their order of arrival, and add to `batch` those that get their lock at once."""
        self._term = term = self._admission.ready_term
        if not term:  # Only a leader may reveal whether the PIN of a retry is right.
            not_leader = self._admission.not_leader()
            for call, index in callers:  # The call does not fail as a whole: its traced payments may be in flight.
                call.put(index, not_leader)
            return
        try:
            ids, used, fast, rows = self.fast_path.read(requests, only_ids=len(requests) < self.fast_path_from)
        except Exception as error:  # The staged path will fail only the request that caused it.
            self._failure(error)
            ids, used, fast, rows = [], {}, None, {}
        queue, ready_before = self._queue, len(self._queue.ready)
        payers = fast.rows[:, PAYER].tolist() if fast is not None else []
        for at, caller in enumerate(callers):
            if fast is not None and (row := rows.get(at)) is not None:
                payment = QueuedPayment(ids[at], payers[row], [caller], term, fast, row)
                # Several people can sign for a business, so its payment needs the key of `Repeats.key_of`.
                if fast.tables[fast.rows.item(row, TABLE)].terms.payer_kinds and fast.requests[row].refuse_repeat:
                    payment.repeat_key = payers[row], fast.rows.item(row, PAYEE), fast.rows.item(row, AMOUNT)
                if row in fast.orders:
                    payment.claim = fast.orders[row].signing.claim
                if queue.add_if_free(payment):
                    batch.append(payment)
                    continue
            self._accept_request(requests[at], *caller, used)
            if len(queue.ready) > ready_before:
                batch.append(queue.ready.pop())

    def _accept_request(self, incoming: Incoming, call: Call, index: int, used: Mapping[int, int]) -> None:
        try:
            order = order_or_result(self._view, *incoming, used)
            if isinstance(order, Order):
                self._accept(order, incoming[0].pin, call, index, is_known=used.get(order.payment_id) != 0)
            else:
                call.put(index, order)
        except ServiceError as error:
            call.put(index, error)
        except Exception as error:
            self._failure(error)
            call.fail(error)

    def _start(self, work: Coroutine[None, None, None], tasks: set[asyncio.Task[None]], at_once: bool = False) -> None:
        task = self._loop.create_task(work, eager_start=at_once)
        tasks.add(task)  # The event loop keeps only weak references to tasks.
        task.add_done_callback(tasks.discard)

    async def _run_batch(self, batch: list[QueuedPayment], watch: Watch, ended: Callable[[], None]) -> None:
        replies: Sequence[Reply | None] = [UnknownOutcomeError(_INTERNAL)] * len(batch)
        try:
            write_for(_actors(batch))
            replies = await self._process(batch, watch)
        except Exception as error:
            replies = [self._failure(error)] * len(batch)
        finally:
            unlock, finish = self._queue.unlock, self._queue.finish
            for payment, reply in zip(batch, replies, strict=True):
                unlock(payment.lock_account)
                if reply is None:
                    self._start(self._ask_payee(payment), self._payee_checks)
                else:
                    finish(payment, reply)
            ended()
            self._admission.wake()
        if self._other_pins:
            self._accept_other_pins(batch)

    async def _process(self, batch: list[QueuedPayment], watch: Watch) -> Sequence[Reply | None]:
        """Run the processor. After a revocation the micro-batch keeps its locks, and runs again once it is applied."""
        term = min([one.term for one in batch])
        while True:
            try:
                return await self.processor.run(*_by_path(batch), self.payee_check, term, watch)
            except RevokedError:
                await self._admission.submit(wait_s=None, term=term)  # An empty entry, applied after the revocation.
            revoked, watch = watch.accounts, self._admission.revocations.watch()
            for one in batch:
                # Only the staged path validates a payment again. A stored order may have expired during the wait.
                if one.lock_account in revoked or one.claim:
                    (one.source, one.pin), one.row = one.order_and_pin(), -1

    async def _ask_payee(self, payment: QueuedPayment) -> None:
        """Ask the payee for approval without holding the account lock, then queue the payment for validation again."""
        order, _ = payment.order_and_pin()
        try:
            if order.signing.on_validation is not None:
                order.signing.on_validation()
            if not await self.payee_check.accepts(order):
                payment.source = order.refused(PaymentStatus.PROVIDER_REFUSED)  # Every release can read this status.
        except Exception as error:
            self._queue.finish(payment, self._failure(error))
            self._accept_other_pins([payment])
        else:
            payment.was_payee_asked = True
            self._queue.lock(payment)
        self._pacer.wake()

    def _failure(self, error: Exception) -> ServiceError:
        if isinstance(error, ServiceError):
            return error
        if isinstance(error, STORAGE_FAILURES):
            self.on_storage_failure(error)
        _log.error("a micro-batch of payments failed: %s", type(error).__name__)
        return UnknownOutcomeError(_INTERNAL)

    def _accept_other_pins(self, decided: Sequence[QueuedPayment]) -> None:
        for payment in decided:
            for retry in self._other_pins.pop(payment.payment_id, ()):
                self._accept(*retry, is_known=True)


def _by_path(batch: Sequence[QueuedPayment]) -> tuple[list[StagedPayment], FastBatch | None]:
    """Split a micro-batch into its staged and its fast-path payments. Each keeps its place in the micro-batch."""
    staged = [
        StagedPayment(cast("Order", one.source), one.pin, place, one.was_payee_asked)
        for place, one in enumerate(batch)
        if one.row < 0
    ]
    fast = [one for one in batch if one.row >= 0] if staged else batch
    if not fast:
        return staged, None
    return staged, cast("FastBatch", fast[0].source).placed([one.row for one in fast], [one.place for one in staged])


def _actors(batch: Sequence[QueuedPayment]) -> Actor | Divide | None:
    """Return the staff members who requested these payments, for the audit log."""
    actors = [one.callers[0][0].actor for one in batch]
    if actors.count(actors[0]) == len(actors):
        return actors[0]
    return by_payment_id({one.payment_id: actor for one, actor in zip(batch, actors, strict=True) if actor is not None})


@dataclass(frozen=True)
class PaymentsHealth:
    """Reports whether the node accepts payments. It inspects state and makes no test payment."""

    is_ready: Callable[[], bool]
    space: FreeSpaceMonitor
    pipeline: PaymentPipeline
    tariffs: Tariffs
    fraud: FraudClient | None
    time_ns: Callable[[], int]

    def __call__(self) -> str:
        """Return a sentence that begins with TAKEN or REFUSED and names the most serious problem."""
        now_ns = self.time_ns()
        currencies = {self.tariffs.currency_of(ledger): ledger for ledger in sorted(self.tariffs.ledgers)}
        unpriced = [name for name, ledger in currencies.items() if self.tariffs.in_force(ledger, now_ns) is None]
        wrong_pins = self.pipeline.processor.last_pins.count(PinVerdict.WRONG)
        if not self.is_ready():
            return f"{REFUSED}, this node is not the leader"
        if self.space.room is not SpaceLevel.OK:
            return f"{REFUSED}, {self.space.shortage}"
        if self.pipeline.queue_length >= QUEUED_PAYMENTS_MAX:
            return f"{REFUSED}, the queue is full with {QUEUED_PAYMENTS_MAX:,} payments"
        if len(unpriced) == len(currencies):
            return f"{REFUSED}, no tariff is in force: load one with `kibubu tariff load`"
        if 2 * wrong_pins > PINS_SAMPLED:
            return (
                f"{REFUSED} for the most part, {wrong_pins} of the last {PINS_SAMPLED} PINs were wrong: "
                "either somebody is guessing, or pin.key_file is not the key that the PINs were set with"
            )
        if unpriced:
            return f"{TAKEN}, but not in {', '.join(unpriced)}, which has no tariff in force"
        if self.fraud is not None and not self.fraud.answers:
            return f"{TAKEN}, but the fraud sidecar does not answer: large payments are held for review"
        return TAKEN
