"""This module defines the menu tree and its journeys: a few input fields, usually followed by the PIN.

layouts.py gives them their keys, and menus.py decides which of them a phone is shown.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from msgspec import Struct

from kibubu_client import phones
from kibubu_client.amounts import typed_minor
from kibubu_client.currencies import Currency
from ussd_edge.menu import fields, texts
from ussd_edge.menu.fields import AMOUNT, CHOICE, NUMBER, PIN, Field, matches, payee_of
from ussd_edge.menu.orders import Kind, Order
from ussd_edge.menu.texts import N_


class Caller(Struct, frozen=True, gc=False):
    """The calling phone's number, without +, and the currency of this edge."""

    number: str
    currency: Currency


MakeOrder = Callable[[Sequence[str], Caller], Order]


@dataclass(frozen=True, slots=True, eq=False)
class Journey:
    """A sequence of input fields, followed by the field `last`, which is usually the PIN. `order` builds a payment from
    the fields. services.py implements the journeys that have no `order`.
    """

    item: str
    fields: tuple[Field, ...] = ()
    order: MakeOrder | None = None
    last: Field = PIN
    needs_account: bool = True


@dataclass(frozen=True, slots=True, eq=False)
class Menu:
    """A list of items. `title` heads its screen, and `item` is its line in the parent menu."""

    item: str
    title: str
    items: tuple[Menu | Journey, ...]


class Place(Struct, frozen=True, gc=False):
    """The position that accepted inputs lead to: a menu or journey, the fields given so far, and the next field."""

    node: Menu | Journey
    field: Field = fields.CHOICE
    given: tuple[str, ...] = ()
    is_last: bool = False  # the next input completes the journey

    @property
    def form(self) -> tuple[Field, ...]:
        return self.node.fields if isinstance(self.node, Journey) else ()

    def field_at(self, index: int) -> Field:
        """Return the field at an index.

        One index past the form is the recipient's number, which some ledgers require for a voucher pay-out.
        """
        return (*self.form, fields.RECEIVER_NUMBER)[index]

    @property
    def is_agreed(self) -> bool:
        """Whether the customer confirmed a question between the last field and the PIN."""
        return len(self.given) > len(self.form)

    def order(self, who: Caller) -> Order | None:
        """Return the payment order, or None if this is not a payment or its fields are incomplete."""
        make = self.node.order if self.is_last and isinstance(self.node, Journey) else None
        return make(self.given, who) if make else None


def _payee_and_amount(kind: Kind) -> MakeOrder:
    return lambda given, who: Order(kind, payee_of(given[0], who.currency), typed_minor(given[1], who.currency))


def _abroad(given: Sequence[str], who: Caller) -> Order:
    digits, currency = fields.read_number_abroad(given[0], who.currency.letters)
    return Order(Kind.REMITTANCE, digits, typed_minor(given[1], who.currency), to_currency=currency)


def _voucher(given: Sequence[str], who: Caller) -> Order:
    """Return a voucher order, or a remittance for a foreign number, because only local agents pay out vouchers."""
    is_abroad = fields.NUMBER_ABROAD.accepts(given[0], who.currency)
    return (_abroad if is_abroad else _payee_and_amount(Kind.SEND_TO_UNREGISTERED))(given, who)


def _bill(given: Sequence[str], who: Caller) -> Order:
    return Order(Kind.PAY_BILL, payee_of(given[0], who.currency), typed_minor(given[2], who.currency), given[1])


def _own_airtime(given: Sequence[str], who: Caller) -> Order:
    return Order(Kind.BUY_AIRTIME, who.number, typed_minor(given[0], who.currency))


def _reversal(given: Sequence[str], _: Caller) -> Order:
    return Order(Kind.REVERSAL, "", 0, original=given[0].upper())


def _request(given: Sequence[str], _: Caller) -> Order:
    return Order(Kind.PAY_REQUEST, "", 0, request=int(given[0]))


def _redemption(given: Sequence[str], who: Caller) -> Order:
    receiver = payee_of(given[2], who.currency) if given[2:] else ""
    return Order(Kind.REDEEM_VOUCHER, receiver, 0, original=given[0].upper(), secret=given[1])


