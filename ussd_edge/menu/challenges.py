"""This module shows the fraud check's step-up challenges and validates the form of their answers.

Challenges are identified by kibubu.payments.v1.Question numbers. Only the ledger judges an answer.
"""

from __future__ import annotations

import re

from ussd_edge.menu import texts
from ussd_edge.menu.paging import View
from ussd_edge.menu.texts import N_
from ussd_edge.menu.words import Words

CHECK_IT = "9"
_STRANGER = N_('Did a stranger, or somebody from "customer care", tell you to pay this?')
_MONEY_BACK = N_("Did somebody say that money came to you by mistake, and ask for it back?")
_RECEIVER = N_("To confirm, enter the last 3 digits of the number you are paying.")
_OLD_PAYEE = N_("Enter the last 3 digits of a number you paid long ago, not recently.")
_ID = N_("For your safety, enter the last 3 digits of your ID number.")
_YES_OR_NO = (N_("1 Yes"), N_("2 No"))
_TALKED_INTO = (N_("1 A stranger or 'customer care' told me to pay"),)
_ELSE = (N_("9 Ask {brand} to check"), N_("0 Do not pay"))
_QUESTIONS: dict[int, tuple[str, tuple[str, ...]]] = {
    1: (_STRANGER, _YES_OR_NO),
    2: (_MONEY_BACK, _YES_OR_NO),
    3: (_RECEIVER, ()),
    4: (_OLD_PAYEE, _TALKED_INTO),
    5: (_ID, _TALKED_INTO),
}
_WARNINGS = {  # by kibubu.payments.v1.FraudWarning number
    1: N_("This may be a scam. We never ask you to send money."),
    2: N_("Warning: this recipient was reported for fraud."),
}
_DIGITS = re.compile(r"[0-9]{3}", re.ASCII)


def accepts(question: int, text: str) -> bool:
    if text == CHECK_IT or (text == "1" and _choices(question)):
        return True
    return text in ("1", "2") if _is_yes_or_no(question) else _DIGITS.fullmatch(text) is not None


def complaint(question: int) -> str:
    return texts.NOT_A_CHOICE if _is_yes_or_no(question) else N_("Enter 3 digits.")


def shown(question: int, words: Words) -> str:
    """Return a challenge's screen.

    For a challenge that this edge does not know, it still offers a review by an analyst.
    """
    prompt, choices = _QUESTIONS.get(question, ("", ()))
    lines = [prompt, *choices, *_ELSE]
    return "\n".join(words(line) for line in lines if line)


def view(question: int, warning: int, notice: str, words: Words) -> View:
    """Return a challenge below its warning, if it has one. Every page of a warning has the key for not paying."""
    text = shown(question, words)
    if warning not in _WARNINGS:
        return View((notice, text), outcome="question")
    text, _, way_out = text.rpartition("\n")
    return View((notice, words(_WARNINGS[warning]), text), (way_out,), outcome="question")


def _is_yes_or_no(question: int) -> bool:
    return _choices(question) == _YES_OR_NO


def _choices(question: int) -> tuple[str, ...]:
    return _QUESTIONS.get(question, ("", ()))[1]
