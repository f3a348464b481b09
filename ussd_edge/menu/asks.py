"""What the menu wants to know or to have done, and what it shows: the line between the pure menu and the network."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import IntEnum

from ussd_edge.menu.marks import Input
from ussd_edge.septets import SCREEN_SEPTETS_MAX, shortened


class Kind(IntEnum):
    """The numbers of kibubu.payments.v1.PaymentKind."""

    SEND_MONEY = 1
    PAY_TILL = 2
    PAY_BILL = 3
    BUY_AIRTIME = 4
    SEND_TO_UNREGISTERED = 6
    CASH_IN = 7
    CASH_OUT = 8
    AGENT_FLOAT = 9
    MERCHANT_PAYOUT = 10
    REDEEM_VOUCHER = 11
    REVERSAL = 12
    REFUND = 13
    REMITTANCE = 14
    PAY_REQUEST = 15


@dataclass(frozen=True, slots=True)
class Order:
    """What a person wants to be paid. `original`: the receipt of what is to go back, or its number in the phone's list,
    or the receipt of the voucher that is to be paid out with its `secret`; then no amount = all of it."""

    kind: Kind
    payee: str
    amount_minor: int
    reference: str = ""
    original: str = ""
    secret: str = ""
    request: int = 0  # the customer's number of a request to pay, which says all the rest
    to_currency: str = ""  # of money that goes abroad


@dataclass(frozen=True, slots=True)
class AskQuote:
    """`screen`: how many inputs lead to the screen that shows the answer; asked for again, it shows the same one."""

    order: Order
    screen: int = 0


@dataclass(frozen=True, slots=True)
class AskPay:
    """`step` is the place of the PIN among the session's inputs: the same step is the same payment. `screen`: which
    one showed the quote that the PIN is for."""

    order: Order
    pin: str
    step: int
    screen: int = 0


@dataclass(frozen=True, slots=True)
class AskAnswer:
    """What the payer answers to the question about an order; `step` is the place of its PIN, for it is that payment."""

    order: Order
    answer: str
    step: int
    screen: int = 0


@dataclass(frozen=True, slots=True)
class AskMade:
    """What has become of a payment that could be stopped; `step` is the place of its PIN."""

    order: Order
    step: int


@dataclass(frozen=True, slots=True)
class AskLeft:
    """Whether the payment of a session that dropped at its PIN was made; NOT_MADE if the ledger has none."""

    order: Order
    step: int


@dataclass(frozen=True, slots=True)
class AskStop:
    """Stop the payment whose PIN was at `step`."""

    order: Order
    step: int


@dataclass(frozen=True, slots=True)
class AskStoppable:
    """Which payments of this phone may still be stopped."""


@dataclass(frozen=True, slots=True)
class AskStopNumbered:
    """Stop the payment that is listed under this number."""

    number: int


@dataclass(frozen=True, slots=True)
class AskBalance:
    """`recent`: how many of the last payments are wanted, too."""

    pin: str
    step: int
    recent: int = 0


@dataclass(frozen=True, slots=True)
class AskWaiting:
    """Which requests to pay wait for this phone."""


@dataclass(frozen=True, slots=True)
class AskReturnable:
    """What this phone may give back or ask back."""


@dataclass(frozen=True, slots=True)
class AskRefuse:
    """Refuse a request to pay."""

    request: int


@dataclass(frozen=True, slots=True)
class AskForPayment:
    """A business asks a customer to pay; the same step is the same request, and the same try of the PIN."""

    pin: str
    payer: str
    amount_minor: int
    step: int


@dataclass(frozen=True, slots=True)
class AskChangePin:
    pin: str
    new_pin: str
    step: int


@dataclass(frozen=True, slots=True)
class AskBlock:
    """Block all payments from the account of this number; the PIN is that account's."""

    number: str
    pin: str
    step: int


AskOfList = AskWaiting | AskReturnable | AskStoppable
AskOfStop = AskMade | AskLeft | AskStop | AskStoppable | AskStopNumbered
AskOfRequest = AskWaiting | AskReturnable | AskRefuse | AskForPayment
Ask = AskAnswer | AskOfStop | AskOfRequest | AskChangePin | AskBlock | AskQuote | AskPay | AskBalance


@dataclass(frozen=True, slots=True)
class Recent:
    """A past payment; a negative amount went out."""

    timestamp_ns: int
    amount_minor: int
    name: str


@dataclass(frozen=True, slots=True)
class Waiting:
    """An item of a list that this phone can choose from: a request to pay, or a payment that can be stopped or
    returned. `is_requested`: the other party has asked for that."""

    number: int
    name: str
    amount_minor: int
    is_requested: bool = False
    time_ns: int = 0  # when it was paid


@dataclass(frozen=True, slots=True)
class Answer:
    """`status` is a PaymentStatus name, or UNKNOWN or NOT_APPLIED where there was no answer."""

    status: str
    payee_name: str = ""
    fee_minor: int = 0
    balance_minor: int = 0
    available_minor: int = 0
    tries_left: int = 0
    receipt: str = ""
    recent: tuple[Recent, ...] = ()
    amount_minor: int = 0  # where the order names none: what a reversal is of
    secret: str = ""  # of a voucher
    waiting: tuple[Waiting, ...] = ()
    question: int = 0  # with CHALLENGED: what the payer must answer first, a number of kibubu.payments.v1.Question
    gets_minor: int = 0  # what the receiver abroad gets, in `currency`
    currency: str = ""
    rate: str = ""
    until_ns: int = 0  # when the quote expires
    time_ns: int = 0  # when it was decided
    stop_s: int = 0  # of a payment that could be stopped when it was made: how long
    left_s: int = 0  # ... and how much of that is left
    limit_minor: int = 0  # refused by a limit of the payer's: which number, 0 = this is not known
    left_minor: int = 0  # ... and what can still be paid today
    asked_name: str = ""  # who has the money that is to go back, and is asked first


NEW_QUOTE = frozenset(
    {"quote_has_expired", "quote_malformed", "price_has_changed"}
)  # nothing was paid: another is shown
# Whatever is typed for a PIN then, none is compared and nothing is paid: so the screen may stay, with a way back.
REFUSED_BEFORE_PIN = frozenset({
    "payee_not_found", "payee_is_no_customer", "payer_is_payee", "payee_closed", "payee_frozen",
    "amount_outside_tariff", "payee_is_registered", "original_not_found", "original_is_not_reversible",
    "reversals_exceed_original",
    "reversal_window_is_over", "payer_is_no_party_of_the_original", "voucher_not_found",
})  # fmt: skip
UNKNOWN, NOT_APPLIED = "unknown", "not_applied"
NOT_MADE = "not_made"
STOPPABLE = "may_still_be_stopped"  # the money is reserved, and nobody else has it yet
WAS_STOPPED = "was_stopped"
MAY_BE_STOPPED = "may_be_stopped"  # the outcome of a screen behind such a payment
SESSION_LOST = "session_lost"  # this step pays nothing, because it might be a retry
CHALLENGED = "payment_challenged"  # nothing was paid yet


@dataclass(frozen=True, slots=True)
class Screen:
    text: str
    ends: bool
    outcome: str  # for the metrics: continue, or how it ended
    path: tuple[Input, ...] = field(default=(), compare=False)  # the inputs that led here, without PINs
    language: str = ""
    depth: int = 0  # how many of them would be lost if the session dropped

    @property
    def fitted(self) -> str:
        """The text as every phone can show it, within one screen."""
        return shortened(self.text, SCREEN_SEPTETS_MAX)