def _refund(given: Sequence[str], who: Caller) -> Order:
    return Order(Kind.REFUND, "", typed_minor(given[1], who.currency), original=given[0].upper())


def _to_account(kind: Kind) -> MakeOrder:
    return lambda given, who: Order(
        kind, given[1].replace(" ", ""), typed_minor(given[2], who.currency), institution=given[0]
    )


def _to_wallet(given: Sequence[str], who: Caller) -> Order:
    payee = payee_of(given[1], who.currency)
    return Order(Kind.SEND_TO_WALLET, payee, typed_minor(given[2], who.currency), institution=given[0])


def _amount_only(kind: Kind) -> MakeOrder:
    return lambda given, who: Order(kind, "", typed_minor(given[0], who.currency))


_IDENTITY = (fields.NAMES, fields.ID_KIND, fields.ID_NUMBER, fields.BIRTH_DATE)

SEND = Journey(N_("Send money"), (fields.PAYEE, AMOUNT), _payee_and_amount(Kind.SEND_MONEY))
PAY_TILL = Journey(N_("Pay till"), (fields.TILL, AMOUNT), _payee_and_amount(Kind.PAY_TILL))
PAY_BILL = Journey(N_("Pay bill"), (fields.PAYBILL, fields.REFERENCE, AMOUNT), _bill)
OTHER_AIRTIME = Journey(N_("Other number"), (NUMBER, AMOUNT), _payee_and_amount(Kind.BUY_AIRTIME))
BALANCE = Journey(N_("Check balance"))
LANGUAGE = Journey(N_("Language"), last=fields.LANGUAGE, needs_account=False)
WITHDRAW = Journey(N_("Withdraw cash"), (fields.AGENT, AMOUNT), _payee_and_amount(Kind.CASH_OUT))
SEND_VOUCHER = Journey(N_("Send a voucher"), (NUMBER, AMOUNT), _voucher)
SEND_ABROAD = Journey(N_("Send abroad"), (fields.NUMBER_ABROAD, AMOUNT), _abroad)
PAY_AGAIN = Journey(N_("Pay again"), (fields.LAST_PAYMENT,))
HELP = Journey(N_("Help"), last=fields.CHOICE, needs_account=False)
OPEN_ACCOUNT = Journey(N_("Register"), _IDENTITY, last=fields.YES, needs_account=False)
NOT_ME = Journey(N_("I did not request this"), last=fields.YES, needs_account=False)
PAY_UTILITY = Journey(N_("Pay a utility"), (fields.BILLER, fields.METER, AMOUNT), _to_account(Kind.PAY_UTILITY))
SEND_TO_WALLET = Journey(N_("Other provider"), (fields.PROVIDER, fields.RECEIVER_NUMBER, AMOUNT), _to_wallet)
SEND_TO_BANK = Journey(N_("Send to a bank"), (fields.BANK, fields.BANK_ACCOUNT, AMOUNT), _to_account(Kind.SEND_TO_BANK))

STATEMENT = Journey(N_("Mini statement"))
RETURN_A_PAYMENT = Journey(N_("Sent by mistake?"), (fields.RETURN,), _reversal)
PAY_A_REQUEST = Journey(N_("Pay a request"), (fields.REQUEST,), _request)
REFUSE_A_REQUEST = Journey(N_("Decline a request"), (fields.REQUEST,), last=fields.YES)
CHANGE_PIN = Journey(N_("Change PIN"), last=fields.OLD_PIN)
LOCK = Journey(N_("Report lost phone"), (fields.LOST_NUMBER,), last=fields.LOST_PIN, needs_account=False)
REPORT_SCAM = Journey(
    N_("I was tricked into paying"), (fields.VICTIM, fields.FRAUD_PAYMENT), last=fields.PIN_OR_ID, needs_account=False
)
REPORT_TAKEOVER = Journey(
    N_("Someone used my account"), (fields.VICTIM, fields.FRAUD_PERIOD), last=fields.PIN_OR_ID, needs_account=False
)
STOP_A_PAYMENT = Journey(N_("Stop a payment"), last=fields.STOP)
PIN_FORGOTTEN = Journey(N_("Forgot PIN"), last=fields.OWN_ID_NUMBER)
VOUCHER_SECRET = Journey(N_("Withdrawal code"))
COLLECT_VOUCHER = Journey(N_("Collect a voucher"), (fields.RECEIPT,), last=fields.SECRET)
FORGET_BILLER = Journey(N_("Remove a saved bill"), (fields.SAVED_BILLER,), last=fields.YES)
ALLOW_A_BUSINESS = Journey(N_("Allow a business"), (fields.CONSENT,))
END_A_CONSENT = Journey(N_("View or cancel"), (fields.CONSENT,), last=fields.YES)
SHOW_LIMIT, REMOVE_LIMIT = Journey(N_("Show limit")), Journey(N_("Remove limit"))
SET_LIMIT = Journey(N_("Set limit"), (AMOUNT,))
TOKENS = Journey(N_("Prepaid tokens"), (fields.PURCHASE,), last=fields.CHOICE)

