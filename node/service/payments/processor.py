"""Decides one micro-batch: pricing, validation, risk, posting and outcomes, in that order. Start reading at `run`.

A micro-batch makes one call to the fraud sidecar and writes one log entry. It holds staged payments, which are objects,
and a FastBatch, whose rows the fast path has already priced and validated. A fast-path payment that the fraud check or
the ledger objects to becomes a staged payment and keeps its place, so both paths write the same log.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterable, Mapping, Sequence, Set
from operator import attrgetter

import numpy as np
from kibubu.payments.v1 import payments_pb2
from kibubu.payments.v1.payments_pb2 import MakePaymentRequest

from kibubu_shared.process.payment_tracing import ERROR, TRACER, Fields, Step
from node.ledger.history import Int64s
from node.ledger.overlay import Payments
from node.ledger.records import PAYMENT, TRANSFER
from node.ledger.statuses import PaymentKind, PaymentStatus, PinVerdict
from node.payments.fast_path import PAYER
from node.payments.kinds import KINDS
from node.service import sources
from node.service.fraud.client import SCORED_STEPS, InFlight
from node.service.limits import PINS_SAMPLED
from node.service.payments import waits
from node.service.payments.calls import Result
from node.service.payments.extensions import AllMerchantNotes
from node.service.payments.fast_path.batch import FastBatch
from node.service.payments.order import OK, Order
from node.service.payments.reported import ReportedRecipients
from node.service.payments.rules import NO_ROWS, Context, PayeeCheck, StagedPayment
from node.service.payments.stages.outcome import Legs, outcome_of, refusal
from node.service.payments.stages.posting import Proposal, build_legs
from node.service.payments.stages.pricing import price_all
from node.service.payments.stages.risk import FastRisks, RiskCheck, Scored, as_payments
from node.service.payments.stages.validation import CHECKED_BY_LISTS, apply_risk_rules, validate_all
from node.service.payments.stored import StoredPayments
from node.service.payments.usage import add_limit
from node.service.payments.view import LedgerView
from node.service.rpc.admission import Admission, Applied
from node.service.rpc.errors import ServiceError
from node.service.rpc.metrics import NodeMetrics
from node.service.rpc.revocations import ANY_KEY, Watch

Origins = Mapping[int, tuple[bytes, int]]
"""Maps an order's ID to the caller's payment ID and span. The two IDs differ for the answer to a challenge."""
_DECIDE, _COMMIT = "decide", "commit"
_ID_BYTES = 16
_OPERATOR_LACKS_MONEY = PaymentStatus.OPERATOR_HAS_NOT_THE_MONEY.name.lower()
Outcomes = list[payments_pb2.Outcome | bytes | None]


class Spans:
    """Records the leader's spans in a payment's trace (see payment_tracing.py), and only while tracing is on."""

    def __init__(self) -> None:
        self._open: dict[int, Step] = {}  # By order ID. If several calls have one ID, the first is kept.

    def begin(self, orders: Iterable[Order], origins: Origins) -> list[tuple[Order, Step]]:
        begun = [(order, TRACER.begin(*origins.get(order.payment_id) or (_id(order), 0))) for order in orders]
        for order, step in begun:
            self._open.setdefault(order.payment_id, step)
        return begun

    def end(self, begun: Sequence[tuple[Order, Step]], results: Sequence[Result]) -> None:
        for (order, step), result in zip(begun, results, strict=True):
            if self._open.get(order.payment_id) is step:
                del self._open[order.payment_id]
            if order.terms.kind in KINDS:  # Other orders only check a PIN.
                TRACER.end(_DECIDE, step, {"kind": order.terms.kind.name.lower(), **_fields(result)})

    def of(self, orders: Iterable[Order]) -> list[Step]:
        """Return each order's step. If its caller has cancelled, the step has the payment ID but no span."""
        return [self._open.get(order.payment_id) or Step(_id(order), 0, 0) for order in orders]

    def note_commit(self, orders: Iterable[Order], started_ns: int) -> None:
        for step in self.of(order for order in orders if order.terms.kind in KINDS):
            if step.span_id:
                TRACER.end_span(_COMMIT, TRACER.begin(step.payment_id, step.span_id, started_ns=started_ns), {})


