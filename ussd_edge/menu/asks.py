"""This module defines the queries and commands that the pure menu yields, and that the edge carries out."""

from __future__ import annotations

from collections.abc import Generator
from dataclasses import dataclass, field
from typing import TypeVar

from msgspec import Struct

from ussd_edge.menu.answers import Answer, Offer, StandingOrder
from ussd_edge.menu.marks import InputResult
from ussd_edge.menu.orders import Kind, Order


class AskQuote(Struct, frozen=True, gc=False):
    """Quote an order.

    `screen` is the number of inputs before the screen that shows the quote. The same `screen` gets the same quote
    again.
    """

    order: Order
    screen: int = 0


@dataclass(frozen=True, slots=True)
class AskFirstQuote:
    """Look up the quote that a screen first showed, if it was a refusal or a duplicate warning.

    Otherwise the status is NOT_MADE.
    """

    order: Order
    screen: int


@dataclass(slots=True)
class AskPay:
    """Make a payment.

    `step` is the index of the PIN among the session's inputs, and the same step is the same payment. `screen`
    identifies the screen whose quote the PIN authorises.
    """

    order: Order
    pin: str
    step: int
    screen: int = 0
    offer: Offer | None = field(default=None, compare=False)  # that screen's offer, if it is still stored
    is_newest: bool = field(default=True, compare=False)  # false if an earlier request has answered this PIN


@dataclass(frozen=True, slots=True)
class AskAnswerChallenge:
    """Answer a payment's step-up challenge. `step` is the index of the payment's PIN, which identifies it."""

    order: Order
    answer: str
    step: int
    screen: int = 0
    offer: Offer | None = field(default=None, compare=False)  # that screen's offer, if it is still stored


@dataclass(frozen=True, slots=True)
class AskPaymentState:
    """Look up the state of a stoppable payment. `step` is the index of its PIN."""

    order: Order
    step: int


@dataclass(frozen=True, slots=True)
class AskDroppedPayment:
    """Look up the payment of a session that dropped at the PIN. The status is NOT_MADE if the ledger has none."""

    order: Order
    step: int


@dataclass(frozen=True, slots=True)
class AskStop:
    """Stop the payment whose PIN was at `step`."""

    order: Order
    step: int


@dataclass(frozen=True, slots=True)
class AskStoppable:
    """List this phone's payments that can still be stopped."""


@dataclass(frozen=True, slots=True)
class AskStopNumbered:
    """Stop the payment that is listed under this number."""

    number: int


@dataclass(frozen=True, slots=True)
class AskBalance:
    """Read the balance, and the last `recent` payments."""

    pin: str
    step: int
    recent: int = 0
    with_vouchers: bool = False


@dataclass(frozen=True, slots=True)
class AskPaymentRequests:
    """List this phone's pending payment requests."""


@dataclass(frozen=True, slots=True)
class AskReturnable:
    """List the payments that this phone can return or request a reversal of."""


@dataclass(frozen=True, slots=True)
class AskDeclineRequest:
    """Decline a payment request."""

    request: int


@dataclass(frozen=True, slots=True)
class AskForPayment:
    """Send a business's payment request to a customer. The same step is the same request and the same PIN attempt."""

    pin: str
    payer: str
    amount_minor: int
    step: int


@dataclass(frozen=True, slots=True)
class AskCheckCustomer:
    """Check, as an agent, the ID number of a customer who wants to withdraw."""

    number: str
    id_number: str
    pin: str
    step: int


@dataclass(frozen=True, slots=True)
class AskOwnLimit:
    """Read this phone's own limit, after changing it unless `limit_minor` is None. 0 removes it."""

    limit_minor: int | None
    pin: str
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


@dataclass(slots=True)
class AskReportFraud:
    """Report fraud on the account of this number. `proof` is that account's PIN, or its owner's ID number.

    A takeover has `since_s`. A scam has a `payee`, which may be a receipt, or nothing for the last payment.
    """

    number: str
    proof: str
    is_pin: bool
    step: int
    since_s: int = 0
    payee: str = ""


class AskSavingsTerms(Struct, frozen=True, gc=False):
    """Read the terms of savings."""


@dataclass(frozen=True, slots=True)
class AskManageSavings:
    """Read or change this phone's savings."""

    action: str
    pin: str
    step: int
    lock_days: int = 0
    target_minor: int = 0


class AskProfile(Struct, frozen=True, gc=False):
    """Read this phone's profile."""


class AskRails(Struct, frozen=True, gc=False):
    """List the billers, banks and other providers that can be paid."""


@dataclass(frozen=True, slots=True)
class AskTokens:
    """List this phone's latest prepaid tokens."""


class AskPastPayees(Struct, frozen=True, gc=False):
    """List this phone's frequent payees."""

    only: Kind | None = None


@dataclass(frozen=True, slots=True)
class AskIdentity:
    """Look up whether a number belongs to a customer, a till, a paybill or an agent."""

    number: str


