"""A round: the payments whose turn it is are decided together, through the stages or by column, with one call to the
fraud sidecar and one log entry for all of them."""

from __future__ import annotations

import time
from collections import Counter, deque
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

import numpy as np
from kibubu.payments.v1 import payments_pb2

from kibubu_process.trail import TRAIL, Step
from node.ledger.history import Int64s
from node.ledger.overlay import Payments
from node.ledger.records import PAYMENT, TRANSFER
from node.ledger.statuses import PaymentKind, PaymentStatus, PinVerdict
from node.service.fraud.client import SCORED_STEPS
from node.service.fraud.in_flight import InFlight
from node.service.limits import PINS_LOOKED_AT
from node.service.payments.challenges import without_second_guess
from node.service.payments.extensions import AllMerchantNotes
from node.service.payments.fast_path.cleared import Packed
from node.service.payments.order import OK, Order
from node.service.payments.proposal import NO_CHAIN, Proposal, Staged
from node.service.payments.stages.clearance import clear_all
from node.service.payments.stages.legs import chain_of
from node.service.payments.stages.outcome import Legs, outcome_of, refusal
from node.service.payments.stages.price import price_all
from node.service.payments.stages.risk import NOT_SCORED, RiskCheck, Scored
from node.service.payments.stored import StoredPayments
from node.service.payments.tracing import Steps
from node.service.payments.turn import NO_ROWS, Columns, Turn, in_order, to_score
from node.service.payments.usage import add_limit
from node.service.payments.view import LedgerView
from node.service.rpc.admission import Admission, Applied
from node.service.rpc.metrics import NodeMetrics
from node.service.rpc.revocations import Watch

_OPERATOR_LACKS_MONEY = PaymentStatus.OPERATOR_HAS_NOT_THE_MONEY.name.lower()

Decided = payments_pb2.Outcome | Packed | None


class OvertakenError(Exception):
    """A round was not proposed, because a command that it has not seen may forbid one of its payments."""


