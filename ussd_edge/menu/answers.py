"""This module defines the answers that the menu receives from the ledger and from the session store."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TypeVar

from google.protobuf.message import Message
from kibubu.consents.v1.consents_pb2 import PhoneConsent
from kibubu.overdraft.v1.overdraft_pb2 import GetOverdraftTermsResponse
from kibubu.payments.v1.payments_pb2 import RecentPayment, WaitingVoucher
from kibubu.rails.v1.rails_pb2 import Token
from kibubu.savings.v1.savings_pb2 import GetSavingsTermsResponse
from kibubu.standing_orders.v1.standing_orders_pb2 import StandingOrder
from msgspec import Struct, field

from kibubu_client.taxes import Taxes
from ussd_edge.menu.marks import InputResult
from ussd_edge.menu.orders import Kind, Order

Response = TypeVar("Response", bound=Message)


class ListItem(Struct, frozen=True, gc=False):
    """An item that the customer can choose: a payment request, or a payment that can be stopped or reversed.

    `is_requested` is true if the other party has requested the reversal.
    """

    number: int
    name: str
    amount_minor: int
    is_requested: bool = False
    time_ns: int = 0  # when it was paid
    other_number: str = ""
    receipt: str = ""
    until_ns: int = 0  # the deadline for the operator's decision on the reversal
    is_received: bool = False  # this phone received the payment, and can return it
    reference: str = ""  # the reference of a payment request


class Loan(Struct, frozen=True, gc=False):
    """What a quote shows of a draw besides its amount and its fees."""

    lender_name: str
    due_ns: int
    cap_minor: int
    terms_number: int


class PastPayment(Struct, frozen=True, gc=False):
    """An earlier payment that the menu offers as a shortcut."""

    order: Order
    name: str


class PastPayees(Struct, frozen=True, gc=False):
    payees: tuple[PastPayment, ...] = ()
    tills: tuple[PastPayment, ...] = ()
    billers: tuple[PastPayment, ...] = ()
    last: PastPayment | None = None


class Institution(Struct, frozen=True, gc=False):
    """A biller, a bank or another provider. `prefixes` are those of a provider's phone numbers."""

    id: str
    name: str
    prefixes: tuple[str, ...] = ()


class Rails(Struct, frozen=True, gc=False):
    """What can be paid through partners. The defaults apply to a ledger that has no such list."""

    has_airtime: bool = True
    billers: tuple[Institution, ...] = ()
    wallets: tuple[Institution, ...] = ()
    banks: tuple[Institution, ...] = ()
    products: frozenset[str] = frozenset()  # the optional products that are configured, such as "savings"
    closed: frozenset[str] = frozenset()  # the tariff's missing tables, and the products that take no new business

    def wallet_of(self, msisdn: str) -> Institution | None:
        """Return the provider with the longest prefix of this number, or None."""
        matches = ((len(prefix), one) for one in self.wallets for prefix in one.prefixes if msisdn.startswith(prefix))
        return max(matches, key=lambda match: match[0], default=(0, None))[1]


class Profile(Struct, frozen=True, gc=False):
    """The facts about a phone's account that decide which menu it sees.

    The defaults give the full menu, and apply when the ledger returns no profile.
    """

    is_known: bool = False
    has_account: bool = True
    is_agent: bool = True
    is_business: bool = True
    has_paid: bool = False
    paid_lately_ns: int = 0  # the time of the last payment, if it is recent enough to belong to a dropped session
    is_first_pin_due: bool = False
    is_pin_locked: bool = False
    is_blocked: bool = False  # reported as stolen
    may_register: bool = False
    id_kinds: tuple[str, ...] = ()
    resets_by_id: bool = False
    reset_ready_ns: int = 0  # when a forgotten PIN can be replaced; 0 if no reset was requested
    is_reset_ready: bool = False


class Offer(Struct, frozen=True, gc=False):
    """What a screen showed and what its keys mean.

    The next input is interpreted by this record, not by the current state of the ledger.
    """

    text: str = ""
    choices: dict[str, tuple[str, ...]] = {}  # maps each key to the accepted inputs that it leads to
    fee_minor: int | None = None  # the fee that the PIN authorises; None if the screen did not ask for a PIN
    earlier_ns: int = 0  # the time of an identical earlier payment that the screen warned about
    pin_page: int = 0  # the page that asks for the PIN
    refusal: str = ""
    field_index: int = 0  # after a refusal, the index of the field that is asked again
    # If set, the screen showed the quote for these accepted inputs instead. Edges of all releases read the stored name.
    redirect: tuple[str, ...] = field(default=(), name="goes_on")
    disputable: str = ""  # the receipt of a reversal that this phone can dispute
    asked_name: str = ""  # the name of the recipient from whom a reversal is requested
    payee_account: int = 0  # the PIN pays only this account, even if the number has changed hands
    hides_name: bool = False  # the payee's name was withheld, so a refusal must not show it either
    quote_digest: int = 0  # identifies the terms of the standing order that the PIN approves
    borrow_minor: int = 0  # the PIN borrows at most this much, for at most this fee
    borrow_fee_minor: int = 0
    borrow_terms: tuple[int, int] | None = None  # the number of the terms, and the highest daily fee

    @property
    def asks_again(self) -> bool:
        """Whether the screen asked to confirm a duplicate payment.

        A PIN does not count as that confirmation, because people type it without reading.
        """
        return bool(self.earlier_ns and self.choices)


