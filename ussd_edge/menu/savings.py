"""This module implements the savings journeys that make no payment."""

from __future__ import annotations

from kibubu_client.amounts import typed_minor
from ussd_edge.menu import menus, refusals, texts
from ussd_edge.menu import savings_menu as m
from ussd_edge.menu.answers import Answer, Savings, SavingsTerms
from ussd_edge.menu.asks import Asking, AskManageSavings, AskSavingsTerms
from ussd_edge.menu.marks import InputResult, Mark
from ussd_edge.menu.paging import View
from ussd_edge.menu.state import MenuState, last_view
from ussd_edge.menu.texts import N_
from ussd_edge.menu.tree import Journey, Menu
from ussd_edge.menu.words import Words

# Each journey's action is the end of a name in kibubu.savings.v1.SavingsAction.
JOURNEYS: dict[Journey | Menu, str] = {
    m.BALANCE: "READ", m.OPEN: "OPEN", m.DECLINE: "DECLINE_INTEREST", m.ACCEPT: "ACCEPT_INTEREST",
    m.START_LOCK: "START_LOCK", m.UNLOCK: "UNLOCK_EARLY", m.RATES: "",
}  # fmt: skip
_QUESTIONS: dict[Journey | Menu, str] = {
    m.OPEN: N_("Open savings with {bank}? Moving money in and out is free."),
    m.DECLINE: N_("Decline all interest? Interest not paid yet is given up."),
    m.ACCEPT: N_("Earn interest from today?"),
    m.START_LOCK: N_("Lock for {days} days at {rate} a year, with a target of {amount}?"),
    m.UNLOCK: N_("Unlock early? You wait some days, and earn only the ordinary rate."),
}
_NO_SUCH_TERM = N_("This term is not offered.")
_NOTHING_LOCKED = N_("You have no locked savings.")


def view(at: MenuState) -> Asking[View]:
    words, place = at.words, at.place
    if (barred := (yield from menus.barred(at))) is not None:
        return barred
    if at.tries_left is not None:
        return at.view(words.wrong_pin(at.tries_left), words(texts.PIN), outcome="pin_wrong")
    if place.node is m.BALANCE:
        return at.view(words(texts.PIN))
    answer = yield AskSavingsTerms()
    if (terms := answer.savings_terms) is None:
        return last_view(words(texts.BUSY_READING), answer.status)
    if place.node is m.RATES:
        return at.view(*_rates(words, terms))
    values = _of_lock(at, terms) if place.node is m.START_LOCK else {}
    if isinstance(values, View):
        return values
    return at.view(words.say(_QUESTIONS[place.node], bank=terms.bank, **values), prompt=words(texts.PIN))


def lock_days(_: MenuState) -> Asking[list[int]]:
    terms = (yield AskSavingsTerms()).savings_terms
    return [days for days, _ in terms.locks] if terms else []


def _of_lock(at: MenuState, terms: SavingsTerms) -> View | dict[str, str]:
    """Return the screen for the next field, or the values of the question once all fields are given."""
    words, given, rates = at.words, at.place.given, dict(terms.locks)
    if not rates:
        return last_view(words(refusals.REFUSED["tariff_missing"]), "tariff_missing")
    if not given:
        lines = (words.say(N_("{days} days: {rate}"), days=days, rate=_percent(rate)) for days, rate in terms.locks)
        return at.view(*lines, prompt=words(m.DAYS.prompt))
    if int(given[0]) not in rates:
        return last_view(words(_NO_SUCH_TERM), "tariff_missing")
    if not at.place.is_last:
        return at.asking(m.TARGET, at.notice)
    amount = words.currency.text(typed_minor(given[1], words.currency))
    return {"days": given[0], "rate": _percent(rates[int(given[0])]), "amount": amount}


def _rates(words: Words, terms: SavingsTerms) -> list[str]:
    line, plain = N_("{rate} a year on the part above {amount}"), words.currency.plain
    lines = [words.say(line, rate=_percent(rate_bps), amount=plain(minor)) for minor, rate_bps in terms.bands]
    return [*lines, words.say(N_("Tax on interest: {rate}"), rate=_percent(terms.tax_bps))]


def _percent(rate_bps: int) -> str:
    return f"{rate_bps // 100}.{rate_bps % 100:02d}".rstrip("0").rstrip(".") + "%"


def manage(at: MenuState, pin: str) -> Asking[Mark]:
    node, given, words = at.place.node, at.place.given, at.words
    days, target_minor = (int(given[0]), typed_minor(given[1], words.currency)) if given else (0, 0)
    answer = yield AskManageSavings(JOURNEYS[node], pin, at.step, days, target_minor)
    if answer.savings is None:
        return _refused(at, answer)
    if node is m.OPEN:
        return at.end(N_("Your savings account is open. Choose Save money to start."))
    if node is m.START_LOCK:
        day = words.date(answer.savings.release_time_ns)
        return at.end(N_("Your lock ends on {day}. Choose Add money to put money in it."), day=day)
    return InputResult("\n".join(_balances(words, answer.savings)), outcome="ok")


def _refused(at: MenuState, answer: Answer) -> Mark:
    sentence = {
        "payee_not_found": _NOTHING_LOCKED if at.place.node is m.UNLOCK else refusals.NO_SAVINGS,
        "request_already_paid": N_("You already have locked savings."),
    }.get(answer.status)
    return at.end(sentence, answer.status) if sentence else at.failed(answer, changes=at.place.node is not m.BALANCE)


def _balances(words: Words, savings: Savings) -> list[str]:
    text, plain = words.currency.text, words.currency.plain
    if not savings.is_open:
        return [words(refusals.NO_SAVINGS)]
    lines = [words.say(N_("Savings: {amount}."), amount=text(savings.balance_minor))]
    if savings.release_time_ns:
        values = {"amount": plain(savings.locked_minor), "target": plain(savings.target_minor)}
        day = words.date(savings.release_time_ns)
        lines.append(words.say(N_("Locked: {amount} of {target}, until {day}."), day=day, **values))
    if savings.reserved_minor:
        lines.append(words.say(N_("Another {amount} is on hold."), amount=plain(savings.reserved_minor)))
    return [*lines, words(N_("You have declined interest."))] if savings.declines_interest else lines