class Rounds:
    """`in_flight` is shared with whoever else has transfers scored."""

    def __init__(
        self, view: LedgerView, risk: RiskCheck, in_flight: InFlight, admission: Admission, metrics: NodeMetrics
    ) -> None:
        self._view = view
        self._risk = risk
        self._in_flight = in_flight
        self._scored_rounds = 0  # that are in flight
        self._admission = admission
        self._metrics = metrics
        self._stored = StoredPayments(view)
        self.merchant_notes = AllMerchantNotes(view.store)
        self.steps = Steps()
        self.last_pins: deque[PinVerdict] = deque(maxlen=PINS_LOOKED_AT)
        self.pin_was_right = False  # since the node started: its key fits the ledger

    async def run(self, turn: Turn, must_wait: Callable[[Order], bool], term: int, watch: Watch) -> list[Decided]:
        """By place. All have different ids and different signers. An order that is cleared but `must_wait` for its
        payee goes no further, and has no outcome. In another term than `term` nothing is proposed. Raises
        OvertakenError if `watch` has seen a revocation for one of its accounts."""
        if turn.cleared is not None and turn.cleared.is_of_batch:
            return await self._propose([], Columns.unscored(turn.cleared), len(turn), term)
        view, now_ns = self._view, self._view.time_ns()
        orders = [without_second_guess(view, one, now_ns) if one.signing.answer else one for one in turn.orders]
        if any(one.terms.only_in_batch for one in orders) and (stopped_accounts := self.stopped_by_lists()):
            orders = [_unless_listed(one, stopped_accounts) for one in orders]
        clearances = clear_all(view, orders, price_all(view, orders, now_ns), turn.pins, now_ns)
        staged = [
            Staged(place, one)
            for place, one in zip(turn.places, clearances, strict=True)
            if one.refusal is not OK or not must_wait(one.order)
        ]
        scored = [one for one in staged if one.clearance.refusal is OK and one.clearance.order.terms.scored_as]
        columns = Columns.of(turn)
        places, payments, answers = to_score(scored, columns)
        before, flight = self._in_flight.rows(), self._in_flight.add(payments)
        rounds, self._scored_rounds = self._scored_rounds, self._scored_rounds + bool(len(payments))
        if TRAIL.is_on:
            SCORED_STEPS.set(self._steps_by_place(scored, columns))
        try:
            make_chains = partial(self._make_chains, staged)
            scores = await self._risk.score(payments, answers, before, rounds, now_ns, make_chains)
            make_chains()
            if columns is not None:
                columns, stopped = self._let_pass(columns, scores, places, payments, now_ns)
                staged, scored = in_order(staged, stopped), in_order(scored, stopped)
            if scored:
                self._assess(scored, scores, places, payments, now_ns)
            if watch.accounts and turn.involves(watch.accounts):
                raise OvertakenError
            return await self._propose(staged, columns, len(turn), term)
        finally:
            SCORED_STEPS.set(())  # tasks that this one starts would inherit them
            self._in_flight.remove(flight)
            self._scored_rounds -= bool(len(payments))

    def stopped_by_lists(self) -> set[int]:
        """See `RiskCheck.stopped_by_lists`."""
        return self._risk.stopped_by_lists(self._view.time_ns())

    def _steps_by_place(self, scored: Sequence[Staged], columns: Columns | None) -> list[Step]:
        """The sidecar hears the id of each row, for its log may have lines where this node's has none."""
        steps = dict(
            zip([one.place for one in scored], self.steps.of(one.clearance.order for one in scored), strict=True)
        )
        if columns is not None:
            for place, payment in zip(columns.places.tolist(), columns.cleared.asked, strict=True):
                steps[place] = Step(payment.payment_id, 0, 0)
        return [steps[place] for place in sorted(steps)]

    def _make_chains(self, staged: Sequence[Staged]) -> None:
        """While the sidecar is busy, as if it let all through; it does with nearly all."""
        for one in staged:
            if one.chain is NO_CHAIN:
                one.chain = chain_of(self._view.parties, one.clearance, NOT_SCORED)

    def _let_pass(
        self, columns: Columns, scores: Scored | None, places: Int64s, payments: Payments, now_ns: int
    ) -> tuple[Columns | None, list[Staged]]:
        """Those that go on by column, and those that need a closer look."""
        if len(places) > len(columns.places):
            own = np.searchsorted(places, columns.places)
            scores, payments = scores and scores.only(own), payments[own]
        passed, passes = self._risk.let_pass(scores, payments, now_ns)
        if len(passed.sights) == len(passes):
            return replace(columns, passed=passed), []
        stopped = [columns.staged(at) for at in np.flatnonzero(~passes).tolist()]
        self._make_chains(stopped)
        kept = np.flatnonzero(passes).tolist()
        return Columns(columns.cleared.only(kept), columns.places[kept], passed) if kept else None, stopped

    def _assess(
        self, scored: Sequence[Staged], scores: Scored | None, places: Int64s, payments: Payments, now_ns: int
    ) -> None:
        if len(places) > len(scored):
            own = np.searchsorted(places, [one.place for one in scored])
            scores, payments = scores and scores.only(own), payments[own]
        risks = self._risk.assess([one.clearance.order for one in scored], scores, payments, now_ns)
        for one, risk in zip(scored, risks, strict=True):
            one.risk = risk
            if risk.status is not OK:
                one.chain = chain_of(self._view.parties, one.clearance, risk)

    async def _propose(self, staged: list[Staged], columns: Columns | None, size: int, term: int) -> list[Decided]:
        proposal, numbers = Proposal(self._view.store, self.merchant_notes), NO_ROWS
        if columns is None:
            for one in staged:
                proposal.add(one)
        else:
            numbers = proposal.add_with_columns(staged, columns.places, *columns.cleared.for_the_log(columns.passed))
        outcomes = {one.place: refusal(one.clearance.refusal) for one in staged if one.number < 0}
        decided: list[Decided] = [None] * size
        counts: Counter[tuple[PaymentKind, str]] = Counter()
        if proposal.records:
            applied = await self._submit(proposal, staged, term)
            if columns is not None:
                packed, refused = columns.cleared.outcomes(
                    columns.passed, applied, proposal.records, proposal.transfers, numbers, self._view.store.receipts
                )
                for place, one_packed in zip(columns.places.tolist(), packed, strict=True):
                    decided[place] = one_packed
                staged = in_order(staged, [self._as_logged(columns, at, numbers.item(at), proposal) for at in refused])
                counts = columns.cleared.counts(but=refused)
            outcomes |= self._outcomes([one for one in staged if one.number >= 0], proposal, applied)
        for one in staged:
            outcome = decided[one.place] = outcomes[one.place]
            counts[one.clearance.order.terms.kind, outcome.status_name] += 1
        self._count(counts, staged, is_signed=columns is None or not columns.cleared.is_of_batch)
        return decided

    async def _submit(self, proposal: Proposal, staged: Sequence[Staged], term: int) -> Applied:
        started_ns = time.time_ns() if TRAIL.is_on else 0
        # No time limit: an account stays busy until its verdict is applied or surely lost, so that no further PIN is
        # compared against a count that is still on its way.
        applied = await self._admission.submit(
            commands=proposal.commands, payments=proposal.records, transfers=bytes(proposal.transfers), wait_s=None,
            term=term,
        )  # fmt: skip
        if started_ns:
            self.steps.note_commit((one.clearance.order for one in staged if one.number >= 0), started_ns)
        return applied

    def _as_logged(self, columns: Columns, at: int, number: int, proposal: Proposal) -> Staged:
        """One that went by column, and that the ledger has refused."""
        one, record = columns.staged(at), np.frombuffer(proposal.records, PAYMENT)[number]
        one.risk, one.number, first = columns.passed.risk(at), number, int(record["first_transfer"])
        one.chain = chain_of(self._view.parties, one.clearance, one.risk)
        one.part = slice(first, first + int(record["legs"]))
        return one

    def _outcomes(
        self, logged: Sequence[Staged], proposal: Proposal, applied: Applied
    ) -> dict[int, payments_pb2.Outcome]:
        """By place."""
        if not logged:
            return {}
        store, receipts, outcomes = self._view.store, self._view.store.receipts, {}
        legs = Legs.of(applied.replies, np.frombuffer(proposal.transfers, TRANSFER), self._view.past)
        for one in logged:
            order = one.clearance.order
            outcome = outcome_of(one.clearance, one.risk, one.chain, applied, one.number, legs, one.part, receipts)
            if outcome.gsma_code:
                add_limit(outcome, store.columns[order.payer_account], store.tiers, applied.timestamp_ns)
                self._stored.correct_already_paid(outcome, order.payment_id)
                self._stored.explain_refusal(outcome, order)
            if outcome.status == PaymentStatus.PAYEE_BALANCE_LIMIT_EXCEEDED and one.clearance.pin_verdict:
                self._view.cap_probes.note_refusal(order.payer_account, order.payee_account, applied.timestamp_ns)
            outcomes[one.place] = outcome
        return outcomes

    def _count(self, counts: Counter[tuple[PaymentKind, str]], staged: Sequence[Staged], *, is_signed: bool) -> None:
        """Once for a round: a labelled counter takes longer than a rule."""
        for (kind, status), count in counts.items():
            self._metrics.payments.labels(kind.name.lower(), status).inc(count)
            if status == _OPERATOR_LACKS_MONEY:
                self._metrics.operator_lacks_money.inc(count)
        verdicts = [PinVerdict.RIGHT] * (counts.total() - len(staged) if is_signed else 0)
        verdicts += [one.clearance.pin_verdict for one in staged if one.clearance.pin_verdict]
        self.last_pins.extend(verdicts)
        self.pin_was_right |= PinVerdict.RIGHT in verdicts
        if wrong := verdicts.count(PinVerdict.WRONG):
            self._metrics.pin_wrong.inc(wrong)


def _unless_listed(order: Order, stopped_accounts: set[int]) -> Order:
    if order.terms.only_in_batch and not stopped_accounts.isdisjoint((order.payer_account, order.payee_account)):
        return order.refused(PaymentStatus.REFUSED_BY_FRAUD_CHECK)
    return order