class Answer(Struct, gc=False):
    """The answer to any query of the menu.

    `status` is a PaymentStatus name, or UNKNOWN or NOT_APPLIED if the ledger did not answer. Frequent callers assign
    the fields, because the constructor searches all fields for each keyword.
    """

    status: str
    payee_name: str = ""
    fee_minor: int = 0
    balance_minor: int = 0
    available_minor: int = 0
    tries_left: int = 0
    receipt: str = ""
    recent: Sequence[RecentPayment] = ()
    amount_minor: int = 0  # the amount, for an order that names none, such as a reversal
    secret: str = ""  # a voucher's withdrawal code
    waiting: tuple[ListItem, ...] = ()
    question: int = 0  # with CHALLENGED, the step-up challenge as a kibubu.payments.v1.Question number
    gets_minor: int = 0  # what the recipient abroad receives, in `currency`
    currency: str = ""
    rate: str = ""
    until_ns: int = 0  # when the quote expires, a reversal is decided, or the wait for a new PIN is over
    time_ns: int = 0  # when the ledger decided the payment
    stop_s: int = 0  # for how many seconds the payment could be stopped when it was made
    left_s: int = 0  # how many of those seconds are left
    limit_minor: int = 0  # the payer's limit that caused the refusal; 0 if unknown
    left_minor: int = 0  # what the payer can still pay today
    asked_name: str = ""  # the name of the recipient who must agree to a reversal
    payee_number: str = ""  # the number of `asked_name` if that is set, otherwise of `payee_name`
    payee_account: int = 0
    hides_name: bool = False  # the payer has looked up too many names without paying
    request_kind: int = 0  # the payment kind of a payment request
    request_reference: str = ""  # the account or order number in a payment request
    requester_name: str = ""  # the business that asks for a transfer to somebody else
    requester_number: str = ""
    earlier_ns: int = 0  # the time of an identical payment in the last few minutes
    wait_until_ns: int = 0  # the end of the payment's wait, or of the wait for `waiting_minor`
    waiting_minor: int = 0  # received, but not yet available
    has_minor: int | None = None  # the available balance, if it is insufficient
    commission_minor: int = 0
    vouchers: Sequence[WaitingVoucher] = ()
    consents: Sequence[PhoneConsent] = ()
    standing_orders: Sequence[StandingOrder] = ()
    savings_terms: GetSavingsTermsResponse | None = None
    payable_as: tuple[tuple[Kind, str], ...] = ()  # the payment kinds and numbers by which a number's owner can be paid
    profile: Profile = Profile()
    past_payees: PastPayees = PastPayees()
    permit: str = ""
    age_years_min: int = 0
    offer: Offer | None = None
    result: InputResult | None = None
    digest: str = ""
    borrow_minor: int = 0  # what the overdraft would pay, or has paid
    borrow_fee_minor: int = 0
    borrow_daily_fee_minor: int = 0
    loan: Loan | None = None
    overdraft_terms: GetOverdraftTermsResponse | None = None
    hides_balance: bool = False  # a retry came without the right PIN
    institution_name: str = ""
    rails: Rails = Rails()
    response: Message | None = None  # for the journeys that read it themselves
    purchases: Sequence[Token] = ()
    taxes: Taxes = ()  # within `fee_minor`
    warning: int = 0  # with `question`, a kibubu.payments.v1.FraudWarning number

    def response_as(self, response_type: type[Response]) -> Response:
        """Return the ledger's response, or an empty one if the ledger did not answer."""
        assert self.response is None or isinstance(self.response, response_type)
        return response_type() if self.response is None else self.response


# After these statuses nothing was paid, and a new quote is shown.
NEW_QUOTE = frozenset({"quote_has_expired", "quote_malformed", "price_has_changed"})
UNKNOWN, NOT_APPLIED = "unknown", "not_applied"
UNANSWERED = (UNKNOWN, NOT_APPLIED)
NO_CASH = "amount_has_cents"  # the menu's own refusal of a withdrawal or deposit with cents
NOT_MADE = "not_made"
STOPPABLE = "may_still_be_stopped"  # the money is reserved, and the payee does not have it yet
WAS_STOPPED = "was_stopped"
PROCESSING = "provider_has_not_answered"  # the money is reserved until the partner confirms delivery or failure
NOT_DELIVERED = "not_delivered"  # the partner failed, and the money is back
MAY_BE_STOPPED = "may_be_stopped"  # the outcome of the screen that offers to stop a payment
SESSION_LOST = "session_lost"  # this step pays nothing, because it might be a retry
CHALLENGED = "payment_challenged"  # a step-up challenge is pending, and nothing was paid yet
