"""A round: the orders that are ready go through the stages together, with one call to the fraud sidecar and one log
entry for all of them."""

from __future__ import annotations

import time
from collections import Counter, deque
from collections.abc import Callable, Sequence
from itertools import compress

import numpy as np
from kibubu.payments.v1 import payments_pb2

from kibubu_process.trail import TRAIL
from node.ledger.records import TRANSFER
from node.ledger.statuses import PaymentStatus, PinVerdict
from node.service.business.bills.keys import BillNotes
from node.service.calls.admission import Admission
from node.service.customers.pin_origin import note_of_change
from node.service.fraud.client import SCORED_STEPS
from node.service.fraud.in_flight import InFlight
from node.service.limits import PINS_LOOKED_AT
from node.service.metrics import NodeMetrics
from node.service.payments.order import OK, Order
from node.service.payments.questions import without_second_guess
from node.service.payments.stages.clearance import Clearance, clear_all
from node.service.payments.stages.legs import NOT_LOGGED, Chain, chain_of, command_of, record_of
from node.service.payments.stages.outcome import Legs, outcome_of, refusal
from node.service.payments.stages.price import price_all
from node.service.payments.stages.risk import NOT_SCORED, Risk, RiskCheck, as_payments
from node.service.payments.steps import Steps
from node.service.payments.stored import StoredPayments
from node.service.payments.usage import add_limit
from node.service.payments.view import LedgerView

_OPERATOR_LACKS_MONEY = PaymentStatus.OPERATOR_HAS_NOT_THE_MONEY.name.lower()
_TRANSFER_BYTES = TRANSFER.itemsize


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
        self._bill_notes = BillNotes(view.store)
        self.steps = Steps()
        self.last_pins: deque[PinVerdict] = deque(maxlen=PINS_LOOKED_AT)
        self.pin_was_right = False  # since the node started: its key fits the ledger

    async def run(
        self, orders: Sequence[Order], pins: Sequence[str], must_wait: Callable[[Order], bool], term: int
    ) -> list[payments_pb2.Outcome | None]:
        """The orders have different ids and different signers. One that is cleared but `must_wait` for its payee goes
        no further, and has no outcome. In another term than `term` nothing is proposed."""
        view, now_ns = self._view, self._view.time_ns()
        orders = [without_second_guess(view, one, now_ns) if one.signing.answer else one for one in orders]
        prices = price_all(view, orders, now_ns)
        clearances = clear_all(view, orders, prices, pins, now_ns)
        goes_on = [one.refusal is not OK or not must_wait(one.order) for one in clearances]
        outcomes = iter(await self._decide(list(compress(clearances, goes_on)), now_ns, term))
        return [next(outcomes) if one else None for one in goes_on]

    async def _decide(self, clearances: Sequence[Clearance], now_ns: int, term: int) -> list[payments_pb2.Outcome]:
        view = self._view
        places = [at for at, one in enumerate(clearances) if one.refusal is OK and one.order.terms.scored_as]
        scored = [clearances[at].order for at in places]
        risks = [NOT_SCORED] * len(clearances)
        chains: list[Chain] = []

        def make_chains() -> None:  # while the sidecar is busy, as if it let all through; it does with nearly all
            if not chains:
                chains.extend([chain_of(view.parties, clearance, NOT_SCORED) for clearance in clearances])

        before, payments = self._in_flight.rows(), as_payments(scored)
        flight = self._in_flight.add(payments)
        rounds, self._scored_rounds = self._scored_rounds, self._scored_rounds + bool(scored)
        if TRAIL.is_on:
            SCORED_STEPS.set(self.steps.of(scored))
        try:
            assessed = await self._risk.assess(scored, before, rounds, payments, now_ns, make_chains)
            make_chains()
            for at, risk in zip(places, assessed, strict=True):
                risks[at] = risk
                if risk.status is not OK:
                    chains[at] = chain_of(view.parties, clearances[at], risk)
            logged = await self._propose(clearances, risks, chains, term)
        finally:
            SCORED_STEPS.set(())  # tasks that this one starts would inherit them
            self._in_flight.remove(flight)
            self._scored_rounds -= bool(scored)
        outcomes = [logged.get(one.order.payment_id) or refusal(one.refusal) for one in clearances]
        self._count(clearances, outcomes)
        return outcomes

    async def _propose(
        self, clearances: Sequence[Clearance], risks: Sequence[Risk], chains: Sequence[Chain], term: int
    ) -> dict[int, payments_pb2.Outcome]:
        """The outcomes of those that are logged, by id."""
        records, transfers, commands, logged = bytearray(), bytearray(), [], []
        for clearance, risk, chain in zip(clearances, risks, chains, strict=True):
            if chain.status in NOT_LOGGED:
                continue
            first = len(transfers) // _TRANSFER_BYTES
            transfers += chain.transfers
            part = slice(first, len(transfers) // _TRANSFER_BYTES)
            records += record_of(clearance, risk, chain, part)
            if (command := command_of(clearance)) is not None:
                commands.append(command)
                if command is clearance.order.signing.if_right and command.HasField("set_pin_verifier"):
                    commands.append(note_of_change(self._view.store, clearance.order.payer_account))
            if not chain.transfers and (noting := clearance.order.signing.if_refused) is not None:
                commands += filter(None, [noting(chain.status)])
            if clearance.order.posting.command is not None and chain.transfers:
                commands.append(clearance.order.posting.command)
            if clearance.order.terms.payee_key == "paybill" and chain.transfers:
                commands += self._bill_notes.of(clearance.order)
            logged.append((clearance, risk, chain, part))
        if not logged:
            return {}
        started_ns = time.time_ns() if TRAIL.is_on else 0
        # No time limit: an account stays busy until its verdict is applied or surely lost, so that no further PIN is
        # compared against a count that is still on its way.
        applied = await self._admission.submit(
            commands=commands, payments=records, transfers=bytes(transfers), wait_s=None, term=term
        )
        if started_ns:
            self.steps.note_commit((clearance.order for clearance, *_ in logged), started_ns)
        store, outcomes = self._view.store, {}
        legs = Legs.of(applied.replies, np.frombuffer(transfers, TRANSFER), self._view.past)
        for number, (clearance, risk, chain, part) in enumerate(logged):
            order = clearance.order
            outcome = outcomes[order.payment_id] = outcome_of(clearance, risk, chain, applied, number, legs, part)
            if outcome.gsma_code:
                add_limit(outcome, store.columns[order.payer_account], store.tiers, applied.timestamp_ns)
                self._stored.correct_already_paid(outcome, order.payment_id)
                self._stored.explain_refusal(outcome, order)
        return outcomes

    def _count(self, clearances: Sequence[Clearance], outcomes: Sequence[payments_pb2.Outcome]) -> None:
        """Once for a round: a labelled counter takes longer than a rule."""
        pairs = zip(clearances, outcomes, strict=True)
        counts = Counter([(clearance.order.terms.kind, outcome.status_name) for clearance, outcome in pairs])
        for (kind, status), count in counts.items():
            self._metrics.payments.labels(kind.name.lower(), status).inc(count)
            if status == _OPERATOR_LACKS_MONEY:
                self._metrics.operator_lacks_money.inc(count)
        verdicts = [clearance.pin_verdict for clearance in clearances if clearance.pin_verdict]
        self.last_pins.extend(verdicts)
        self.pin_was_right |= PinVerdict.RIGHT in verdicts
        if wrong := verdicts.count(PinVerdict.WRONG):
            self._metrics.pin_wrong.inc(wrong)
