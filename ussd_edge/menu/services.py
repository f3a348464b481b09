"""This module implements the journeys that make no payment: their last screen, and the effect of their last input.

It also collects a voucher into the account of the number that the voucher was sent to.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from kibubu.payments.v1 import payments_pb2

from kibubu_client.amounts import typed_minor
from kibubu_client.phones import normalised
from ussd_edge.menu import (
    account_texts,
    asks,
    consents,
    fraud_reports,
    identity,
    listings,
    paying,
    payment_texts,
    save_and_borrow,
    standing_orders,
)
from ussd_edge.menu import journeys as j
from ussd_edge.menu.answers import NOT_APPLIED, Answer
from ussd_edge.menu.asks import AskCall, Asking
from ussd_edge.menu.fields import payee_of
from ussd_edge.menu.journeys import Journey, Menu
from ussd_edge.menu.marks import InputResult, Mark, WrongPin
from ussd_edge.menu.orders import Kind, Order
from ussd_edge.menu.paging import View
from ussd_edge.menu.refusals import REFUSED, WHEN_REDEEMING, refused
from ussd_edge.menu.state import MenuState, last_view
from ussd_edge.menu.texts import BUSY_READING, LANGUAGES, LOCKED, N_, NO_TOKENS
from ussd_edge.menu.words import Words
from ussd_edge.septets import to_gsm

_COLLECTED = N_("The voucher of {amount} is now in your account. {receipt}")
# the ledger treated it as a cash pay-out
_FOR_ANOTHER_NUMBER = ("payer_is_no_agent", "payee_not_found", "pin_malformed")
_WRONG_CODE = N_("Wrong withdrawal code. Ask the sender for it.")
_OVER_LIMIT = N_("This would exceed your balance limit. Collect it in cash from an agent.")


STATEMENT_LINES = 5
Service = Callable[[MenuState, str], Asking[Mark]]
_QUESTIONS: Mapping[Journey | Menu, str] = {
    j.REFUSE_A_REQUEST: N_("Decline request {number}?"),
    j.LOCK: N_("Block {number}? Only customer care can unblock it."),
    j.ASK_FOR_PAYMENT: N_("Request {amount} from {number}?"),
    j.SET_LIMIT: N_("Set your limit to {amount}? Raising a limit can take days."),
    j.REMOVE_LIMIT: N_("Remove your limit? This can take days."),
    j.FORGET_BILLER: N_("Remove {bill}?"),
}
_FOR_ANY_ACCOUNT = (j.LOCK, *fraud_reports.JOURNEYS)  # their PIN need not be the calling phone's
_HELP = N_("Sent to a wrong number or forgot your PIN? See {help_menu}. We never call for your PIN. {only_care}")
_HELP_TO_JOIN = N_("Look for a shop with the {brand} sign, and take your ID.")


def view(state: MenuState) -> Asking[View]:
    words, place = state.words, state.place
    if place.node is j.LANGUAGE:
        names = (f"{key} {to_gsm(LANGUAGES[code])}" for key, code in enumerate(words.layout.languages, 1))
        return state.view(words(N_("Choose a language")), *names)
    if place.node is j.HELP:
        if (yield asks.AskProfile()).profile.has_account:
            return state.view(words.say(_HELP))
        return state.view(words(_HELP_TO_JOIN), words.say("{care}") if words.customer_care else "")
    if place.node is j.TOKENS:
        return (yield from _tokens(state, place.given[0]))
    if place.node is j.PIN_FORGOTTEN:
        return (yield from identity.view_forgotten_pin(state))
    if place.node is j.NOT_ME:
        return (yield from identity.view_cancel_pin_reset(state))
    first, *_ = given = place.given or ("",)
    prompt = words.say(place.field.prompt, number=words.number(first))
    if state.tries_left is not None:
        return state.view(words.wrong_pin(state.tries_left), prompt, outcome="pin_wrong")
    if place.node in save_and_borrow.OVERDRAFT_JOURNEYS:
        return state.view((yield from save_and_borrow.overdraft_question(state)), prompt)
    if place.node in identity.REGISTRATION_JOURNEYS:
        return state.view(identity.registration_question(state), prompt)
    amount = words.currency.text(typed_minor(given[-1], words.currency))
    question = words.say(_QUESTIONS.get(place.node, ""), number=words.number(first), amount=amount, bill=to_gsm(first))
    which = (yield from listings.request_line(state, int(first))) if place.node is j.REFUSE_A_REQUEST else ""
    return state.view(question, which, prompt)


def _tokens(state: MenuState, receipt: str) -> Asking[View]:
    answer = yield asks.AskTokens()
    for purchase in answer.purchases:
        if purchase.receipt == receipt:
            return last_view(payment_texts.tokens(state.words, purchase), "ok")
    return last_view(state.words(NO_TOKENS if answer.status == "ok" else BUSY_READING), answer.status)


def do(state: MenuState, typed: str) -> Asking[Mark]:
    mark = yield from _SERVICES[state.place.node](state, typed)
    must_change_pin = isinstance(mark, InputResult) and mark.outcome in identity.MUST_CHANGE_PIN
    if must_change_pin and state.place.node not in _FOR_ANY_ACCOUNT:
        return (yield from identity.change_pin_here(state, typed)) or mark
    return mark


def _reading(tell: Callable[[Words, Answer], str], recent: int = 0, *, with_vouchers: bool = False) -> Service:
    def read(state: MenuState, pin: str) -> Asking[Mark]:
        answer = yield asks.AskBalance(pin, state.step, recent, with_vouchers)
        if answer.status != "ok":
            return state.failed(answer, changes=False)
        return InputResult(tell(state.words, answer), outcome="ok")

    return read


def _ending(state: MenuState, answer: Answer, sentence: str) -> Mark:
    """Return the result of an action that is safe to repeat, and so needs no recap."""
    return state.end(sentence) if answer.status == "ok" else state.failed(answer)


def _back_to_number(state: MenuState, answer: Answer) -> InputResult:
    """Ask for the number again, after a refusal that refers to the typed number and not to the caller's."""
    return InputResult(refused(state.words, answer), state.accepted[: -len(state.place.given)])


