"""This module writes the texts about a payment: its confirmation, its result, and its recap at the next dial.

For a payment through a partner, they include the recipient and any prepaid tokens.
"""

from __future__ import annotations

import re

from kibubu.payments.v1.payments_pb2 import PAYMENT_KIND_UNSPECIFIED, PayRequest
from kibubu.rails.v1.rails_pb2 import Token

from kibubu_client.currencies import currency_of
from kibubu_client.taxes import Taxes, taxes_text
from ussd_edge.limits import REQUEST_REFERENCE_SEPTETS_MAX
from ussd_edge.menu import texts
from ussd_edge.menu.answers import SESSION_LOST, WAS_STOPPED, Answer
from ussd_edge.menu.orders import OUTGOING, Kind, Order
from ussd_edge.menu.refusals import SAY_IF_MONEY_MOVED, not_paid, refused
from ussd_edge.menu.texts import N_
from ussd_edge.menu.words import NAME_SEPTETS_MAX, Words
from ussd_edge.septets import abridged, shortened, to_gsm

_NOT_OF_A_NAME = re.compile(r"[^\w'&-]|_")
_TO_MERCHANTS = (PAYMENT_KIND_UNSPECIFIED, Kind.PAY_TILL, Kind.PAY_BILL)
NAME_ABROAD_SEPTETS_MAX, RATE_SEPTETS_MAX = 14, 8
NOT_PAID_TO = N_("{amount} for {name} was not paid.")
NOT_PAID_YET = N_("Not paid yet: {amount} to {name}.")
_FEE, _NO_FEE, _TOTAL = N_("Fee {fee}."), N_("No fee."), N_("Total {amount}.")
_TO_AN_ACCOUNT = (Kind.SEND_TO_WALLET, Kind.SEND_TO_BANK, Kind.SETTLE_TO_BANK)
_DONE = {
    Kind.SEND_MONEY: N_("Sent {amount} to {name}."),
    Kind.PAY_TILL: N_("Paid {amount} to {name}."),
    Kind.PAY_BILL: N_("Paid {amount} to {name} for {reference}."),
    Kind.BUY_AIRTIME: N_("You bought {amount} airtime for {name}."),
    Kind.CASH_OUT: N_("Collect {amount} in cash from {name}."),
    Kind.CASH_IN: N_("Deposited {amount} for {name}."),
    Kind.AGENT_FLOAT: N_("Float {amount} sent to {name}."),
    Kind.MERCHANT_PAYOUT: N_("Paid {amount} to {name}."),
    Kind.SEND_TO_UNREGISTERED: N_("Voucher {amount} for {name}. Withdrawal code {secret}. Tell only the recipient."),
    Kind.REDEEM_VOUCHER: N_("Hand out {amount} in cash."),
    Kind.PAY_REQUEST: N_("Paid {amount} to {name}."),
    Kind.REVERSAL: N_("{amount} was returned to {name}."),
    Kind.REFUND: N_("{amount} was returned to {name}."),
    Kind.REMITTANCE: N_("Sent {amount} to {name}, who gets {gets}."),
    Kind.SAVE: N_("{amount} moved to savings."),
    Kind.WITHDRAW_SAVINGS: N_("{amount} moved to your wallet."),
    Kind.LOCK_SAVINGS: N_("{amount} moved to locked savings."),
    Kind.PAY_UTILITY: N_("Paid {amount} to {institution} for {name}."),
    **dict.fromkeys(_TO_AN_ACCOUNT, N_("Sent {amount} to {name}.")),
}
# A recap must not repeat "collect" or "hand out", or the cash could change hands twice.
_DONE_BEFORE = _DONE | {
    Kind.CASH_OUT: N_("You withdrew {amount} from {name}."),
    Kind.REDEEM_VOUCHER: N_("Voucher {original} of {amount} was accepted."),
}
_NOT_FOR_RECAP = frozenset(_DONE.values()) - frozenset(_DONE_BEFORE.values())
_LAST_PAYMENT = N_("Last payment ({time}):")
_CONFIRM = {
    Kind.SEND_MONEY: N_("Send {amount} to {name}?"),
    Kind.PAY_TILL: N_("Pay {amount} to {name}?"),
    Kind.PAY_BILL: N_("Pay {amount} to {name} for {reference}?"),
    Kind.BUY_AIRTIME: N_("Buy airtime of {amount} for {name}?"),
    Kind.CASH_OUT: N_("Withdraw {amount} from {name}?"),
    Kind.CASH_IN: N_("Did you receive {amount} in cash from {name}?"),
    Kind.AGENT_FLOAT: N_("Send float of {amount} to {name}?"),
    Kind.MERCHANT_PAYOUT: N_("Pay {amount} to {name}?"),
    Kind.SEND_TO_UNREGISTERED: N_("Send a voucher of {amount} to {name}?"),
    Kind.REDEEM_VOUCHER: N_("Pay out voucher {original} of {amount}?"),
    Kind.PAY_REQUEST: N_("Pay {amount} to {name}?"),
    Kind.REVERSAL: N_("Return {amount} to {name}?"),
    Kind.REFUND: N_("Refund {amount} of {original} to {name}?"),
    Kind.REMITTANCE: N_("Send {amount} to {name}? They get {gets} (rate {rate} until {until})."),
    Kind.SAVE: N_("Move {amount} to savings?"),
    Kind.WITHDRAW_SAVINGS: N_("Move {amount} from savings to your wallet?"),
    Kind.LOCK_SAVINGS: N_("Lock {amount} until your lock ends?"),
    Kind.PAY_UTILITY: N_("Pay {amount} to {institution} for {name}?"),
    **dict.fromkeys(_TO_AN_ACCOUNT, N_("Send {amount} to {name} at {institution}?")),
}
# A request to send abroad has no exchange rate to show.
_REQUEST_SHOWN_AS: dict[int, Kind] = {
    Kind.CASH_OUT: Kind.CASH_OUT,
    Kind.SEND_MONEY: Kind.SEND_MONEY,
    Kind.REMITTANCE: Kind.SEND_MONEY,
}
_LOAN = N_("Borrow {amount} from {name}, due {day}. Cost {fee}.")
_LOAN_WITH_DAILY_FEE = N_("Borrow {amount} from {name}, due {day}. Cost {fee} + {daily}/day, max {cap}.")
_REQUESTED_BY = N_("Request from {name}.")
_ASK_BACK = N_("{amount} can be recovered from {name}. Request a reversal?")
_ASKED_BACK = N_("Reversal requested. {amount} is on hold in {name}'s account. You will get an SMS by {day}.")
_SEND_AGAIN = N_("You sent {amount} to {name} at {time}. Send again?")
_SAME_AGAIN = N_("You made this payment at {time}. Pay again?")
_VOUCHER_MADE = N_("Voucher of {amount} sent to {name}. Its withdrawal code is under {voucher_menu}.")
_TAKE_BACK = N_("Cancel the voucher of {amount} for {name}?")
_TAKEN_BACK = N_("You cancelled the voucher of {amount} for {name}.")
# The refusals of these statuses already say whether money moved.
_OWN_RECAP = (SAY_IF_MONEY_MOVED - {SESSION_LOST}) | {WAS_STOPPED}


