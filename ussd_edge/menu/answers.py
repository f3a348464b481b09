"""What the menu hears back from the ledger and from the edge's memory."""

from __future__ import annotations

from dataclasses import dataclass

from msgspec import Struct

from ussd_edge.menu.marks import Turn
from ussd_edge.menu.orders import Kind, Order


@dataclass(frozen=True, slots=True)
class Recent:
    """A past payment; a negative amount went out."""

    timestamp_ns: int
    amount_minor: int
    name: str
    number: str = ""
    kind: int = 0
    waits: bool = False
    commission_minor: int = 0


@dataclass(frozen=True, slots=True)
class Waiting:
    """An item of a list that this phone can choose from: a request to pay, or a payment that can be stopped or
    returned. `is_requested`: the other party has asked for that."""

    number: int
    name: str
    amount_minor: int
    is_requested: bool = False
    time_ns: int = 0  # when it was paid
    other_number: str = ""
    receipt: str = ""
    until_ns: int = 0  # when the operator decides about it
    is_received: bool = False  # it was paid to this phone, which can give it back
    reference: str = ""  # of a request to pay


@dataclass(frozen=True, slots=True)
class Voucher:
    number: str
    amount_minor: int
    secret: str
    is_locked: bool = False


@dataclass(frozen=True, slots=True)
class Consent:
    """A mandate, link or code that waits for this phone or is in force. Zero or empty = no such bound."""

    number: int
    name: str
    business_number: str
    waits: bool
    is_code: bool
    may_pull: bool
    may_push: bool
    may_read: bool
    amount_max_minor: int
    is_amount_exact: bool
    payments_max: int
    every_days: int
    every_months: int
    start_date: str
    end_date: str
    lifetime_s: int
    first_due_date: str = ""  # set where payments are due on a day such as the last Friday of the month


class Habit(Struct, frozen=True, gc=False):
    """An earlier payment that may be made again."""

    order: Order
    name: str


class Habits(Struct, frozen=True, gc=False):
    payees: tuple[Habit, ...] = ()
    tills: tuple[Habit, ...] = ()
    billers: tuple[Habit, ...] = ()
    last: Habit | None = None


class Profile(Struct, frozen=True, gc=False):
    """Whose phone it is. The defaults give the plain menu, for a ledger that does not say."""

    is_known: bool = False
    has_account: bool = True
    is_agent: bool = True
    is_business: bool = True
    has_paid: bool = False
    paid_lately_ns: int = 0  # when it last paid, if a dropped session may be as old
    is_first_pin_due: bool = False
    is_pin_locked: bool = False
    is_blocked: bool = False  # reported as stolen
    may_register: bool = False
    id_kinds: tuple[str, ...] = ()
    resets_by_id: bool = False
    reset_ready_ns: int = 0  # when a forgotten PIN can be replaced; 0 = nobody has asked for that
    is_reset_ready: bool = False


class Offer(Struct, frozen=True, gc=False):
    """What a screen said and what its keys stand for. The next input is read by this, not by the ledger."""

    text: str = ""
    choices: dict[str, tuple[str, ...]] = {}  # by key, the accepted inputs that it leads to
    fee_minor: int | None = None  # a PIN pays, at this fee; None = no PIN was asked for
    earlier_ns: int = 0  # it said that the same was paid then
    pin_page: int = 0  # which of its pages asks for the PIN
    refusal: str = ""
    field_index: int = 0  # with a refusal: which of the journey's fields is asked again
    goes_on: tuple[str, ...] = ()  # it showed the quote of these accepted inputs instead
    disputable: str = ""  # the receipt of a payment that is asked back
    asked_name: str = ""  # who is asked to give money back
    payee_account: int = 0  # the PIN pays only this account, even if the number has changed hands
    hides_name: bool = False  # the payee's name was withheld, so a refusal must not show it either

    @property
    def asks_again(self) -> bool:
        """Whether it wanted a yes for a second payment: a PIN is typed without looking."""
        return bool(self.earlier_ns and self.choices)


class Answer(Struct, gc=False):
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
    secret: str = ""  # of a voucher, or an authorisation code
    waiting: tuple[Waiting, ...] = ()
    question: int = 0  # with CHALLENGED: what the payer must answer first, a number of kibubu.payments.v1.Question
    gets_minor: int = 0  # what the receiver abroad gets, in `currency`
    currency: str = ""
    rate: str = ""
    until_ns: int = 0  # when the quote expires, a reversal is decided, or the wait for a new PIN is over
    time_ns: int = 0  # when it was decided
    stop_s: int = 0  # of a payment that could be stopped when it was made: how long
    left_s: int = 0  # ... and how much of that is left
    limit_minor: int = 0  # refused by a limit of the payer's: which number, 0 = this is not known
    left_minor: int = 0  # ... and what can still be paid today
    asked_name: str = ""  # who has the money that is to go back, and is asked first
    payee_number: str = ""  # beside `asked_name` if there is one, else beside `payee_name`
    payee_account: int = 0
    hides_name: bool = False  # the payer has looked up too many names without paying
    request_kind: int = 0  # what a request to pay is paid as
    request_reference: str = ""  # the account or order for which a request to pay asks
    requester_name: str = ""  # the business that asks for a transfer to somebody else
    requester_number: str = ""
    earlier_ns: int = 0  # when the same was paid, in the last minutes
    has_minor: int | None = None  # what there is, where it is too little
    commission_minor: int = 0
    vouchers: tuple[Voucher, ...] = ()
    consents: tuple[Consent, ...] = ()
    payable_as: tuple[tuple[Kind, str], ...] = ()  # how a number's owner is paid, and under which number
    profile: Profile = Profile()
    habits: Habits = Habits()
    permit: str = ""
    age_years_min: int = 0
    offer: Offer | None = None
    turn: Turn | None = None
    digest: str = ""
    hides_balance: bool = False  # a retry came without the right PIN


NEW_QUOTE = frozenset(
    {"quote_has_expired", "quote_malformed", "price_has_changed"}
)  # nothing was paid: another is shown
UNKNOWN, NOT_APPLIED = "unknown", "not_applied"
NO_CASH = "amount_has_cents"  # the menu's own refusal of a withdrawal or deposit
NOT_MADE = "not_made"
STOPPABLE = "may_still_be_stopped"  # the money is reserved, and nobody else has it yet
WAS_STOPPED = "was_stopped"
MAY_BE_STOPPED = "may_be_stopped"  # the outcome of a screen behind such a payment
SESSION_LOST = "session_lost"  # this step pays nothing, because it might be a retry
CHALLENGED = "payment_challenged"  # nothing was paid yet
