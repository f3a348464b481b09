"""The questions of the fraud check as a phone shows them, by the numbers of kibubu.payments.v1.Question, and which
inputs are answers. What an answer is worth, the ledger alone knows."""

from __future__ import annotations

import re

from ussd_edge.menu import texts
from ussd_edge.menu.texts import N_
from ussd_edge.menu.words import Words

CHECK_IT = "9"
_STRANGER = N_('Did a stranger, or somebody from "customer care", tell you to pay this?')
_MONEY_BACK = N_("Did somebody say that money came to you by mistake, and ask for it back?")
_RECEIVER = N_("Please check: which are the last 3 digits of the number that you pay?")
_RECENT = N_("Only you know this: the last 3 digits of a number that you paid before?")
_YES_OR_NO = (N_("1 Yes"), N_("2 No"))
_ELSE = (N_("9 Check it for me"), N_("0 Do not pay"))
_QUESTIONS = {1: (_STRANGER, True), 2: (_MONEY_BACK, True), 3: (_RECEIVER, False), 4: (_RECENT, False)}
_DIGITS = re.compile(r"[0-9]{3}", re.ASCII)


def accepts(question: int, text: str) -> bool:
    if text == CHECK_IT:
        return True
    return text in ("1", "2") if _is_yes_or_no(question) else _DIGITS.fullmatch(text) is not None


def complaint(question: int) -> str:
    return texts.NOT_A_CHOICE if _is_yes_or_no(question) else N_("Type 3 digits.")


def shown(question: int, words: Words) -> str:
    """A question that this edge does not know yet can still be left to an analyst."""
    prompt, is_yes_or_no = _QUESTIONS.get(question, ("", False))
    lines = [prompt, *(_YES_OR_NO if is_yes_or_no else ()), *_ELSE]
    return "\n".join(words(line) for line in lines if line)


def _is_yes_or_no(question: int) -> bool:
    return _QUESTIONS.get(question, ("", False))[1]