def origins_of(requests: Sequence[MakePaymentRequest], orders: Sequence[Order | Result]) -> Origins:
    """Map each order's ID to the caller's payment ID and parent span, for tracing.

    If a request already has a result instead of an order, its "decide" span is recorded here.
    """
    origins = {}
    for request, order in zip(requests, orders, strict=True):
        payment_id = request.payment.payment_id
        if isinstance(order, Order):
            origins[order.payment_id] = payment_id, request.parent_span_id
        elif len(payment_id) == _ID_BYTES:
            TRACER.end(_DECIDE, TRACER.begin(payment_id, request.parent_span_id), _fields(order))
    return origins


def _id(order: Order) -> bytes:
    return order.payment_id.to_bytes(_ID_BYTES, "big")


def _fields(result: Result) -> Fields:
    if isinstance(result, ServiceError):
        return {ERROR: type(result).__name__}
    return {"status": result.status_name, "receipt": result.receipt, "duplicate": result.duplicate}


class RevokedError(Exception):
    """Nothing was proposed, because a block, a new PIN or the like may forbid one of the micro-batch's payments."""


class PaymentProcessor:
    """`in_flight` holds the scored transfers that are not applied yet. The transfer service shares it."""

    def __init__(
        self, view: LedgerView, risk: RiskCheck, in_flight: InFlight, admission: Admission, metrics: NodeMetrics
    ) -> None:
        self._view, self._in_flight, self._admission, self._metrics = view, in_flight, admission, metrics
        self._scored_batches = 0  # The number of micro-batches that have rows in `in_flight`.
        self._stored = StoredPayments(view)
        self.risk, self._reported = risk, view.cached(ReportedRecipients)
        self.merchant_notes = AllMerchantNotes(view.store)
        self.spans = Spans()
        self.last_pins: deque[PinVerdict] = deque(maxlen=PINS_SAMPLED)
        self.pin_was_right = False  # One right PIN since the node started proves that its PIN key fits the ledger.

    async def run(
        self, staged: list[StagedPayment], fast: FastBatch | None, payee_check: PayeeCheck, term: int, watch: Watch
    ) -> Outcomes:
        """Return each payment's outcome by place, or None for a valid payment whose payee must approve it first.

        All payments must have different IDs and different signers. Nothing is proposed outside `term`. Raises
        RevokedError if `watch` has seen a revocation for one of the paying or signing accounts.
        """
        outcomes: Outcomes = [None] * (len(staged) + len(fast or ()))
        if fast is not None and fast.is_bulk:  # Bulk rows have no PIN and no score.
            return await self._post([], fast.unscored(), term, outcomes)
        view, now_ns = self._view, self._view.time_ns()
        context = Context(now_ns, payee_check)
        if any(one.order.terms.kind in CHECKED_BY_LISTS or one.order.terms.checks_lists for one in staged):
            context.blocked_accounts = self.risk.blocked_accounts(now_ns)
        price_all(view, staged, now_ns)
        fast = fast and fast.with_commissions_limited(view, now_ns)
        validate_all(view, staged, context)
        decided = [one for one in staged if not one.waits_for_payee]
        self._reported.update(now_ns)
        if self._reported and fast and (to_reported := self._reported.rows_in(fast)):
            fast, moved = fast.split(FastRisks(), np.isin(np.arange(len(fast)), to_reported, invert=True))
            staged, decided = staged + moved, _merged(decided, moved)
        scored = [one for one in decided if one.refusal is OK and one.order.terms.scored_as]
        fast_scored = fast and fast.to_score()
        places, rows, answers = _model_input(scored, fast_scored)
        reporters = self._count_reporters(scored, places)
        before, flight = self._in_flight.rows(), self._in_flight.add(rows)
        batches, self._scored_batches = self._scored_batches, self._scored_batches + bool(len(rows))
        if TRACER.is_on:
            SCORED_STEPS.set(self._trace_steps(scored, fast_scored))
        try:
            # The legs are built while the sidecar works, on the assumption that it allows every payment.
            scores = await self.risk.score(
                rows, answers, reporters, before, batches, now_ns, lambda: self._build_legs(decided)
            )
            context.protections = view.protection.by_ledger(now_ns)
            protected = self.risk.protected_payers(scores, rows, context)
            if fast and fast_scored:
                own = _part(scores, rows, places, fast_scored.places)
                passed, doubtful = fast.split(*self.risk.allow_fast(*own, fast_scored.payee_names, now_ns, protected))
                decided, scored = _merged(decided, doubtful), _merged(scored, doubtful)
            else:
                passed = fast and fast.unscored()
            if scored:
                self._assess(scored, *_part(scores, rows, places, [one.place for one in scored]), protected, context)
            self._build_legs(decided)
            for one in scored:
                if one.wait_s:
                    await waits.mark(view.store, self._admission, one)
            if watch.accounts and _involves(staged, fast, watch.accounts):
                raise RevokedError
            return await self._post(decided, passed, term, outcomes)
        finally:
            SCORED_STEPS.set(())  # Otherwise the tasks that this task starts would inherit the steps.
            self._in_flight.remove(flight)
            self._scored_batches -= bool(len(rows))

    def _count_reporters(self, scored: Sequence[StagedPayment], places: Int64s) -> dict[int, int]:
        """Set each payment's `reporters`, and return those above 0 by the row of the model's input."""
        if not self._reported:
            return {}
        for one in scored:
            one.reporters = self._reported.of_order(one.order)
        return {int(places.searchsorted(one.place)): one.reporters for one in scored if one.reporters}

    def _build_legs(self, payments: Sequence[StagedPayment]) -> None:
        for one in payments:
            if one.transfers is None:
                build_legs(self._view.parties, one)

    def _assess(
        self,
        payments: list[StagedPayment],
        scores: Scored | None,
        rows: Payments,
        protected: Set[int],
        context: Context,
    ) -> None:
        """Turn each score into a fraud decision, and discard the legs of the payments that are not simply allowed."""
        context.risk_rules = self.risk.apply_scores(payments, scores, rows, context.now_ns)
        apply_risk_rules(self._view, payments, context)
        self.risk.protect(payments, protected, context)
        self.risk.conclude(payments)
        for one in payments:
            if one.risk.status or one.refusal:
                one.transfers = None

    async def _post(
        self, staged: list[StagedPayment], fast: FastBatch | None, term: int, outcomes: Outcomes
    ) -> Outcomes:
        """Write the payments to the log, wait until the entry is applied, and fill in `outcomes`."""
        proposal, numbers = Proposal(self._view.store, self.merchant_notes), NO_ROWS
        if fast is None:
            for one in staged:
                proposal.add(one)
        else:
            numbers = proposal.add_mixed(staged, fast.places, *fast.records_and_legs())
        counts: Counter[tuple[PaymentKind, str]] = Counter()
        if proposal.records:
            applied = await self._submit(proposal, staged, term)
            if fast is not None:
                packed, refused = fast.outcomes(applied, proposal, numbers, self._view.store.receipts)
                for place, one_packed in zip(fast.places.tolist(), packed, strict=True):
                    outcomes[place] = one_packed
                staged = _merged(staged, [self._as_logged(fast, row, numbers.item(row), proposal) for row in refused])
                counts = fast.counts(but=refused)
            if staged:
                legs = Legs(applied.replies, np.frombuffer(proposal.transfers, TRANSFER), self._view.history)
        for one in staged:
            outcome = self._outcome(one, applied, legs) if one.record_number >= 0 else refusal(one.refusal)
            outcomes[one.place] = outcome
            counts[one.order.terms.kind, outcome.status_name] += 1
        self._count(counts, staged, has_pins=fast is None or not fast.is_bulk)
        return outcomes

    async def _submit(self, proposal: Proposal, staged: Sequence[StagedPayment], term: int) -> Applied:
        started_ns = sources.time_ns() if TRACER.is_on else 0
        # There is no time-out. The accounts stay locked until the entry is applied or certainly lost, so that no PIN
        # is compared while the count of wrong attempts may still change.
        applied = await self._admission.submit(
            commands=proposal.commands, payments=proposal.records, transfers=bytes(proposal.transfers), wait_s=None,
            term=term,
        )  # fmt: skip
        if started_ns:
            self.spans.note_commit((one.order for one in staged if one.record_number >= 0), started_ns)
        return applied

    def _as_logged(self, fast: FastBatch, row: int, number: int, proposal: Proposal) -> StagedPayment:
        """Convert a fast-path payment that the ledger has refused, so that the staged path can explain the refusal."""
        one, record = fast.staged(row), np.frombuffer(proposal.records, PAYMENT)[number]
        one.risk, one.record_number, first = fast.risk(row), number, int(record["first_transfer"])
        one.legs = slice(first, first + int(record["legs"]))
        build_legs(self._view.parties, one)
        return one

    def _outcome(self, payment: StagedPayment, applied: Applied, legs: Legs) -> payments_pb2.Outcome:
        order, store = payment.order, self._view.store
        outcome = outcome_of(payment, applied, legs, store.receipts)
        if outcome.gsma_code:
            add_limit(outcome, store.columns[order.payer_account], store.tiers, applied.timestamp_ns)
            self._stored.correct_already_paid(outcome, order.payment_id)
            self._stored.explain_refusal(outcome, order)
            if outcome.status == PaymentStatus.PAYEE_BALANCE_LIMIT_EXCEEDED and payment.pin_verdict:
                self._view.cap_probes.note_refusal(order.payer_account, order.payee_account, applied.timestamp_ns)
        return outcome

    def _count(
        self, counts: Counter[tuple[PaymentKind, str]], staged: Sequence[StagedPayment], *, has_pins: bool
    ) -> None:
        """Update the metrics once for each micro-batch, because a labelled counter costs more than a rule."""
        for (kind, status), count in counts.items():
            self._metrics.payments_of(kind, status).inc(count)
            if status == _OPERATOR_LACKS_MONEY:
                self._metrics.operator_lacks_money.inc(count)
        verdicts = [PinVerdict.RIGHT] * (counts.total() - len(staged) if has_pins else 0)
        verdicts += [one.pin_verdict for one in staged if one.pin_verdict]
        self.last_pins.extend(verdicts)
        self.pin_was_right |= PinVerdict.RIGHT in verdicts
        if wrong := verdicts.count(PinVerdict.WRONG):
            self._metrics.pin_wrong.inc(wrong)

    def _trace_steps(self, scored: Sequence[StagedPayment], fast: FastBatch | None) -> list[Step]:
        """Return a step for every scored row, because the sidecar may trace payments that this node does not."""
        steps = dict(zip([one.place for one in scored], self.spans.of(one.order for one in scored), strict=True))
        if fast is not None:
            for place, payment in zip(fast.places.tolist(), fast.requests, strict=True):
                steps[place] = Step(payment.payment_id, 0, 0)
        return [steps[place] for place in sorted(steps)]


