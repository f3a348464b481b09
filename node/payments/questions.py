"""What the payer of a challenged payment is asked, and what an answer is worth. Pure: reasons and numbers come in.

A proof (node/service/payments/proofs.py) is asked wherever there is one; its screen also lets whoever was talked into
paying say so. Without one, the payer is asked about the talker, or about money that came "by mistake". Where no reason
points to either, the number that is paid is typed once more: a wrong one shows.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence

from node.ledger.doubts import PROOFS
from node.ledger.features import FEATURE_NAMES
from node.ledger.statuses import Answer, Question

ANSWER_S = 180  # as long as a gateway keeps a session open
DIGITS = 3
CHECK_IT = "9"  # instead of an answer: the payment waits for an analyst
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
}  # by feature number + 1, as records have it
_ABOUT_DIGITS = PROOFS | {Question.RECEIVER_DIGITS}
_THREE = re.compile(rf"[0-9]{{{DIGITS}}}", re.ASCII)


def question_for(reasons: Sequence[int], *, receiver: str) -> Question:
    """Where there is no proof: by the strongest reason that points to a question. receiver: the number that is paid,
    "" = none that a person would know."""
    for reason in reasons:
        if reason in _BY_REASON:
            return _BY_REASON[reason]
    return Question.RECEIVER_DIGITS if len(receiver) >= DIGITS else Question.STRANGER


def is_well_formed(question: Question, answer: str) -> bool:
    if answer == CHECK_IT or (answer == _YES and question in PROOFS):
        return True
    return _THREE.fullmatch(answer) is not None if question in _ABOUT_DIGITS else answer in (_YES, _NO)


def worth(question: Question, answer: str, *, numbers: Collection[str], shown: Collection[str] = ()) -> Answer:
    """Of an answer that is well-formed. numbers: whose last digits are right; shown: digits that an honest payer may
    well think of, but that prove nothing."""
    if answer == CHECK_IT or answer in shown:
        return Answer.WAIT
    if question in _ABOUT_DIGITS and answer != _YES:
        return Answer.RIGHT if any(number.endswith(answer) for number in numbers) else Answer.WRONG
    return Answer.RIGHT if answer == _NO else Answer.YES
