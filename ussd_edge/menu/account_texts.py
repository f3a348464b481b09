"""This module writes the balance, mini statement and voucher screens. The balance shown is the available balance."""

from __future__ import annotations

from kibubu.payments.v1.payments_pb2 import RecentPayment, WaitingVoucher

from ussd_edge.menu import texts
from ussd_edge.menu.answers import Answer
from ussd_edge.menu.orders import OF_SAVINGS, Kind
from ussd_edge.menu.texts import N_
from ussd_edge.menu.words import Words

RECENT_NAME_SEPTETS_MAX = 10


def balance(words: Words, answer: Answer) -> str:
    text = words.say(N_("Your balance is {balance}."), balance=words.currency.text(answer.available_minor))
    text = with_waiting(words, text, answer)
    reserved_minor = answer.balance_minor - answer.available_minor - answer.waiting_minor
    if reserved_minor <= 0:
        return text
    return " ".join((text, words.say(N_("Another {amount} is on hold."), amount=words.currency.text(reserved_minor))))


def with_waiting(words: Words, text: str, answer: Answer) -> str:
    """Add to a text about the balance when the money that waits becomes available."""
    if not answer.waiting_minor:
        return text
    amount, until = words.currency.text(answer.waiting_minor), words.end_of_wait(answer.wait_until_ns)
    return " ".join((text, words.say(N_("Another {amount} is available by {until}."), amount=amount, until=until)))


def statement(words: Words, answer: Answer) -> str:
    lines = [_line(words, one) for one in answer.recent] or [words(N_("No payments yet."))]
    if earned_minor := sum(one.commission_minor for one in answer.recent):
        lines.append(words.say(N_("You earned {amount}."), amount=words.currency.plain(earned_minor)))
    return "\n".join([words.say(texts.BALANCE_AFTER, balance=words.currency.plain(answer.available_minor)), *lines])


def vouchers(words: Words, answer: Answer) -> str:
    if not answer.vouchers:
        return words(N_("You have no uncollected vouchers."))
    return "\n".join(
        [words(N_("Share each code only with its recipient.")), *(_voucher_line(words, one) for one in answer.vouchers)]
    )


def _voucher_line(words: Words, one: WaitingVoucher) -> str:
    line = N_("{amount} for {name}: locked") if one.is_locked else N_("{amount} for {name}: code {secret}")
    amount = words.currency.plain(one.amount_minor)
    return words.say(line, amount=amount, name=words.number(one.payee_msisdn), secret=one.secret)


def _line(words: Words, recent: RecentPayment) -> str:
    name = words.name(recent.other_name, recent.other_number, RECENT_NAME_SEPTETS_MAX) or words.brand
    if int(recent.kind) == Kind.BUY_AIRTIME:
        name = words(N_("Airtime"))
    elif int(recent.kind) in OF_SAVINGS:
        name = words(N_("Savings"))
    elif recent.is_court_order:
        name = words(N_("Court order"))
    if recent.is_from_savings:
        name = words.say(N_("{name}, from savings"), name=name)
    amount = ("+" if recent.amount_minor > 0 else "") + words.currency.plain(recent.amount_minor)
    on_hold = (words(N_("(on hold)")),) if recent.waits else ()
    return " ".join((words.day(recent.timestamp_ns), amount, name, *on_hold))