DEPOSIT = Journey(N_("Deposit cash"), (NUMBER, AMOUNT), _payee_and_amount(Kind.CASH_IN))
SEND_FLOAT = Journey(N_("Send float"), (fields.AGENT, AMOUNT), _payee_and_amount(Kind.AGENT_FLOAT))
PAY_OUT_VOUCHER = Journey(N_("Pay out a voucher"), (fields.RECEIPT, fields.SECRET), _redemption)
REGISTER = Journey(N_("Register a customer"), (fields.NEW_NUMBER, *_IDENTITY))
CHECK_ID = Journey(N_("Check an ID"), (fields.NEW_NUMBER, fields.SHOWN_ID_NUMBER))
SETTLE_FLOAT = Journey(N_("Settle to my bank"), (AMOUNT,), _amount_only(Kind.SETTLE_TO_BANK))

PAY_A_CUSTOMER = Journey(N_("Pay a customer"), (NUMBER, AMOUNT), _payee_and_amount(Kind.MERCHANT_PAYOUT))
REFUND = Journey(N_("Refund a payment"), (fields.RECEIPT, AMOUNT), _refund)
ASK_FOR_PAYMENT = Journey(N_("Request payment"), (NUMBER, AMOUNT))
SETTLE = Journey(SETTLE_FLOAT.item, (AMOUNT,), _amount_only(Kind.SETTLE_TO_BANK))

AIRTIME = Menu(N_("Buy airtime"), N_("Airtime for"), (Journey(N_("My number"), (AMOUNT,), _own_airtime), OTHER_AIRTIME))
REPORT_FRAUD = Menu(N_("Report fraud"), N_("What happened?"), (REPORT_SCAM, REPORT_TAKEOVER))
OWN_LIMIT = Menu(N_("My limit"), N_("Daily limit for cash and new payees"), (SHOW_LIMIT, SET_LIMIT, REMOVE_LIMIT))
CONSENTS = Menu(N_("Permissions"), N_("Permissions"), (ALLOW_A_BUSINESS, END_A_CONSENT))
AGENT = Menu(
    N_("Agent"), N_("Agent services"), (DEPOSIT, SEND_FLOAT, PAY_OUT_VOUCHER, REGISTER, SETTLE_FLOAT, CHECK_ID)
)
BUSINESS = Menu(N_("Business"), N_("Business services"), (PAY_A_CUSTOMER, REFUND, ASK_FOR_PAYMENT, SETTLE))

OF_KIND = {
    Kind.SEND_MONEY: SEND, Kind.PAY_TILL: PAY_TILL, Kind.PAY_BILL: PAY_BILL, Kind.BUY_AIRTIME: OTHER_AIRTIME,
    Kind.CASH_OUT: WITHDRAW,
}  # fmt: skip


LOCK_DAYS = Field(N_("Enter number of days"), matches("[1-9][0-9]{0,2}"), texts.NOT_A_CHOICE)
LOCK_TARGET = replace(AMOUNT, prompt=N_("Enter your target in {currency}"))