def _collect_voucher(state: MenuState, secret: str) -> Asking[Mark]:
    """Redeem the voucher. No PIN is needed, because the money can only go to this phone's own account."""
    order = Order(Kind.REDEEM_VOUCHER, "", 0, original=state.place.given[0].upper(), secret=secret)
    answer = yield asks.AskPay(order, "", state.step, state.screen, None)
    if answer.status == "ok":
        return state.done(_COLLECTED, amount=state.words.currency.text(answer.amount_minor), receipt=answer.receipt)
    if answer.status == "voucher_secret_wrong":
        return InputResult(state.words(_WRONG_CODE), state.accepted)
    if answer.status in ("voucher_not_found", *_FOR_ANOTHER_NUMBER):
        return InputResult(state.words(REFUSED["voucher_not_found"]), state.accepted[:-1])
    if answer.status == "payee_balance_limit_exceeded":
        return state.end(_OVER_LIMIT, answer.status)
    return state.failed(Answer(WHEN_REDEEMING.get(answer.status, answer.status)))


def _refuse(state: MenuState, _: str) -> Asking[Mark]:
    answer = yield asks.AskDeclineRequest(int(state.place.given[0]))
    return _ending(state, answer, N_("Request declined. Nothing was paid."))


def _block(state: MenuState, pin: str) -> Asking[Mark]:
    """Block all payments from the account of the typed number. The PIN is that account's."""
    number, currency = payee_of(state.place.given[0], state.words.currency), state.words.currency.letters
    request = payments_pb2.BlockAccountRequest(
        msisdn=number, currency=currency, pin=pin, from_msisdn=state.phone.number
    )
    answer = yield AskCall(request, state.step, f"block {number}")
    if answer.status == "payer_not_found":
        return _back_to_number(state, answer)
    if answer.status == NOT_APPLIED:
        return state.end(N_("The account is NOT blocked. The service is busy. Try again now. {care}"), NOT_APPLIED)
    if answer.status == "pin_locked":  # the account's PIN is locked, or the calling phone has no tries left
        is_locked = answer.response_as(payments_pb2.OwnAccountResponse).is_locked
        return state.failed(Answer("blocked_already" if is_locked else "cannot_be_blocked_here"))
    is_other = normalised(number, currency) != state.phone.number  # A blocked phone has no menu.
    if answer.status == "ok" and is_other and (hint := (yield from fraud_reports.after_block(state))):
        return InputResult(f"{state.words.say(LOCKED)} {hint}", outcome="ok")
    return _ending(state, answer, LOCKED)


