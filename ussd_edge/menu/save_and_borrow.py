"""This module implements the savings and overdraft journeys that make no payment."""

from __future__ import annotations

from collections.abc import Mapping

from kibubu.overdraft.v1 import overdraft_pb2
from kibubu.savings.v1 import savings_pb2

from kibubu_client.amounts import typed_minor
from ussd_edge.menu import journeys as j
from ussd_edge.menu import menus, refusals, texts
from ussd_edge.menu.answers import Answer
from ussd_edge.menu.asks import AskCall, Asking, AskOverdraftTerms, AskSavingsTerms
from ussd_edge.menu.journeys import OVERDRAFT_OPT_IN, OVERDRAFT_OPT_OUT, SHOW_OVERDRAFT, Journey, Menu
from ussd_edge.menu.marks import InputResult, Mark
from ussd_edge.menu.paging import View
from ussd_edge.menu.state import MenuState, last_view
from ussd_edge.menu.texts import N_
from ussd_edge.menu.words import Words

# Each journey's action is the end of a name in kibubu.savings.v1.SavingsAction.
SAVINGS_JOURNEYS: dict[Journey | Menu, str] = {
    j.SAVINGS_BALANCE: "READ", j.OPEN_SAVINGS: "OPEN", j.DECLINE_INTEREST: "DECLINE_INTEREST",
    j.ACCEPT_INTEREST: "ACCEPT_INTEREST",
    j.START_LOCK: "START_LOCK", j.UNLOCK_SAVINGS: "UNLOCK_EARLY", j.SAVINGS_RATES: "",
}  # fmt: skip
_SAVINGS_QUESTIONS: dict[Journey | Menu, str] = {
    j.OPEN_SAVINGS: N_("Open savings with {bank}? Moving money in and out is free."),
    j.DECLINE_INTEREST: N_("Decline all interest? Interest not paid yet is given up."),
    j.ACCEPT_INTEREST: N_("Earn interest from today?"),
    j.START_LOCK: N_("Lock for {days} days at {rate} a year, with a target of {amount}?"),
    j.UNLOCK_SAVINGS: N_("Unlock early? You wait some days, and earn only the ordinary rate."),
}
_NO_SUCH_TERM = N_("This term is not offered.")
_NOTHING_LOCKED = N_("You have no locked savings.")


def savings_view(state: MenuState) -> Asking[View]:
    words, place = state.words, state.place
    if (barred := (yield from menus.barred(state))) is not None:
        return barred
    if state.tries_left is not None:
        return state.view(words.wrong_pin(state.tries_left), words(texts.PIN), outcome="pin_wrong")
    if place.node is j.SAVINGS_BALANCE:
        return state.view(words(texts.PIN))
    answer = yield AskSavingsTerms()
    if (terms := answer.savings_terms) is None:
        return last_view(words(texts.BUSY_READING), answer.status)
    if place.node is j.SAVINGS_RATES:
        return state.view(*_rates(words, terms))
    values = _of_lock(state, terms) if place.node is j.START_LOCK else {}
    if isinstance(values, View):
        return values
    return state.view(words.say(_SAVINGS_QUESTIONS[place.node], bank=terms.bank, **values), prompt=words(texts.PIN))


def lock_days(_: MenuState) -> Asking[list[int]]:
    terms = (yield AskSavingsTerms()).savings_terms
    return [one.days for one in terms.locks] if terms else []


def _of_lock(state: MenuState, terms: savings_pb2.GetSavingsTermsResponse) -> View | dict[str, str]:
    """Return the screen for the next field, or the values of the question once all fields are given."""
    words, given, rates = state.words, state.place.given, {one.days: one.rate_bps for one in terms.locks}
    if not rates:
        return last_view(words(refusals.REFUSED["tariff_missing"]), "tariff_missing")
    if not given:
        line = N_("{days} days: {rate}")
        lines = (words.say(line, days=one.days, rate=_percent(one.rate_bps)) for one in terms.locks)
        return state.view(*lines, prompt=words(j.LOCK_DAYS.prompt))
    if int(given[0]) not in rates:
        return last_view(words(_NO_SUCH_TERM), "tariff_missing")
    if not state.place.is_last:
        return state.asking(j.LOCK_TARGET, state.notice)
    amount = words.currency.text(typed_minor(given[1], words.currency))
    return {"days": given[0], "rate": _percent(rates[int(given[0])]), "amount": amount}


def _rates(words: Words, terms: savings_pb2.GetSavingsTermsResponse) -> list[str]:
    line, plain = N_("{rate} a year on the part above {amount}"), words.currency.plain
    lines = [words.say(line, rate=_percent(one.rate_bps), amount=plain(one.from_minor)) for one in terms.bands]
    return [*lines, words.say(N_("Tax on interest: {rate}"), rate=_percent(terms.withholding_tax_bps))]


def _percent(rate_bps: int) -> str:
    return f"{rate_bps // 100}.{rate_bps % 100:02d}".rstrip("0").rstrip(".") + "%"


