"""This module implements the journeys that show an overdraft, and opt in to it and out of it.

A draw has no journey of its own: the confirmation of a payment shows it (payment_texts.py).
"""

from __future__ import annotations

from collections.abc import Mapping

from ussd_edge.menu.answers import Overdraft
from ussd_edge.menu.asks import Asking, AskOverdraft, AskOverdraftTerms
from ussd_edge.menu.marks import InputResult, Mark
from ussd_edge.menu.overdraft_items import OPT_IN, OPT_OUT, SHOW
from ussd_edge.menu.state import MenuState
from ussd_edge.menu.texts import N_
from ussd_edge.menu.tree import Journey, Menu
from ussd_edge.menu.words import Words

JOURNEYS = (SHOW, OPT_IN, OPT_OUT)
_TERMS = N_("{name} gets your name and number. Loans: {days} days, fees up to {cap}. Money you receive repays them.")
_QUESTIONS: Mapping[Journey | Menu, str] = {
    OPT_IN: N_("A lender gets your name and number, and lends for a fee. Money you receive repays it."),
    OPT_OUT: N_("Stop borrowing? You must still repay any debt."),
}
_CHOICES: Mapping[Journey | Menu, bool] = {OPT_IN: True, OPT_OUT: False}
_OWED, _OVERDUE = N_("You owe {amount}, due {day}."), N_("You owe {amount}. It is overdue.")


def question(at: MenuState) -> Asking[str]:
    """Return the text above the PIN prompt. Opting in names the lender and its terms, if the ledger gives them."""
    terms = (yield AskOverdraftTerms()).overdraft_terms if at.place.node is OPT_IN else None
    if terms is None:
        return at.words.say(_QUESTIONS.get(at.place.node, ""))
    name, cap = at.words.name(terms.lender_name), f"{terms.cost_max_bps / 100:g}%"
    return at.words.say(_TERMS, name=name, days=terms.due_days, cap=cap)


def manage(at: MenuState, pin: str) -> Asking[Mark]:
    opts_in = _CHOICES.get(at.place.node)
    answer = yield AskOverdraft(pin, at.step, opts_in)
    if answer.status == "tariff_missing":
        return at.end(N_("There is no overdraft for this account."), answer.status)
    if answer.overdraft is None:
        return at.failed(answer, changes=opts_in is not None)
    return InputResult(_described(at.words, answer.overdraft), outcome="ok")


def _described(words: Words, own: Overdraft) -> str:
    plain = words.currency.plain
    if own.has_opted_in:
        limits = N_("Overdraft is on. Limit {limit}. You can borrow {amount}.")
        state = words.say(limits, limit=plain(own.limit_minor), amount=plain(own.available_minor))
    else:
        state = words(N_("Overdraft is off."))
    if not own.owed_minor:
        return state
    debt = words.say(_OVERDUE if own.is_overdue else _OWED, amount=plain(own.owed_minor), day=words.day(own.due_ns - 1))
    return f"{debt} {state}"