def _model_input(scored: Sequence[StagedPayment], fast: FastBatch | None) -> tuple[Int64s, Payments, bytes]:
    """Return the places, rows and challenge answers to score, in log order, because training replays the log."""
    if fast is not None and not scored:
        return fast.places, fast.as_payments(), bytes(len(fast))
    places, rows = np.array([one.place for one in scored], np.int64), as_payments([one.order for one in scored])
    answers = bytes([one.order.signing.answer for one in scored])
    if fast is None:
        return places, rows, answers
    places, rows = np.concatenate([places, fast.places]), np.concatenate([rows, fast.as_payments()])
    order = np.argsort(places)
    return places[order], rows[order], np.frombuffer(answers.ljust(len(places), b"\0"), np.uint8)[order].tobytes()


def _part(
    scores: Scored | None, rows: Payments, places: Int64s, wanted: Int64s | Sequence[int]
) -> tuple[Scored | None, Payments]:
    """Return the scores and rows of the payments at the `wanted` places."""
    if len(wanted) == len(places):
        return scores, rows
    own = np.searchsorted(places, wanted)
    return scores and scores.only(own), rows[own]


def _merged(some: list[StagedPayment], more: list[StagedPayment]) -> list[StagedPayment]:
    return sorted(some + more, key=attrgetter("place")) if more else some


def _involves(staged: Sequence[StagedPayment], fast: FastBatch | None, accounts: Set[int]) -> bool:
    """Return whether one of these accounts pays or signs a payment."""
    if ANY_KEY in accounts and any(one.order.signing.is_authorised for one in staged):
        return True
    if any(one.order.payer_account in accounts or one.order.signer_account in accounts for one in staged):
        return True
    return fast is not None and not accounts.isdisjoint(fast.rows[:, PAYER].tolist())