@dataclass(frozen=True, slots=True)
class AskDispute:
    """Dispute the reversal that has this receipt."""

    receipt: str


@dataclass(frozen=True, slots=True)
class AskForgetBiller:
    paybill: str
    reference: str


@dataclass(frozen=True, slots=True)
class AskCheckPin:
    """Verify the old PIN, to get a permit for setting a new one."""

    pin: str
    step: int


@dataclass(frozen=True, slots=True)
class AskCheckId:
    """Verify the ID number, to get a permit for setting a first or forgotten PIN."""

    id_number: str
    step: int


@dataclass(frozen=True, slots=True)
class AskSetPin:
    permit: str
    new_pin: str
    step: int
    validate_only: bool = False


@dataclass(frozen=True, slots=True)
class AskRegister:
    """Register a customer.

    `given` holds the number, name, ID type, ID number and date of birth, as far as they have been entered.
    """

    given: tuple[str, ...]
    by_agent: bool
    language: str
    pin: str
    step: int
    validate_only: bool = False


@dataclass(frozen=True, slots=True)
class AskCancel:
    """Cancel this phone's pending registration or PIN reset."""

    step: int


@dataclass(frozen=True, slots=True)
class AskStandingOrders:
    """List this phone's standing orders that have not ended."""


@dataclass(frozen=True, slots=True)
class AskQuoteStandingOrder:
    order: StandingOrder


@dataclass(frozen=True, slots=True)
class AskCreateStandingOrder:
    order: StandingOrder
    pin: str
    screen: int
    quote_digest: int


@dataclass(frozen=True, slots=True)
class AskChangeStandingOrder:
    """Give an order the state active, paused or cancelled. Only the first needs the other fields."""

    number: int
    state: str
    pin: str = ""
    screen: int = 0
    quote_digest: int = 0


@dataclass(frozen=True, slots=True)
class AskConsents:
    """List this phone's pending and active consents."""


@dataclass(frozen=True, slots=True)
class AskApproveConsent:
    number: int
    pin: str
    step: int


@dataclass(frozen=True, slots=True)
class AskEndConsent:
    number: int


@dataclass(frozen=True, slots=True)
class AskOverdraftTerms:
    """Read what a customer is shown before opting in."""


@dataclass(frozen=True, slots=True)
class AskOverdraft:
    """Read the overdraft, after opting in or out unless `opts_in` is None."""

    pin: str
    step: int
    opts_in: bool | None


class AskOffer(Struct, frozen=True, gc=False):
    """Read a screen's stored offer. If the screen has none yet, `keep` is stored as its offer."""

    screen: int
    about: Order | str
    keep: Offer | None = None


@dataclass(frozen=True, slots=True)
class AskInputResult:
    """Read the stored result of an input, or store `keep` as its result.

    `typed` holds the accepted inputs followed by this one.
    """

    step: int
    typed: tuple[str, ...]
    keep: InputResult | None = None


@dataclass(frozen=True, slots=True)
class AskDigest:
    """Compute a keyed hash of a PIN that is valid only in this session."""

    pin: str


AskOfList = AskPaymentRequests | AskReturnable | AskStoppable | AskConsents | AskTokens
AskOfHint = AskProfile | AskRails | AskPastPayees | AskIdentity  # the menu works without these if the ledger is slow
AskOfStop = AskPaymentState | AskDroppedPayment | AskStop | AskStoppable | AskStopNumbered
AskOfPayment = AskQuote | AskFirstQuote | AskPay | AskAnswerChallenge | AskOfStop
AskOfRequest = AskPaymentRequests | AskDeclineRequest | AskForPayment
AskOfAccount = (
    AskBalance
    | AskReturnable
    | AskDispute
    | AskPastPayees
    | AskIdentity
    | AskForgetBiller
    | AskTokens
    | AskOfRequest
    | AskCheckCustomer
    | AskOwnLimit
)
AskOfCustomer = (
    AskChangePin | AskBlock | AskReportFraud | AskCheckPin | AskCheckId | AskSetPin | AskRegister | AskCancel
)
AskOfSavings = AskSavingsTerms | AskManageSavings
AskOfStandingOrder = AskStandingOrders | AskQuoteStandingOrder | AskCreateStandingOrder | AskChangeStandingOrder
AskOfConsent = AskConsents | AskApproveConsent | AskEndConsent
AskOfMemory = AskOffer | AskInputResult | AskDigest  # the edge answers these without the ledger
Ask = (
    AskOfStandingOrder
    | AskOfPayment
    | AskOverdraft
    | AskOverdraftTerms
    | AskOfAccount
    | AskOfCustomer
    | AskOfConsent
    | AskOfSavings
    | AskProfile
    | AskRails
    | AskOfMemory
)

Result = TypeVar("Result")
Asking = Generator[Ask, Answer, Result]