def manage_savings(state: MenuState, pin: str) -> Asking[Mark]:
    node, given, words = state.place.node, state.place.given, state.words
    days, target_minor = (int(given[0]), typed_minor(given[1], words.currency)) if given else (0, 0)
    action = savings_pb2.SavingsAction.Value(f"SAVINGS_ACTION_{SAVINGS_JOURNEYS[node]}")
    request = savings_pb2.ManageSavingsRequest(
        **state.wallet, pin=pin, action=action, lock_days=days, target_minor=target_minor
    )
    answer = yield AskCall(request, state.step, f"savings {SAVINGS_JOURNEYS[node]} {days} {target_minor}")
    if answer.status != "ok":
        return _refused(state, answer)
    savings = answer.response_as(savings_pb2.ManageSavingsResponse).savings
    if node is j.OPEN_SAVINGS:
        return state.end(N_("Your savings account is open. Choose Save money to start."))
    if node is j.START_LOCK:
        day = words.date(savings.release_time_ns)
        return state.end(N_("Your lock ends on {day}. Choose Add money to put money in it."), day=day)
    return InputResult("\n".join(_balances(words, savings)), outcome="ok")


def _refused(state: MenuState, answer: Answer) -> Mark:
    if answer.status == "payee_not_found":
        sentence = _NOTHING_LOCKED if state.place.node is j.UNLOCK_SAVINGS else refusals.NO_SAVINGS
        return state.end(sentence, answer.status)
    if answer.status == "request_already_paid":
        return state.end(N_("You already have locked savings."), answer.status)
    return state.failed(answer, changes=state.place.node is not j.SAVINGS_BALANCE)


def _balances(words: Words, savings: savings_pb2.Savings) -> list[str]:
    text, plain = words.currency.text, words.currency.plain
    if not savings.savings_account:
        return [words(refusals.NO_SAVINGS)]
    lines = [words.say(N_("Savings: {amount}."), amount=text(savings.balance_minor - savings.reserved_minor))]
    if savings.release_time_ns:
        locked_minor = savings.locked_minor - savings.locked_reserved_minor
        values = {"amount": plain(locked_minor), "target": plain(savings.target_minor)}
        day = words.date(savings.release_time_ns)
        lines.append(words.say(N_("Locked: {amount} of {target}, until {day}."), day=day, **values))
    if reserved_minor := savings.reserved_minor + savings.locked_reserved_minor:
        lines.append(words.say(N_("Another {amount} is on hold."), amount=plain(reserved_minor)))
    return [*lines, words(N_("You have declined interest."))] if savings.declines_interest else lines


# A draw has no journey of its own: the confirmation of a payment shows it (payment_texts.py).
OVERDRAFT_JOURNEYS = (SHOW_OVERDRAFT, OVERDRAFT_OPT_IN, OVERDRAFT_OPT_OUT)
_OVERDRAFT_TERMS = N_(
    "{name} gets your name and number. Loans: {days} days, fees up to {cap}. Money you receive repays them."
)
_OVERDRAFT_QUESTIONS: Mapping[Journey | Menu, str] = {
    OVERDRAFT_OPT_IN: N_("A lender gets your name and number, and lends for a fee. Money you receive repays it."),
    OVERDRAFT_OPT_OUT: N_("Stop borrowing? You must still repay any debt."),
}
_OVERDRAFT_ACTIONS: Mapping[Journey | Menu, overdraft_pb2.Action.ValueType] = {
    SHOW_OVERDRAFT: overdraft_pb2.ACTION_UNSPECIFIED,
    OVERDRAFT_OPT_IN: overdraft_pb2.ACTION_OPT_IN,
    OVERDRAFT_OPT_OUT: overdraft_pb2.ACTION_OPT_OUT,
}
_OWED, _OVERDUE = N_("You owe {amount}, due {day}."), N_("You owe {amount}. It is overdue.")


def overdraft_question(state: MenuState) -> Asking[str]:
    """Return the text above the PIN prompt. Opting in names the lender and its terms, if the ledger gives them."""
    terms = (yield AskOverdraftTerms()).overdraft_terms if state.place.node is OVERDRAFT_OPT_IN else None
    if terms is None:
        return state.words.say(_OVERDRAFT_QUESTIONS.get(state.place.node, ""))
    name, cap = state.words.name(terms.lender_name), f"{terms.cost_max_bps / 100:g}%"
    return state.words.say(_OVERDRAFT_TERMS, name=name, days=terms.due_days, cap=cap)


def manage_overdraft(state: MenuState, pin: str) -> Asking[Mark]:
    request = overdraft_pb2.ManageOverdraftRequest(**state.wallet, pin=pin, action=_OVERDRAFT_ACTIONS[state.place.node])
    answer = yield AskCall(request, state.step, f"overdraft {request.action}")
    if answer.status == "tariff_missing":
        return state.end(N_("There is no overdraft for this account."), answer.status)
    if answer.status != "ok":
        return state.failed(answer, changes=state.place.node is not SHOW_OVERDRAFT)
    overdraft = answer.response_as(overdraft_pb2.ManageOverdraftResponse).overdraft
    return InputResult(_described_overdraft(state.words, overdraft), outcome="ok")


def _described_overdraft(words: Words, own: overdraft_pb2.Overdraft) -> str:
    plain = words.currency.plain
    if own.has_opted_in:
        limits = N_("Overdraft is on. Limit {limit}. You can borrow {amount}.")
        state = words.say(limits, limit=plain(own.limit_minor), amount=plain(own.available_minor))
    else:
        state = words(N_("Overdraft is off."))
    if not own.owed_minor:
        return state
    day = words.day(own.due_time_ns - 1)  # the debt is overdue from that midnight
    debt = words.say(_OVERDUE if own.is_overdue else _OWED, amount=plain(own.owed_minor), day=day)
    return f"{debt} {state}"
