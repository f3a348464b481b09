"""The warning before a payment that looks like a scam, or whose recipient was reported.

A warning is a step-up challenge with a reason code. A caller that does not know `Outcome.warning` still shows the
question, which asks whether a stranger told the customer to pay.
"""

from __future__ import annotations

from collections.abc import Iterable

from kibubu.payments.v1 import payments_pb2
from msgspec.structs import replace

from node.ledger import fraud_stops
from node.ledger.records import answered_id
from node.ledger.statuses import FraudDecision, Question
from node.payments.challenges import question_for
from node.service.fraud.rules import RULE_REASON_FIRST, Rule
from node.service.payments.rules import StagedPayment
from node.service.payments.view import LedgerView

_SCAM, _REPORTED = RULE_REASON_FIRST + Rule.SCAM_WARNING, RULE_REASON_FIRST + Rule.REPORTED_PAYEE
_WARNINGS = {_SCAM: payments_pb2.FRAUD_WARNING_SCAM, _REPORTED: payments_pb2.FRAUD_WARNING_REPORTED}
_STOPS = (FraudDecision.HOLD, FraudDecision.HOLD_UNSCORED, FraudDecision.REFUSE)


def warn(payment: StagedPayment, proof: Question, *, cites_reports: bool) -> None:
    """Challenge with a warning, unless the payment is stopped anyway or nobody can answer. A proof is still asked."""
    order, risk = payment.order, payment.risk
    if order.signing.answer or order.signing.is_authorised or not order.terms.may_be_asked or risk.decision in _STOPS:
        return
    question = risk.question or proof
    if not question:
        question = Question.STRANGER if cites_reports else question_for(risk.reasons, receiver="")
    reasons = (_REPORTED if cites_reports else _SCAM, *risk.reasons[:2])
    payment.risk = replace(risk, decision=FraudDecision.CHALLENGE, question=question, reasons=reasons)


def keep_earlier_stops(view: LedgerView, payment: StagedPayment, now_ns: int) -> None:
    """Record an answered warning as ALLOW if the payer has other fraud stops, which ALLOW_ANSWERED would clear."""
    order = payment.order
    if order.signing.question in fraud_stops.PROOFS:
        return
    has_others = fraud_stops.stops(view.store.columns[order.payer_account], now_ns) > 1
    asked = view.past.payment(answered_id(order.payment_id)) if has_others else None
    if asked is not None and warning_in(int(asked.record[f"reason_{at}"]) for at in (1, 2, 3)):
        payment.risk = replace(payment.risk, decision=FraudDecision.ALLOW)


def warning_in(reasons: Iterable[int]) -> payments_pb2.FraudWarning.ValueType:
    return next((_WARNINGS[one] for one in reasons if one in _WARNINGS), payments_pb2.FRAUD_WARNING_UNSPECIFIED)