def shown_reference(request: PayRequest) -> str:
    """Return the account or order number of a request. A withdrawal or a transfer to a person has no reference."""
    reference = request.whole_reference or request.reference if request.kind in _TO_MERCHANTS else ""
    return abridged(reference.strip(), REQUEST_REFERENCE_SEPTETS_MAX)


def partner_name(name: str) -> str:
    """Return a name that a partner supplied, with only its words and numbers.

    Without line breaks and punctuation it cannot imitate a menu key, a link, a dial code or a sentence of ours. The
    result is empty if phones cannot show the name.
    """
    gsm = to_gsm(" ".join(name.split()))
    if gsm.count("?") > name.count("?"):
        return ""
    return shortened(" ".join(_NOT_OF_A_NAME.sub(" ", gsm).split()), NAME_SEPTETS_MAX)


def recipient_text(words: Words, order: Order, answer: Answer, *, with_number: bool = False) -> str:
    """Return the recipient's name, or the number if there is no name. An account number is never shown as a phone's."""
    name, number = partner_name(answer.payee_name), answer.payee_number or order.payee
    if name == number:
        name = ""
    number = words.number(number) if order.kind is Kind.SEND_TO_WALLET else to_gsm(number)
    return f"{name} {number}".strip() if with_number else name or number


def arrival_text(words: Words, order: Order, quote: Answer) -> str:
    """Return how much arrives, and the exchange rate for another currency, or "" if the whole amount arrives."""
    home, currency = words.currency, currency_of(quote.currency or words.currency.letters)
    if not quote.gets_minor or (currency == home and quote.gets_minor == order.amount_minor):
        return ""
    sentence = N_("They get {gets} (rate {rate}).") if quote.rate else N_("They get {gets}.")
    return words.say(sentence, gets=currency.text(quote.gets_minor), rate=quote.rate)


def tokens(words: Words, purchase: Token) -> str:
    """Return a purchase's tokens, each on a line of its own so that no page break divides one."""
    heading = f"{to_gsm(purchase.institution_name)} {to_gsm(purchase.account)}"
    lines = [heading, *([words(N_("Enter them in this order:"))] if len(purchase.tokens) > 1 else [])]
    return "\n".join([*lines, *map(to_gsm, purchase.tokens), to_gsm(purchase.units)]).strip()


