"""Every sentence that a person reads, in English here, in other languages through `Words`. Kept short: a screen has 182
septets and a name may take 24 of them."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from datetime import datetime, timedelta, timezone
from functools import cached_property

from kibubu_client.currencies import Currency, currency_of
from ussd_edge.menu.abroad import national
from ussd_edge.menu.asks import NOT_APPLIED, SESSION_LOST, UNKNOWN, Answer, Kind, Order, Waiting
from ussd_edge.menu.paging import pages
from ussd_edge.septets import SCREEN_SEPTETS_MAX, length, shortened, to_gsm

NAME_SEPTETS_MAX = 24
NAME_ABROAD_SEPTETS_MAX, RATE_SEPTETS_MAX = 14, 8
WAITING_NAME_SEPTETS_MAX = 14  # a number of another country is whole
RECENT_NAME_SEPTETS_MAX = 10  # so five payments of millions fit one screen
LOCAL_TIME = timezone(timedelta(hours=3))  # of KES, as the tariffs have it
LANGUAGES = {  # each by its own name, in the order of the menu
    "en": "English", "sw": "Kiswahili", "fr": "Français", "ha": "Hausa", "yo": "Yorùbá", "pt": "Português",
}  # fmt: skip


def N_(text: str) -> str:  # noqa: N802
    """Marks a text for the catalogues; it is translated where it is shown."""
    return text


CHOOSE_LANGUAGE = N_("Choose a language")
NUMBER, TILL, PAYBILL = N_("Enter phone number"), N_("Enter till number"), N_("Enter business number")
AGENT_NUMBER, NOT_AN_AGENT = N_("Enter agent number"), N_("An agent number has 4 to 7 digits.")
NUMBER_ABROAD = N_("Enter number abroad with its country code: +256, +255, +234, +27, +263 or +1")
NOT_A_NUMBER_ABROAD = N_("That is no mobile number of a country that we send to.")
RATE_CHANGED, PRICE_CHANGED = N_("New rate. Nothing was paid."), N_("New price. Nothing was paid.")
RECEIPT, NOT_A_RECEIPT = N_("Enter receipt number"), N_("A receipt has 10 letters and digits.")
SECRET, NOT_A_SECRET = N_("Enter the voucher's secret"), N_("A secret has 6 digits.")
REQUEST, NOT_A_REQUEST = N_("Enter its number"), N_("That is not the number of a request.")
RETURNABLES, RETURN_NUMBER = N_("Which payment?"), N_("Enter its number, or a receipt")
NOT_A_RETURN = N_("That is neither its number nor a receipt.")
REQUESTS, NO_REQUESTS = N_("You are asked to pay"), N_("Nobody has asked you to pay.")
YES = N_("1 Yes")
NEW_PIN = N_("Enter old PIN, new PIN and new PIN again: 12 digits")
NOT_A_NEW_PIN = N_("Old PIN, new PIN, new PIN again: 12 digits.")
REFERENCE, AMOUNT, PIN = N_("Enter account number"), N_("Enter amount in {currency}"), N_("Enter PIN")
BACK, HOME, EXIT, MORE = N_("Back"), N_("Home"), N_("Exit"), N_("More")  # no N_ is found within an f-string
FEE, NO_FEE = N_("Fee {fee}."), N_("No fee.")
BALANCE_AFTER = N_("Balance {balance}.")
BALANCE, RESERVED = N_("Your balance is {balance}."), N_("Reserved {amount}.")
NO_PAYMENTS = N_("There were no payments yet.")
GOODBYE = N_("Thank you for using Kibubu.")
TOO_LONG = N_("That was too long. Please dial again.")
LOST = N_("The session is over. If you were paying, check your balance before you pay again.")
BUSY = N_("The service is busy. Nothing was paid. Please try again.")
NOT_KNOWN = N_("We do not know yet if it went through. Do NOT pay again now: an SMS will tell you when it has.")
NOT_TAKEN = N_("The service is busy. This try paid nothing. Dial again and go on: you pay only once.")
NOT_KNOWN_YET = N_("We do not know yet if it was done. Please dial again and go on: then you will hear.")
BUSY_READING = N_("The service is busy. Please try again.")
TOO_OFTEN = N_("Too many requests from this phone. Please wait a minute.")
NOT_IN_USE = N_("This service code is not in use.")
BROKEN = N_("The service has a problem. If you were paying, check your balance before you pay again.")
PIN_DIALLED = N_("Never dial your PIN: others can see it. Nothing was paid. Dial without it and change your PIN.")
RESUME, RESUME_ITEMS = N_("You stopped before the end."), (N_("Go on"), N_("Start again"))
STILL_NOT_KNOWN = N_("We still do not know if {amount} for {name} was paid. Do NOT pay it again.")
NOT_PAID_TO = N_("{amount} for {name} was not paid.")
VOUCHER_MADE = N_("The voucher of {amount} for {name} is made. Go on to see its secret.")
MADE_AT, LOOK_AGAIN = N_("It was at {time}."), N_("Look again")
NOT_A_CHOICE = N_("Choose a number from the list.")
NOT_A_NUMBER = N_("That is not a phone number.")
NOT_A_TILL = N_("A till has 5 to 7 digits.")
NOT_A_PAYBILL = N_("A business number has 5 to 7 digits.")
NOT_A_REFERENCE = N_("An account number has 1 to 20 letters or digits.")
NOT_AN_AMOUNT, NOT_A_WHOLE_AMOUNT = N_("Amount like 500 or 500.50."), N_("Whole amount, like 5000: there are no cents.")
STOP, NOTHING_TO_STOP = N_("Stop"), N_("There is no payment that can still be stopped.")
STOPPABLES, STOP_NUMBER = N_("You can still stop"), N_("Enter its number")
NOT_A_STOP = N_("That is not its number.")
WAITS = N_("{amount} to {name} in {seconds} s.")
STOPPED = N_("Stopped. {amount} for {name} is yours again.")
STOP_UNKNOWN = N_("We do not know yet if it was stopped. Dial again at once and try again. An SMS will tell you.")
NOT_A_PIN = N_("A PIN has 4 digits.")
NOT_THREE_DIGITS = N_("Type 3 digits.")
NOT_PAID = N_("Nothing was paid.")
_DONE = {
    Kind.SEND_MONEY: N_("Sent {amount} to {name}."),
    Kind.PAY_TILL: N_("Paid {amount} to {name}."),
    Kind.PAY_BILL: N_("Paid {amount} to {name} for {reference}."),
    Kind.BUY_AIRTIME: N_("Airtime {amount} for {name}."),
    Kind.CASH_OUT: N_("Take {amount} in cash from {name}."),
    Kind.CASH_IN: N_("Deposited {amount} for {name}."),
    Kind.AGENT_FLOAT: N_("Float {amount} sent to {name}."),
    Kind.MERCHANT_PAYOUT: N_("Paid {amount} to {name}."),
    Kind.SEND_TO_UNREGISTERED: N_("Voucher {amount} for {name}. Secret {secret}: tell only the receiver."),
    Kind.REDEEM_VOUCHER: N_("Hand out {amount} in cash."),
    Kind.PAY_REQUEST: N_("Paid {amount} to {name}."),
    Kind.REVERSAL: N_("{amount} went back to {name}."),
    Kind.REFUND: N_("{amount} went back to {name}."),
    Kind.REMITTANCE: N_("Sent {amount} to {name}, who gets {gets}."),
}
_CONFIRM = {
    Kind.SEND_MONEY: N_("Send {amount} to {name}?"),
    Kind.PAY_TILL: N_("Pay {amount} to {name}?"),
    Kind.PAY_BILL: N_("Pay {amount} to {name} for {reference}?"),
    Kind.BUY_AIRTIME: N_("Buy airtime of {amount} for {name}?"),
    Kind.CASH_OUT: N_("Withdraw {amount} from {name}?"),
    Kind.CASH_IN: N_("Did you get {amount} in cash from {name}?"),
    Kind.AGENT_FLOAT: N_("Send float of {amount} to {name}?"),
    Kind.MERCHANT_PAYOUT: N_("Pay {amount} to {name}?"),
    Kind.SEND_TO_UNREGISTERED: N_("Send a voucher of {amount} to {name}?"),
    Kind.REDEEM_VOUCHER: N_("Pay out voucher {original} of {amount}?"),
    Kind.PAY_REQUEST: N_("Pay {amount} to {name}?"),
    Kind.REVERSAL: N_("Give {amount} back to {name}?"),
    Kind.REFUND: N_("Give {amount} of {original} back to {name}?"),
    Kind.REMITTANCE: N_("Send {amount} to {name}? Gets {gets}, rate {rate}, until {until}."),
}
_ASK_BACK = N_("Ask {name} to give back {amount}?")
_NOBODY = {
    Kind.SEND_MONEY: N_("No customer has this number. Check it, or send a voucher."),
    Kind.PAY_TILL: N_("No business has this till."),
    Kind.PAY_BILL: N_("No business has this number."),
    Kind.BUY_AIRTIME: N_("Airtime cannot be bought for this number."),
    Kind.CASH_OUT: N_("No agent has this number."),
    Kind.CASH_IN: N_("No customer has this number."),
    Kind.AGENT_FLOAT: N_("No agent has this number."),
    Kind.MERCHANT_PAYOUT: N_("No customer has this number."),
    Kind.SEND_TO_UNREGISTERED: N_("A voucher cannot be sent to this number."),
    Kind.REDEEM_VOUCHER: N_("There is no such voucher."),
    Kind.PAY_REQUEST: N_("This request cannot be paid."),
    Kind.REVERSAL: N_("No payment has this receipt."),
    Kind.REFUND: N_("No payment has this receipt."),
    Kind.REMITTANCE: N_("No customer abroad has this number."),
}
REFUSED = {
    NOT_APPLIED: BUSY,
    SESSION_LOST: LOST,
    "payer_not_found": N_("This number has no Kibubu account."),
    "payer_is_payee": N_("You cannot pay yourself."),
    "payer_closed": N_("Your account is closed."),
    "payer_frozen": N_("Your account is blocked. Call customer care."),
    "payee_is_no_customer": N_("This number belongs to an agent or a business: pay it as one."),
    "operator_has_not_the_money": N_("It could not be done now. Nothing was paid. Your balance is not the reason."),
    "price_has_changed": N_("The price has changed. Nothing was paid."),
    "payee_closed": N_("This account cannot receive money."),
    "payee_frozen": N_("This account cannot receive money now."),
    "amount_outside_tariff": N_("This amount is below or above what can be paid."),
    "amount_under_tier_minimum": N_("This amount is too small."),
    "amount_over_tier_maximum": N_("This amount is too large for one payment."),
    "day_limit_exceeded": N_("This is more than you can still pay today."),
    "week_limit_exceeded": N_("This is more than you can still pay this week."),
    "month_limit_exceeded": N_("This is more than you can still pay this month."),
    "payee_balance_limit_exceeded": N_("The receiver's account cannot hold so much money."),
    "payer_dormant": N_("Your account has not been used for long. Change your PIN to use it again."),
    "pin_is_temporary": N_("Your PIN is temporary. Change it first."),
    "new_pin_too_easy": N_("The new PIN is too easy to guess."),
    "new_pin_is_the_old_one": N_("The new PIN must differ from the old one."),
    "tariff_missing": N_("This service is not available today."),
    "pin_not_set": N_("You have no PIN yet. Call customer care."),
    "pin_locked": N_("Your PIN is locked. Call customer care."),
    "cannot_be_blocked_here": N_("It cannot be blocked from this phone any more. Call customer care at once."),
    "pin_wrong_and_now_locked": N_("Wrong PIN. Your PIN is now locked. Call customer care."),
    "insufficient_funds": N_("You do not have enough money for this and its fee."),
    "payer_is_no_agent": N_("Only agents can do this."),
    "payer_is_no_merchant": N_("Only businesses can do this."),
    "agent_has_not_enough_float": N_("There is not enough float for this."),
    "original_not_found": N_("No payment has this receipt."),
    "original_is_not_reversible": N_("This payment cannot be returned. Call customer care."),
    "payer_is_no_party_of_the_original": N_("This payment is not yours."),
    "reversal_window_is_over": N_("It is too late to return this payment. Call customer care."),
    "reversals_exceed_original": N_("This is more than what is left of the payment."),
    "receiver_has_not_the_money": N_("The receiver has not got the money any more. Call customer care."),
    "reversal_is_reserved": N_("The money is reserved. It comes back when the receiver agrees or we decide."),
    "another_reversal_came_between": BUSY,
    "payee_is_registered": N_("This number has an account. Send money to it."),
    "voucher_not_found": N_("There is no such voucher."),
    "voucher_secret_wrong": N_("The secret is wrong. Do not pay it out."),
    "voucher_locked": N_("Too many wrong secrets. This voucher is locked. Call customer care."),
    "voucher_already_redeemed": N_("This voucher was paid out before."),
    "voucher_expired": N_("This voucher has ended. Its money went back to the sender."),
    "request_not_found": N_("There is no such request."),
    "request_expired": N_("The request has ended. Nothing was paid."),
    "request_was_declined": N_("You have refused this request. Nothing was paid."),
    "request_already_paid": N_("This request was paid before."),
    "rate_missing": N_("Money cannot be sent to this country now."),
    "amount_too_small_to_convert": N_("This amount is too small."),
    "refused_by_fraud_check": N_("This payment was stopped for your safety. Call customer care."),
    "question_has_expired": N_("The answer came too late. Nothing was paid. Please dial again."),
    "too_late_to_stop": N_("It is too late: the money was sent. Return it with its receipt, or call customer care."),
    "cannot_be_stopped": N_("This payment cannot be stopped. Call customer care."),
    "original_may_still_be_stopped": N_("This payment is not made yet. It can still be stopped."),
    "was_stopped": N_("You stopped this payment. Nothing was paid."),
    "held_for_review": N_("Your payment is being checked; the money is reserved. We will tell you."),
}
# Where the phone is the payee's, "your account" is the payee's too, and the payer's state is not disclosed.
_WHEN_REDEEMING = {"payee_frozen": "payer_frozen", "payer_frozen": "refused_by_fraud_check"}
_WHEN_ASKING_BACK = {
    "payee_frozen": "payer_frozen",
    "payer_frozen": "original_is_not_reversible",
    "payer_closed": "original_is_not_reversible",
}
LIMITS = {  # where the ledger says which number it is
    "agent_has_not_enough_float": N_("Your float is {limit}: too little for this."),
    "amount_under_tier_minimum": N_("The least that you can pay is {limit}."),
    "amount_over_tier_maximum": N_("The most that you can pay at once is {limit}."),
    "day_limit_exceeded": N_("Your limit is {limit} a day. Today you can still pay {left}."),
    "week_limit_exceeded": N_("Your limit is {limit} a week. Today you can still pay {left}."),
    "month_limit_exceeded": N_("Your limit is {limit} a month. Today you can still pay {left}."),
}
_REFUSED_OTHERWISE = N_("It could not be done. Nothing was paid.")


def _english_plural(one: str, many: str, count: int) -> str:
    return one if count == 1 else many


class Sentences:
    """All texts in one language, each as every phone can show it. `translate` and `plural` are gettext and ngettext of
    its catalogue."""

    def __init__(
        self,
        translate: Callable[[str], str] = lambda text: text,
        plural: Callable[[str, str, int], str] = _english_plural,
    ) -> None:
        self.translate = translate
        self.plural = plural
        self._known: dict[str, str] = {}  # grows to the sentences above, no further

    def __call__(self, text: str) -> str:
        known = self._known.get(text)
        if known is None:
            known = self._known[text] = to_gsm(self.translate(text))
        return known


class Words(Sentences):
    """The screens of an edge in one language and in its currency."""

    def __init__(self, currency: Currency, sentences: Sentences) -> None:
        super().__init__(sentences.translate, sentences.plural)
        self.currency = currency
        self._menus: dict[str, list[str]] = {}  # by title

    # --- whole screens ----------------------------------------------------------------------------------------------

    def prompt(self, prompt: str) -> str:
        return self(prompt).format(currency=self.currency.letters) + self.back

    @cached_property
    def back(self) -> str:
        return f"\n0 {self(BACK)}\n00 {self(HOME)}"

    def menu(self, title: str, items: tuple[str, ...], *, is_home: bool = False) -> list[str]:
        """Its pages; kept, since every session begins with one."""
        known = self._menus.get(title)
        if known is None:
            footer = f"\n0 {self(EXIT)}" if is_home else self.back
            known = self._menus[title] = self._list(self(title), [self(item) for item in items], footer)
        return known

    @cached_property
    def languages(self) -> list[str]:
        return self._list(self(CHOOSE_LANGUAGE), list(LANGUAGES.values()), self.back)

    @cached_property
    def resume(self) -> str:
        return self(RESUME) + self.resume_keys

    @cached_property
    def resume_keys(self) -> str:
        return "".join(f"\n{number} {self(item)}" for number, item in enumerate(RESUME_ITEMS, 1))

    def look_again(self, *, is_unsure: bool) -> str:
        return (f"\n1 {self(LOOK_AGAIN)}" if is_unsure else "") + f"\n00 {self(HOME)}"

    def _list(self, title: str, items: Sequence[str], footer: str) -> list[str]:
        lines = [f"{number} {item}" for number, item in enumerate(items, 1)]
        return pages(title, lines, self(MORE), footer, reserve=length(self.complaint(NOT_A_CHOICE)))

    def complaint(self, text: str) -> str:
        if text == NOT_AN_AMOUNT and not self.currency.exponent:
            text = NOT_A_WHOLE_AMOUNT
        return f"{self(text)}\n" if text else ""

    def requests(
        self, waiting: Sequence[Waiting], title: str = REQUESTS, question: str = REQUEST, complaint: str = NOT_A_REQUEST
    ) -> list[str]:
        """Those that wait and the question for a number, in pages."""
        lines = []
        for one in waiting:
            name = shortened(national(one.name), WAITING_NAME_SEPTETS_MAX)
            line = f"{one.number}: {self.currency.plain(one.amount_minor)} {name}".rstrip(" ")
            lines.append(line + "?" * one.is_requested)
        reserve = length(self.complaint(complaint))
        return pages(self(title), lines, self(MORE), f"\n{self.prompt(question)}", reserve=reserve)

    def confirm_act(self, confirm: str, given: Sequence[str], last: str) -> str:
        return f"{self(confirm).format(given=given, currency=self.currency.letters)}\n{self.prompt(last)}"

    def confirm(self, order: Order, quote: Answer) -> str:
        fee = self(FEE).format(fee=self.currency.text(quote.fee_minor)) if quote.fee_minor else self(NO_FEE)
        if quote.asked_name:
            return f"{self._filled(_ASK_BACK, order, replace(quote, payee_name=quote.asked_name))}\n{self.prompt(PIN)}"
        return f"{self._filled(_CONFIRM[order.kind], order, quote)} {fee}\n{self.prompt(PIN)}"

    def done(self, order: Order, answer: Answer) -> str:
        parts = [self._filled(_DONE[order.kind], order, answer)]
        if answer.fee_minor:
            parts.append(self(FEE).format(fee=self.currency.plain(answer.fee_minor)))
        parts.append(self(BALANCE_AFTER).format(balance=self.currency.plain(answer.balance_minor)))
        return " ".join([*parts, *([answer.receipt] if answer.receipt else [])])

    def about(self, template: str, order: Order, answer: Answer) -> str:
        return self._filled(template, order, answer)

    def made_before(self, order: Order, answer: Answer) -> str:
        """The outcome of an earlier payment that the phone missed. No PIN was typed in this session, so it shows no
        balance."""
        if answer.status == "voucher_waits":
            return self._filled(VOUCHER_MADE, order, answer)
        if answer.status != "ok":
            return self.refused(answer, order)
        when = self(MADE_AT).format(time=_moment(answer.time_ns))
        return " ".join(
            [self._filled(_DONE[order.kind], order, answer), when, *([answer.receipt] * bool(answer.receipt))]
        )

    def sent_at(self, paid: Waiting) -> str:
        return f"{_moment(paid.time_ns)} -{self.currency.plain(paid.amount_minor)} {national(paid.name)}"

    def waits(self, order: Order, answer: Answer) -> str:
        """A payment that its payer may still stop."""
        fee = self(FEE).format(fee=self.currency.plain(answer.fee_minor)) if answer.fee_minor else self(NO_FEE)
        name = shortened(answer.payee_name or order.payee, NAME_SEPTETS_MAX)
        text = self(WAITS).format(
            amount=self.currency.text(order.amount_minor), name=name, seconds=max(answer.left_s, 1)
        )
        return f"{text} {fee}\n1 {self(STOP)}\n00 {self(HOME)}"

    def stopped(self, answer: Answer) -> str:
        name = shortened(answer.payee_name, NAME_SEPTETS_MAX)
        balance = self(BALANCE_AFTER).format(balance=self.currency.plain(answer.balance_minor))
        stopped = self(STOPPED).format(amount=self.currency.text(answer.amount_minor), name=name)
        return f"{stopped} {balance} {answer.receipt}"

    def not_stopped(self, status: str) -> str:
        return self(STOP_UNKNOWN) if status in (UNKNOWN, NOT_APPLIED) else self.refused(Answer(status), None)

    def balance(self, answer: Answer) -> str:
        reserved_minor = answer.balance_minor - answer.available_minor
        text = self(BALANCE).format(balance=self.currency.text(answer.balance_minor))
        if not reserved_minor:
            return text
        return f"{text} {self(RESERVED).format(amount=self.currency.text(reserved_minor))}"

    def statement(self, answer: Answer) -> str:
        """What is left, then the last payments, a line each, as many as fit."""
        text = self(BALANCE_AFTER).format(balance=self.currency.plain(answer.balance_minor))
        if not answer.recent:
            return f"{text}\n{self(NO_PAYMENTS)}"
        for recent in answer.recent:
            day = datetime.fromtimestamp(recent.timestamp_ns // 1_000_000_000, LOCAL_TIME)
            sign, name = "-" if recent.amount_minor < 0 else "+", shortened(recent.name, RECENT_NAME_SEPTETS_MAX)
            line = f"\n{day:%d/%m} {sign}{self.currency.plain(abs(recent.amount_minor))} {name}".rstrip(" ")
            if length(text + line) > SCREEN_SEPTETS_MAX:
                break
            text += line
        return text

    def refused(self, answer: Answer, order: Order | None) -> str:
        if answer.status == "payee_not_found" and order is not None:
            return self(_NOBODY[order.kind])
        status = answer.status
        if answer.asked_name and status in _WHEN_ASKING_BACK:
            return self(REFUSED[_WHEN_ASKING_BACK[status]])
        if order is not None and order.kind is Kind.REDEEM_VOUCHER and status in _WHEN_REDEEMING:
            return self(REFUSED[_WHEN_REDEEMING[status]])
        if status == "amount_outside_tariff" and order is not None:
            is_too_little = order.amount_minor < answer.limit_minor
            status = "amount_under_tier_minimum" if is_too_little else "amount_over_tier_maximum"
        if answer.limit_minor and status in LIMITS:
            limit, left = self.currency.text(answer.limit_minor), self.currency.text(answer.left_minor)
            return self(LIMITS[status]).format(limit=limit, left=left)
        return self(REFUSED.get(answer.status, _REFUSED_OTHERWISE))

    def unanswered(self, status: str, *, pays: bool, acts: bool) -> str:
        """The text for UNKNOWN or NOT_APPLIED at the last step. It speaks only of this try, since an earlier one with
        the same id may have succeeded. `acts`: the step changes something, but is no payment."""
        if pays:
            return self(NOT_KNOWN if status == UNKNOWN else NOT_TAKEN)
        return self(NOT_KNOWN_YET if acts and status == UNKNOWN else BUSY_READING)

    def wrong_pin(self, tries_left: int, prompt: str = PIN) -> str:
        warning = self.plural("Wrong PIN. {count} try left.", "Wrong PIN. {count} tries left.", tries_left)
        return f"{to_gsm(warning).format(count=tries_left)}\n{self.prompt(prompt)}"

    def _filled(self, template: str, order: Order, answer: Answer) -> str:
        name_max = NAME_ABROAD_SEPTETS_MAX if order.to_currency else NAME_SEPTETS_MAX
        name = answer.payee_name or order.payee
        name = shortened(name if order.to_currency else national(name), name_max)  # where nobody's name is known
        return self(template).format(
            amount=self.currency.text(order.amount_minor or answer.amount_minor), name=name, reference=order.reference,
            original=order.original, secret=answer.secret, gets=currency_of(order.to_currency).text(answer.gets_minor),
            rate=shortened(answer.rate, RATE_SEPTETS_MAX), until=_moment(answer.until_ns) if answer.until_ns else "",
        )  # fmt: skip


def _moment(time_ns: int) -> str:
    """Local time, rounded down to the minute so that a screen never promises too much."""
    return f"{datetime.fromtimestamp(time_ns // 1_000_000_000, LOCAL_TIME):%H:%M}"


ENGLISH = Sentences()