SAVE = Journey(N_("Save money"), (AMOUNT,), _amount_only(Kind.SAVE))
WITHDRAW_SAVINGS = Journey(N_("Move to wallet"), (AMOUNT,), _amount_only(Kind.WITHDRAW_SAVINGS))
SAVINGS_BALANCE = Journey(N_("Check balance"))
START_LOCK = Journey(N_("Start a lock"), (LOCK_DAYS, LOCK_TARGET))
ADD_TO_LOCK = Journey(N_("Add money"), (AMOUNT,), _amount_only(Kind.LOCK_SAVINGS))
UNLOCK_SAVINGS = Journey(N_("Unlock early"))
SAVINGS_RATES = Journey(N_("Rates"), last=CHOICE)
DECLINE_INTEREST = Journey(N_("Decline interest"))
ACCEPT_INTEREST = Journey(N_("Accept interest"))
OPEN_SAVINGS = Journey(N_("Open savings"))

LOCKED_SAVINGS = Menu(N_("Locked savings"), N_("Locked savings"), (START_LOCK, ADD_TO_LOCK, UNLOCK_SAVINGS))
INTEREST = Menu(N_("Interest"), N_("Interest"), (SAVINGS_RATES, DECLINE_INTEREST, ACCEPT_INTEREST))
SAVINGS_MENU = Menu(
    N_("Savings"), N_("Savings"), (SAVE, WITHDRAW_SAVINGS, SAVINGS_BALANCE, LOCKED_SAVINGS, INTEREST, OPEN_SAVINGS)
)


SHOW_OVERDRAFT = Journey(N_("Limit and debt"))
OVERDRAFT_OPT_IN = Journey(N_("Opt in"))
OVERDRAFT_OPT_OUT = Journey(N_("Opt out"))
OVERDRAFT = Menu(N_("Overdraft"), N_("Overdraft"), (SHOW_OVERDRAFT, OVERDRAFT_OPT_IN, OVERDRAFT_OPT_OUT))


FREQUENCY = Field(N_("How often?"), matches("[1-3]"), texts.NOT_A_CHOICE)
FIRST_DAY = Field(
    N_("Enter the day of the first payment, 1 to 31"),
    matches("0?[1-9]|[12][0-9]|3[01]"),
    N_("A day is a number from 1 to 31."),
)
_SCHEDULE = (fields.AMOUNT, FREQUENCY, FIRST_DAY)
_STANDING_ORDER = replace(fields.CONSENT)

# The fields are copies, because the originals come with lists whose keys lead to a single payment.
ORDER_TO_PERSON = Journey(N_("New: to a person"), (replace(fields.NUMBER), *_SCHEDULE))
ORDER_TO_TILL = Journey(N_("New: to a till"), (replace(fields.TILL), *_SCHEDULE))
ORDER_TO_BILL = Journey(N_("New: to a bill"), (replace(fields.PAYBILL), replace(fields.REFERENCE), *_SCHEDULE))
ORDER_TO_SAVINGS = Journey(N_("New: to my savings"), _SCHEDULE)
RESUME_ORDER = Journey(N_("Approve or resume"), (_STANDING_ORDER,))
PAUSE_ORDER = Journey(N_("Pause"), (_STANDING_ORDER,), last=fields.YES)
CANCEL_ORDER = Journey(N_("View or cancel"), (_STANDING_ORDER,), last=fields.YES)

STANDING_ORDERS_MENU = Menu(
    N_("Standing orders"),
    N_("Standing orders"),
    (ORDER_TO_PERSON, ORDER_TO_TILL, ORDER_TO_BILL, ORDER_TO_SAVINGS, RESUME_ORDER, PAUSE_ORDER, CANCEL_ORDER),
)
STANDARD_STANDING_ORDERS_MENU = Menu(
    STANDING_ORDERS_MENU.item,
    STANDING_ORDERS_MENU.title,
    (ORDER_TO_PERSON, ORDER_TO_TILL, ORDER_TO_BILL, RESUME_ORDER, PAUSE_ORDER, CANCEL_ORDER, ORDER_TO_SAVINGS),
)


def standing_order_payee(kind: int, payee: str, currency: str) -> str:
    """Return a stored order's payee, without the last digits of a phone number.

    A step-up challenge may ask for those digits, and whoever holds the SIM can read the orders without the PIN.
    """
    return f"{phones.national(payee, currency)[:-3]}***" if kind == Kind.SEND_MONEY else payee
