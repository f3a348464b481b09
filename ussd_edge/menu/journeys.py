"""What can be done on the phone: a tree of menus, at its leaves journeys, each a few fields and then the PIN."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from kibubu_client.currencies import Currency
from ussd_edge.menu import abroad, texts
from ussd_edge.menu.asks import (
    Ask,
    AskBalance,
    AskBlock,
    AskChangePin,
    AskForPayment,
    AskPay,
    AskRefuse,
    AskStopNumbered,
    Kind,
    Order,
)
from ussd_edge.menu.texts import LANGUAGES, N_, Words

Act = AskBlock | AskChangePin | AskForPayment | AskRefuse | AskStopNumbered
STATEMENT_LINES = 5
_PHONE = re.compile(r"\+?[0-9]{9,15}", re.ASCII)


@dataclass(frozen=True, slots=True)
class Caller:
    """Whose phone it is, without +, and the currency of this edge."""

    number: str
    currency: Currency


@dataclass(frozen=True, slots=True)
class Field:
    """One input to ask for. `shown` returns its pages; only a list has more than one."""

    shown: Callable[[Words], list[str]]
    accepts: Callable[[str, Currency], bool]
    complaint: str
    is_secret: bool = False  # what was typed is never kept


@dataclass(frozen=True, slots=True)
class Journey:
    """After the fields comes `last`, a PIN or a yes, with `confirm` above it. `order` makes what is to be paid out of
    the fields and who calls; `act` what else is to be done, out of the fields, the last input and its
    place, and `done` says that it is. Neither = a balance check, with so many of the last payments as `recent`
    says."""

    item: str
    fields: tuple[Field, ...]
    order: Callable[[Sequence[str], Caller], Order] | None = None
    recent: int = 0
    act: Callable[[Sequence[str], str, int, Caller], Act] | None = None
    last: Field | None = None
    confirm: str = ""  # shown above a yes
    done: str = ""


@dataclass(frozen=True, slots=True)
class LanguageChoice:
    item: str


@dataclass(frozen=True, slots=True)
class Menu:
    """`title` heads its page, `item` is its line in the menu above."""

    item: str
    title: str
    items: tuple[Menu | Journey | LanguageChoice, ...]

    def pages(self, words: Words) -> list[str]:
        return words.menu(self.title, tuple(one.item for one in self.items), is_home=not self.item)

    def field(self) -> Field:
        return Field(self.pages, self.has, texts.NOT_A_CHOICE)

    def has(self, text: str, _: Currency) -> bool:
        return text in _NUMBERS[: len(self.items)]

    def chosen(self, text: str) -> Menu | Journey | LanguageChoice:
        return self.items[int(text) - 1]


_NUMBERS = tuple(str(number) for number in range(1, 21))  # no digit of another script, no zero in front


def _plain(number: str) -> str:
    """A phone number without what people, and their lists of contacts, put between the digits."""
    return re.sub(r"[ ().-]", "", number)


def _prompt(prompt: str) -> Callable[[Words], list[str]]:
    return lambda words: [words.prompt(prompt)]


def _matches(pattern: str) -> Callable[[str, Currency], bool]:
    compiled = re.compile(pattern, re.ASCII)
    return lambda text, _: compiled.fullmatch(text) is not None


_NUMBER = Field(_prompt(texts.NUMBER), lambda text, _: bool(_PHONE.fullmatch(_plain(text))), texts.NOT_A_NUMBER)
_NUMBER_ABROAD = Field(
    _prompt(texts.NUMBER_ABROAD),
    lambda text, home: bool(abroad.read_number(text, home.letters)[0]),
    texts.NOT_A_NUMBER_ABROAD,
)
_TILL = Field(_prompt(texts.TILL), _matches(r"[0-9]{5,7}"), texts.NOT_A_TILL)
_PAYBILL = Field(_prompt(texts.PAYBILL), _matches(r"[0-9]{5,7}"), texts.NOT_A_PAYBILL)
_AGENT_NUMBER = Field(_prompt(texts.AGENT_NUMBER), _matches(r"[0-9]{4,7}"), texts.NOT_AN_AGENT)
_REFERENCE = Field(_prompt(texts.REFERENCE), _matches(r"[0-9A-Za-z #/._-]{1,20}"), texts.NOT_A_REFERENCE)
_RECEIPT = Field(_prompt(texts.RECEIPT), _matches(r"[0-9A-Za-z]{10}"), texts.NOT_A_RECEIPT)
_SECRET = Field(_prompt(texts.SECRET), _matches(r"[0-9]{6}"), texts.NOT_A_SECRET)
_AMOUNT_FIELD = Field(_prompt(texts.AMOUNT), lambda text, currency: currency.minor_of(text) > 0, texts.NOT_AN_AMOUNT)
LANGUAGE = Field(lambda words: words.languages, _matches(rf"[1-{len(LANGUAGES)}]"), texts.NOT_A_CHOICE)
PIN = Field(_prompt(texts.PIN), _matches(r"[0-9]{4}"), texts.NOT_A_PIN, is_secret=True)
NEW_PIN = Field(_prompt(texts.NEW_PIN), _matches(r"[0-9]{4}([0-9]{4})\1"), texts.NOT_A_NEW_PIN, is_secret=True)


REQUEST = Field(_prompt(texts.REQUEST), _matches(r"[1-9][0-9]{0,4}"), texts.NOT_A_REQUEST)
RETURN = Field(_prompt(texts.RECEIPT), _matches(r"[1-9][0-9]{2}|[0-9A-Za-z]{10}"), texts.NOT_A_RETURN)
STOP = Field(_prompt(texts.STOP_NUMBER), _matches(r"[1-9][0-9]{2}"), texts.NOT_A_STOP)
YES = Field(_prompt(texts.YES), _matches(r"1"), texts.NOT_A_CHOICE)


def _payee_and_amount(kind: Kind) -> Callable[[Sequence[str], Caller], Order]:
    return lambda given, who: Order(kind, _plain(given[0]).lstrip("+"), who.currency.minor_of(given[1]))


def _abroad(given: Sequence[str], who: Caller) -> Order:
    digits, currency = abroad.read_number(given[0], who.currency.letters)
    return Order(Kind.REMITTANCE, digits, who.currency.minor_of(given[1]), to_currency=currency)


def _bill(given: Sequence[str], who: Caller) -> Order:
    return Order(Kind.PAY_BILL, given[0], who.currency.minor_of(given[2]), given[1])


def _own_airtime(given: Sequence[str], who: Caller) -> Order:
    return Order(Kind.BUY_AIRTIME, who.number, who.currency.minor_of(given[0]))


def _reversal(given: Sequence[str], _: Caller) -> Order:
    return Order(Kind.REVERSAL, "", 0, original=given[0].upper())


def _request(given: Sequence[str], _: Caller) -> Order:
    return Order(Kind.PAY_REQUEST, "", 0, request=int(given[0]))


def _refusal(given: Sequence[str], _: str, __: int, ___: Caller) -> AskRefuse:
    return AskRefuse(int(given[0]))


def _stop(_: Sequence[str], typed: str, __: int, ___: Caller) -> AskStopNumbered:
    return AskStopNumbered(int(typed))


def _new_pin(_: Sequence[str], typed: str, step: int, __: Caller) -> AskChangePin:
    return AskChangePin(typed[:4], typed[4:8], step)


def _block(given: Sequence[str], typed: str, step: int, _: Caller) -> AskBlock:
    return AskBlock(_plain(given[0]).lstrip("+"), typed, step)


def _payment_request(given: Sequence[str], typed: str, step: int, who: Caller) -> AskForPayment:
    return AskForPayment(typed, _plain(given[0]).lstrip("+"), who.currency.minor_of(given[1]), step)


def _redemption(given: Sequence[str], _: Caller) -> Order:
    return Order(Kind.REDEEM_VOUCHER, "", 0, original=given[0].upper(), secret=given[1])


def _refund(given: Sequence[str], who: Caller) -> Order:
    return Order(Kind.REFUND, "", who.currency.minor_of(given[1]), original=given[0].upper())


RETURN_A_PAYMENT = Journey(N_("Return a payment"), (RETURN,), _reversal)
PAY_A_REQUEST = Journey(N_("Pay a request"), (REQUEST,), _request)
_AIRTIME = Menu(
    N_("Buy airtime"),
    N_("Airtime for"),
    (
        Journey(N_("My number"), (_AMOUNT_FIELD,), _own_airtime),
        Journey(N_("Other number"), (_NUMBER, _AMOUNT_FIELD), _payee_and_amount(Kind.BUY_AIRTIME)),
    ),
)
_ACCOUNT = Menu(
    N_("My account"),
    N_("My account"),
    (
        Journey(N_("Last payments"), (), recent=STATEMENT_LINES),
        RETURN_A_PAYMENT,
        PAY_A_REQUEST,
        Journey(
            N_("Refuse a request"),
            (REQUEST,),
            act=_refusal,
            last=YES,
            confirm=N_("Refuse request {given[0]}?"),
            done=N_("The request is refused. Nothing was paid."),
        ),
        Journey(N_("Change PIN"), (), act=_new_pin, last=NEW_PIN, done=N_("Your PIN is changed.")),
        Journey(
            N_("Block an account"),
            (_NUMBER,),
            act=_block,
            done=N_("The account is blocked. Nothing can be paid from it."),
        ),
        Journey(N_("Stop a payment"), (), act=_stop, last=STOP),
    ),
)
_AGENT = Menu(
    N_("Agent"),
    N_("Agent services"),
    (
        Journey(N_("Deposit cash"), (_NUMBER, _AMOUNT_FIELD), _payee_and_amount(Kind.CASH_IN)),
        Journey(N_("Float to agent"), (_AGENT_NUMBER, _AMOUNT_FIELD), _payee_and_amount(Kind.AGENT_FLOAT)),
        Journey(N_("Pay out a voucher"), (_RECEIPT, _SECRET), _redemption),
    ),
)
_BUSINESS = Menu(
    N_("Business"),
    N_("Business services"),
    (
        Journey(N_("Pay a customer"), (_NUMBER, _AMOUNT_FIELD), _payee_and_amount(Kind.MERCHANT_PAYOUT)),
        Journey(N_("Refund a payment"), (_RECEIPT, _AMOUNT_FIELD), _refund),
        Journey(
            N_("Ask for payment"),
            (_NUMBER, _AMOUNT_FIELD),
            act=_payment_request,
            confirm=N_("Ask {given[0]} for {currency} {given[1]}?"),
            done=N_("The customer was asked to pay."),
        ),
    ),
)
HOME = Menu(
    "",
    "Kibubu",
    (
        Journey(N_("Send money"), (_NUMBER, _AMOUNT_FIELD), _payee_and_amount(Kind.SEND_MONEY)),
        Journey(N_("Pay till"), (_TILL, _AMOUNT_FIELD), _payee_and_amount(Kind.PAY_TILL)),
        Journey(N_("Pay bill"), (_PAYBILL, _REFERENCE, _AMOUNT_FIELD), _bill),
        _AIRTIME,
        Journey(N_("Check balance"), ()),
        LanguageChoice(N_("Language")),
        Journey(N_("Withdraw cash"), (_AGENT_NUMBER, _AMOUNT_FIELD), _payee_and_amount(Kind.CASH_OUT)),
        Journey(N_("Send a voucher"), (_NUMBER, _AMOUNT_FIELD), _payee_and_amount(Kind.SEND_TO_UNREGISTERED)),
        _ACCOUNT,
        _AGENT,
        _BUSINESS,
        Journey(N_("Send abroad"), (_NUMBER_ABROAD, _AMOUNT_FIELD), _abroad),
    ),
)


def path_to(journey: Journey, menu: Menu = HOME) -> tuple[str, ...]:
    """What to type from the main menu on."""
    for number, item in enumerate(menu.items, 1):
        below = path_to(journey, item) if isinstance(item, Menu) else ()
        if item is journey or below:
            return (str(number), *below)
    return ()


@dataclass(frozen=True, slots=True)
class Place:
    """Where accepted inputs lead: what is asked next and, once only the PIN is missing, what it is for."""

    field: Field
    journey: Journey | None = None
    given: tuple[str, ...] = ()  # the journey's fields

    @property
    def recent(self) -> int:
        return self.journey.recent if self.journey is not None else 0

    def ask(self, who: Caller, typed: str, step: int) -> Ask:
        """What the last input asks for."""
        if self.journey is None:
            raise RuntimeError("no journey was chosen yet")
        if self.journey.act is not None:
            return self.journey.act(self.given, typed, step, who)
        order = self.order(who)
        return AskBalance(typed, step, self.recent) if order is None else AskPay(order, typed, step)

    def order(self, who: Caller) -> Order | None:
        """None = nothing to pay, or not all of it is known yet."""
        if not self.field.is_secret or self.journey is None or self.journey.order is None:
            return None
        return self.journey.order(self.given, who)


def place_of(accepted: Sequence[str]) -> Place:
    node: Menu | Journey | LanguageChoice = HOME
    for at, text in enumerate(accepted):
        if not isinstance(node, Menu):
            break
        node = node.chosen(text)
        depth = at + 1
    if isinstance(node, Menu):
        return Place(node.field())
    if isinstance(node, LanguageChoice):
        return Place(LANGUAGE)
    given = tuple(accepted[depth:])
    return Place(node.fields[len(given)] if len(given) < len(node.fields) else node.last or PIN, node, given)
