"""Payments that wait for an answer: which question is asked, whether an answer comes in time, what follows from it.

The question is a record under the payment's id, without transfers: nothing moved, nothing is reserved, and nothing has
to be undone where nobody answers. What follows is a record and transfers under another id that follows from it
(records.answered_id), so of many answers the ledger takes one. The PIN is not asked again: it was right under this very
id minutes ago, as the log says, and PINs are kept nowhere; whether the account was blocked meanwhile is.
"""

from __future__ import annotations

import json

from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from node.ledger import doubts
from node.ledger.records import answered_id
from node.ledger.statuses import Answer, FraudDecision, Question
from node.payments.plan import derived_id
from node.payments.questions import ANSWER_S, DIGITS, is_well_formed, question_for, worth
from node.service.fraud.thresholds import Thresholds
from node.service.payments.challenge_secrets import id_endings, payee_endings
from node.service.payments.order import Order
from node.service.payments.view import LedgerView
from node.service.records.codecs import ID_KEY, TEXT
from node.service.records.record_type import RecordType
from node.service.rpc.errors import InvalidRequestError
from node.storage.books.ledger_store import StoredPayment

CUSTOMER = "customer"  # the author of a label that an answer made
_LABEL = RecordType("fraud_label", ID_KEY, TEXT, CUSTOMER)  # TOML, as analysts write it through ConfigService
_MILD = frozenset({
    FraudDecision.NOT_SCORED, FraudDecision.ALLOW, FraudDecision.ALLOW_UNSCORED, FraudDecision.CHALLENGE,
})  # fmt: skip


def choose(view: LedgerView, order: Order, reasons: tuple[int, ...]) -> Question:
    return question_for(reasons, receiver=_receiver(view, order))


def is_late(view: LedgerView, stored: StoredPayment) -> bool:
    return view.time_ns() > stored.timestamp_ns + ANSWER_S * 1_000_000_000


def earlier_answer(view: LedgerView, stored: StoredPayment) -> Answer:
    """For a retry. Once the time for answers is over, it needs the PIN like any other."""
    return Answer.NONE if is_late(view, stored) else Answer(int(stored.record["answer"]))


def with_answer(view: LedgerView, order: Order, challenged: StoredPayment, text: str) -> Order:
    """Raises InvalidRequestError."""
    question = Question(int(challenged.record["question"]))
    if not is_well_formed(question, text):
        raise InvalidRequestError(f"answer: must be {_form(question)}, or 9 to have it checked")
    if question is Question.RECENT_DIGITS:
        endings = payee_endings(view, order, view.time_ns())
        answer = worth(question, text, numbers=endings.secret, shown=endings.shown)
    else:
        numbers = id_endings(view, order) if question is Question.ID_DIGITS else [_receiver(view, order)]
        answer = worth(question, text, numbers=numbers)
    return replace(order, question_max=question, signing=replace(order.signing, question=question, answer=answer))


def without_second_guess(view: LedgerView, order: Order, now_ns: int) -> Order:
    """In the order's turn. After a wrong proof, digits count as no answer: if right ones ended otherwise than wrong
    ones in any way, a thief would try them all on questions that were left open."""
    signing = order.signing
    is_guess = signing.question in doubts.PROOFS and signing.answer in (Answer.RIGHT, Answer.WRONG)
    if is_guess and doubts.standing(view.store.columns[order.payer_account], now_ns) == doubts.Standing.FAILED:
        return replace(order, signing=replace(signing, answer=Answer.WAIT))
    return order


def _receiver(view: LedgerView, order: Order) -> str:
    if order.terms.reference_is_payee:
        return order.reference.decode()
    return view.parties.handle_of(order.payee_account, order.terms.payee_key)


def decided(answer: Answer, decision: FraudDecision, thresholds: Thresholds) -> FraudDecision:
    """What follows from an answer, given what would be decided now without one: it never makes a hold or a refusal
    milder, for what was learned since the question counts."""
    if decision is FraudDecision.REFUSE:
        return decision
    if answer is Answer.RIGHT:
        return FraudDecision.ALLOW_ANSWERED if decision in _MILD else decision
    refuses = answer is not Answer.WAIT and thresholds.refuses(answer)
    return FraudDecision.REFUSE_ANSWERED if refuses else FraudDecision.HOLD_ANSWERED


def fraud_report(order: Order) -> raft_pb2.Command:
    """The customer's word that it was fraud, unless somebody has labelled the payment before."""
    payment_id, question = answered_id(order.payment_id), order.signing.question
    rows = {"label": "fraud", "source": "customer_report", "comment": f"yes to the question {question.name.lower()}"}
    body = "".join(f"{name} = {json.dumps(text)}\n" for name, text in rows.items())
    return _LABEL.put(payment_id, body, request_id=derived_id(payment_id, "answered yes"), replaces_version=0)


def _form(question: Question) -> str:
    yes_or_no = question in (Question.STRANGER, Question.MONEY_BACK)
    return "1 for yes or 2 for no" if yes_or_no else f"the last {DIGITS} digits of the number"