def confirm(words: Words, order: Order, quote: Answer, *, is_agreed: bool = False) -> str:
    """Return the confirmation question.

    It shows the number beside the name, as the only guard against a wrong number.
    """
    is_outgoing = order.kind in OUTGOING
    if is_outgoing:
        name = recipient_text(words, order, quote, with_number=True)
    else:
        name = quote.asked_name or quote.payee_name
        name = words.name_and_number(name, quote.payee_number or order.payee, _name_septets_max(order))
    if not quote.amount_minor and order.kind is Kind.REDEEM_VOUCHER:
        return words.say(N_("Pay out voucher {original}? First ask for its amount."), original=order.original)
    if quote.asked_name:
        return about(words, _ASK_BACK, order, quote, name=name)
    fee = words.say(_FEE, fee=words.currency.text(quote.fee_minor)) if quote.fee_minor else words(_NO_FEE)
    if quote.taxes:
        total = words.currency.plain((order.amount_minor or quote.amount_minor) + quote.fee_minor)
        fee = f"{fee} {included(words, quote.taxes)} {words.say(_TOTAL, amount=total)}"
    if quote.borrow_minor:
        fee = f"{fee} {_borrowing(words, quote)}"
    if is_outgoing:
        fee = f"{arrival_text(words, order, quote)} {fee}".lstrip()
    if quote.hides_name:
        fee = f"{words(texts.NAME_WITHHELD)} {fee}"
    asks_again = quote.earlier_ns and not is_agreed
    if asks_again and order.kind is Kind.SEND_MONEY:
        return f"{about(words, _SEND_AGAIN, order, quote, name=name, time=words.time(quote.earlier_ns))} {fee}"
    question = f"{about(words, _template(_CONFIRM, _TAKE_BACK, order, quote), order, quote, name=name)} {fee}"
    if quote.requester_number:
        requester = words.name_and_number(quote.requester_name, quote.requester_number, NAME_SEPTETS_MAX)
        question = f"{words.say(_REQUESTED_BY, name=requester)}\n{question}"
    return f"{words.say(_SAME_AGAIN, time=words.time(quote.earlier_ns))}\n{question}" if asks_again else question


def included(words: Words, taxes: Taxes) -> str:
    """Return the sentence that follows a fee and lists the taxes within it."""
    return words.say(N_("Includes {taxes}."), taxes=to_gsm(taxes_text(taxes, words.currency)))


def _borrowing(words: Words, quote: Answer) -> str:
    def short(minor: int) -> str:
        """Leave out zero cents, so that the terms usually fit on the page that asks for the PIN."""
        return words.currency.plain(minor).removesuffix(".00").removesuffix(",00")

    amount, fee, daily = map(short, (quote.borrow_minor, quote.borrow_fee_minor, quote.borrow_daily_fee_minor))
    if (loan := quote.loan) is None:  # from a node of release 0.3.0
        return words.say(N_("You borrow {amount} for {fee} plus {daily} a day."), amount=amount, fee=fee, daily=daily)
    return words.say(
        _LOAN_WITH_DAILY_FEE if quote.borrow_daily_fee_minor else _LOAN, amount=amount, fee=fee, daily=daily,
        name=words.name(loan.lender_name), day=words.day(loan.due_ns - 1), cap=short(loan.cap_minor),
    )  # fmt: skip


def is_done(order: Order, answer: Answer) -> bool:
    return answer.status == "ok" or (answer.status == "voucher_waits" and order.kind is Kind.SEND_TO_UNREGISTERED)


def done(words: Words, order: Order, answer: Answer) -> tuple[str, str]:
    """Return the result of a payment that was made, and its recap."""
    if answer.status == "voucher_waits" and not answer.secret:
        recap = recap_of(words, order, answer)
        return f"{recap} {answer.receipt}", recap
    template = _template(_DONE, _TAKEN_BACK, order, answer)
    plain, parts = words.currency.plain, [about(words, template, order, answer)]
    if answer.wait_until_ns:
        parts.append(_usable_from(words, answer))
    if answer.fee_minor:
        parts.append(words.say(_FEE, fee=plain(answer.fee_minor)))
    if answer.taxes:
        parts.append(included(words, answer.taxes))
    # only these are made on the agent's phone
    if answer.commission_minor and order.kind in (Kind.CASH_IN, Kind.REDEEM_VOUCHER):
        parts.append(words.say(N_("You earned {amount}."), amount=plain(answer.commission_minor)))
    if answer.borrow_minor:  # the balance is zero then
        parts.append(words.say(N_("Borrowed {amount}."), amount=plain(answer.borrow_minor)))
    elif not answer.hides_balance:
        parts.append(words.say(texts.BALANCE_AFTER, balance=plain(answer.balance_minor)))
    recap = recap_of(words, order, answer, "" if template in _NOT_FOR_RECAP else parts[0])
    parts.append(answer.receipt)
    return " ".join(parts).rstrip(), recap