def _ask_for_payment(state: MenuState, pin: str) -> Asking[Mark]:
    (number, amount), currency = state.place.given, state.words.currency
    request = payments_pb2.RequestPaymentRequest(
        merchant_msisdn=state.phone.number,
        payer_msisdn=payee_of(number, currency),
        amount_minor=typed_minor(amount, currency),
        currency=currency.letters,
        pin=pin,
    )
    # Only a wrong PIN changes the request's ID. After an unknown outcome, an invalid input may precede the right PIN.
    step = state.screen + sum(isinstance(one, WrongPin) for one in state.path[state.screen :])
    answer = yield AskCall(request, step, f"ask {request.payer_msisdn} {request.amount_minor}")
    if answer.status == "payer_not_found":
        return _back_to_number(state, answer)
    if answer.status == "payee_not_found":
        return state.failed(Answer("payer_is_no_merchant"))
    return state.done(N_("Payment request sent to the customer.")) if answer.status == "ok" else state.failed(answer)


def _check_id(state: MenuState, pin: str) -> Asking[Mark]:
    """Check, as an agent, the ID number of a customer who wants to withdraw."""
    (number, id_number), currency = state.place.given, state.words.currency
    request = payments_pb2.CheckIdentityRequest(
        msisdn=payee_of(number, currency), currency=currency.letters, id_number=id_number,
        agent_msisdn=state.phone.number, pin=pin,
    )  # fmt: skip
    matches = N_("The ID matches. Ask the customer to withdraw again now. Give no cash until we confirm.")
    return _ending(state, (yield AskCall(request, state.step, "check id")), matches)


def _own_limit(state: MenuState, pin: str) -> Asking[Mark]:
    """Show, set or remove this phone's own limit. A limit of 0 removes it."""
    words, given = state.words, state.place.given
    wanted_minor = None if state.place.node is j.SHOW_LIMIT else typed_minor(given[0], words.currency) if given else 0
    request = payments_pb2.ManageOwnLimitRequest(**state.wallet, pin=pin, limit_minor=wanted_minor)
    answer = yield AskCall(request, state.step, "own limit")
    if answer.status != "ok":
        return state.failed(answer, changes=wanted_minor is not None)
    own = answer.response_as(payments_pb2.ManageOwnLimitResponse).limit
    now, later = (
        words.currency.text(one) if one else words(N_("no limit")) for one in (own.limit_minor, own.next_limit_minor)
    )
    sentence = N_("Your limit: {limit}. From {until}: {amount}.") if own.next_time_ns else N_("Your limit: {limit}.")
    return state.end(sentence, limit=now, amount=later, until=words.end_of_wait(own.next_time_ns))


def _forget_biller(state: MenuState, _: str) -> Asking[Mark]:
    paybill, _, reference = state.place.given[0].partition(" ")
    answer = yield AskCall(payments_pb2.ForgetBillerRequest(**state.wallet, paybill=paybill, reference=reference))
    return _ending(state, answer, N_("The saved bill was removed."))


def _stop(state: MenuState, number: str) -> Asking[Mark]:
    answer = yield asks.AskStopNumbered(int(number))
    if answer.status == "original_not_found":
        return InputResult(state.words(state.place.field.complaint), state.accepted)
    return paying.stopped(state, answer)


_SERVICES: Mapping[Journey | Menu, Service] = {
    j.BALANCE: _reading(account_texts.balance),
    j.STATEMENT: _reading(account_texts.statement, STATEMENT_LINES),
    j.VOUCHER_SECRET: _reading(account_texts.vouchers, with_vouchers=True),
    j.COLLECT_VOUCHER: _collect_voucher,
    **dict.fromkeys(save_and_borrow.SAVINGS_JOURNEYS, save_and_borrow.manage_savings),
    j.REFUSE_A_REQUEST: _refuse,
    j.ASK_FOR_PAYMENT: _ask_for_payment,
    j.STOP_A_PAYMENT: _stop,
    j.FORGET_BILLER: _forget_biller,
    j.ALLOW_A_BUSINESS: consents.approve,
    j.END_A_CONSENT: consents.end,
    **dict.fromkeys(standing_orders.JOURNEYS, standing_orders.do),
    **dict.fromkeys(save_and_borrow.OVERDRAFT_JOURNEYS, save_and_borrow.manage_overdraft),
    j.CHECK_ID: _check_id,
    **dict.fromkeys(j.OWN_LIMIT.items, _own_limit),
    j.LOCK: _block,
    **dict.fromkeys(fraud_reports.JOURNEYS, fraud_reports.report),
    j.CHANGE_PIN: identity.change_pin,
    j.PIN_FORGOTTEN: identity.set_pin_by_id,
    j.NOT_ME: identity.cancel_pin_reset,
    j.REGISTER: identity.register,
    j.OPEN_ACCOUNT: identity.register,
}
