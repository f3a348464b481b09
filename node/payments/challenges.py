"""Chooses the step-up challenge for a payment, and evaluates the payer's answer. All functions here are pure.

A proof of ownership is used whenever one is available, and its screen also lets a payer report being talked into
paying. Without a proof, the payer is asked about a stranger's instructions, or about money that arrived "by mistake".
If the fraud reasons suggest neither, the payer retypes the end of the payee's number, which reveals a mistyped number.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence

from node.ledger.features import FEATURE_NAMES
from node.ledger.fraud_stops import PROOFS
from node.ledger.statuses import Answer, Question

ANSWER_S = 180  # the time allowed for an answer, which is as long as a gateway keeps a session open
DIGITS = 3
CHECK_IT = "9"  # the payer's request to hold the payment for an analyst
_YES, _NO = "1", "2"
_OF_REASONS: dict[Question, tuple[str, ...]] = {
    Question.MONEY_BACK: (
        "amount_to_last_in", "s_since_in", "pass_through_1d", "in_count_1h", "in_sum_1h_minor", "in_count_1d",
        "in_sum_1d_minor", "new_payers_1d", "from_new_share_1d", "last_in_to_usual_in",
    ),
    Question.STRANGER: (
        "payee_is_new", "payee_knows_payer", "amount_minor", "amount_to_mean", "amount_to_largest", "payee_age_h",
        "payee_in_count_1d", "payee_in_sum_1d_minor", "payee_new_payers_1d", "payee_pass_through_1d",
        "payee_s_since_in", "payee_new_payer_share_1d", "payee_in_count_7d", "payee_drained_share_1d",
        "payee_s_since_out", "amount_to_payee_mean_7d", "amount_to_payee_last_in", "relation_age_h", "relation_count",
        "amount_to_relation_largest", "back_relation_age_h", "to_new_share_7d", "to_new_to_usual", "amount_to_usual",
        "amount_to_payee_usual_in", "amount_to_payee_usual_out", "payee_out_total", "payee_old_relations",
    ),
}  # fmt: skip
_BY_REASON = {
    FEATURE_NAMES.index(name) + 1: question for question, names in _OF_REASONS.items() for name in names
}  # keyed by feature number + 1, as in payment records
_ABOUT_DIGITS = PROOFS | {Question.RECEIVER_DIGITS}
_THREE = re.compile(rf"[0-9]{{{DIGITS}}}", re.ASCII)


def question_for(reasons: Sequence[int], *, receiver: str) -> Question:
    """Choose a challenge from the strongest fraud reason that suggests one, when no proof is available.

    `receiver` is the payee's number, or "" if the payee has none that the payer would know.
    """
    for reason in reasons:
        if reason in _BY_REASON:
            return _BY_REASON[reason]
    return Question.RECEIVER_DIGITS if len(receiver) >= DIGITS else Question.STRANGER


def is_well_formed(question: Question, answer: str) -> bool:
    if answer == CHECK_IT or (answer == _YES and question in PROOFS):
        return True
    return _THREE.fullmatch(answer) is not None if question in _ABOUT_DIGITS else answer in (_YES, _NO)


def evaluate_answer(
    question: Question, answer: str, *, numbers: Collection[str], shown: Collection[str] = ()
) -> Answer:
    """Evaluate a well-formed answer to a challenge.

    The last digits of any of `numbers` are correct. `shown` lists digits that an honest payer might enter but that
    prove nothing; they send the payment to review.
    """
    if answer == CHECK_IT or answer in shown:
        return Answer.WAIT
    if question in _ABOUT_DIGITS and answer != _YES:
        return Answer.RIGHT if any(number.endswith(answer) for number in numbers) else Answer.WRONG
    return Answer.RIGHT if answer == _NO else Answer.YES