def asked_back(words: Words, order: Order, answer: Answer) -> str:
    if not (answer.asked_name and answer.until_ns):
        return refused(words, answer, order)
    return about(words, _ASKED_BACK, order, answer, name=answer.asked_name, day=words.day(answer.until_ns))


def recap_of(words: Words, order: Order, answer: Answer, what: str = "") -> str:
    """Return the recap of a result that the phone may have missed.

    It contains no balance and no withdrawal code, because the next caller has not entered a PIN. `what` is the
    sentence about a payment that was made, if the caller already has it.
    """
    if answer.status == "voucher_waits":
        return about(words, _VOUCHER_MADE, order, answer)
    if answer.status == "reversal_is_reserved":
        return asked_back(words, order, answer)
    if answer.status in _OWN_RECAP:
        return refused(words, answer, order)
    if answer.status != "ok":
        reason = not_paid(words, Answer(answer.status), order)
        if not order.payee:
            return reason
        return f"{about(words, NOT_PAID_TO, order, answer)} {reason}".replace(f" {words(texts.NOT_PAID)}", "")
    when = words.say(_LAST_PAYMENT, time=words.time(answer.time_ns))
    what = what or about(words, _template(_DONE_BEFORE, _TAKEN_BACK, order, answer), order, answer)
    return f"{when} {what} {answer.receipt}".rstrip()


def waits(words: Words, order: Order, answer: Answer) -> str:
    """Return the text about a payment that its payer can still stop."""
    fee = words.say(_FEE, fee=words.currency.plain(answer.fee_minor)) if answer.fee_minor else words(_NO_FEE)
    text = about(words, N_("{amount} goes to {name} in {seconds} s."), order, answer, seconds=max(answer.left_s, 1))
    return f"{text} {_usable_from(words, answer)} {fee}" if answer.wait_until_ns else f"{text} {fee}"


def _usable_from(words: Words, answer: Answer) -> str:
    return words.say(N_("They can use it from {until}."), until=words.end_of_wait(answer.wait_until_ns))


def stopped(words: Words, answer: Answer) -> str:
    amount, name = words.currency.text(answer.amount_minor), words.name(answer.payee_name, answer.payee_number)
    return words.say(N_("Stopped. {amount} for {name} is back in your account."), amount=amount, name=name)


def about(words: Words, template: str, order: Order, answer: Answer, **values: object) -> str:
    """Fill in a sentence about a payment. `values` override those from the order and the answer."""
    values["amount"] = words.currency.text(order.amount_minor or answer.amount_minor)
    values["original"], values["secret"] = order.original, answer.secret
    if order.kind in OUTGOING:
        values.setdefault("name", recipient_text(words, order, answer))
        values["institution"] = words.name(answer.institution_name or order.institution)
    elif "name" not in values:
        values["name"] = words.name(answer.payee_name, order.payee or answer.payee_number, _name_septets_max(order))
    if "{reference}" in template:
        reference = to_gsm(order.reference) or abridged(answer.request_reference, REQUEST_REFERENCE_SEPTETS_MAX)
        values["reference"] = reference
    if order.to_currency:
        values["gets"] = currency_of(order.to_currency).text(answer.gets_minor)
        values["rate"], values["until"] = shortened(answer.rate, RATE_SEPTETS_MAX), words.time(answer.until_ns)
    return words.say(template, **values)


def _template(by_kind: dict[Kind, str], of_taking_back: str, order: Order, answer: Answer) -> str:
    if not answer.request_kind and not answer.request_reference:
        return by_kind[order.kind]
    takes_voucher_back = order.kind is Kind.REVERSAL and answer.request_kind == Kind.SEND_TO_UNREGISTERED
    return of_taking_back if takes_voucher_back else by_kind[_shown_kind(order, answer)]


def _shown_kind(order: Order, answer: Answer) -> Kind:
    # show the reference: anybody can make a biller send this phone a request for their own account
    if answer.request_reference:
        return Kind.PAY_BILL
    return _REQUEST_SHOWN_AS.get(answer.request_kind, order.kind)


def _name_septets_max(order: Order) -> int:
    return NAME_ABROAD_SEPTETS_MAX if order.to_currency else NAME_SEPTETS_MAX
