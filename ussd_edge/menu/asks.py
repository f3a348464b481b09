"""This module defines the queries and commands that the pure menu yields, and that the edge carries out."""

from __future__ import annotations

from collections.abc import Generator
from dataclasses import dataclass, field
from typing import TypeVar

from kibubu.standing_orders.v1.standing_orders_pb2 import OrderState, Terms
from msgspec import Struct

from ussd_edge.menu.answers import Answer, Offer
from ussd_edge.menu.marks import InputResult
from ussd_edge.menu.orders import Kind, Order


class AskQuote(Struct, frozen=True, gc=False):
    """Quote an order.

    `screen` is the number of inputs before the screen that shows the quote. The same `screen` gets the same quote
    again.
    """

    order: Order
    screen: int = 0


class AskFirstQuote(Struct, frozen=True, gc=False):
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


class AskPaymentState(Struct, frozen=True, gc=False):
    """Look up the state of a stoppable payment. `step` is the index of its PIN."""

    order: Order
    step: int


class AskDroppedPayment(Struct, frozen=True, gc=False):
    """Look up the payment of a session that dropped at the PIN. The status is NOT_MADE if the ledger has none."""

    order: Order
    step: int


class AskStop(Struct, frozen=True, gc=False):
    """Stop the payment whose PIN was at `step`."""

    order: Order
    step: int


class AskStoppable(Struct, frozen=True, gc=False):
    """List this phone's payments that can still be stopped."""


class AskStopNumbered(Struct, frozen=True, gc=False):
    """Stop the payment that is listed under this number."""

    number: int


class AskBalance(Struct, frozen=True, gc=False):
    """Read the balance, and the last `recent` payments."""

    pin: str
    step: int
    recent: int = 0
    with_vouchers: bool = False


class AskPaymentRequests(Struct, frozen=True, gc=False):
    """List this phone's pending payment requests."""


class AskReturnable(Struct, frozen=True, gc=False):
    """List the payments that this phone can return or request a reversal of."""


class AskDeclineRequest(Struct, frozen=True, gc=False):
    """Decline a payment request."""

    request: int


class AskForPayment(Struct, frozen=True, gc=False):
    """Send a business's payment request to a customer. The same step is the same request and the same PIN attempt."""

    pin: str
    payer: str
    amount_minor: int
    step: int


class AskCheckCustomer(Struct, frozen=True, gc=False):
    """Check, as an agent, the ID number of a customer who wants to withdraw."""

    number: str
    id_number: str
    pin: str
    step: int


class AskOwnLimit(Struct, frozen=True, gc=False):
    """Read this phone's own limit, after changing it unless `limit_minor` is None. 0 removes it."""

    limit_minor: int | None
    pin: str
    step: int


class AskChangePin(Struct, frozen=True, gc=False):
    pin: str
    new_pin: str
    step: int


class AskBlock(Struct, frozen=True, gc=False):
    """Block all payments from the account of this number; the PIN is that account's."""

    number: str
    pin: str
    step: int


class AskReportFraud(Struct, frozen=True, gc=False):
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


class AskManageSavings(Struct, frozen=True, gc=False):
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


class AskTokens(Struct, frozen=True, gc=False):
    """List this phone's latest prepaid tokens."""


class AskPastPayees(Struct, frozen=True, gc=False):
    """List this phone's frequent payees."""

    only: Kind | None = None


class AskIdentity(Struct, frozen=True, gc=False):
    """Look up whether a number belongs to a customer, a till, a paybill or an agent."""

    number: str


class AskDispute(Struct, frozen=True, gc=False):
    """Dispute the reversal that has this receipt."""

    receipt: str


class AskForgetBiller(Struct, frozen=True, gc=False):
    paybill: str
    reference: str


class AskCheckPin(Struct, frozen=True, gc=False):
    """Verify the old PIN, to get a permit for setting a new one."""

    pin: str
    step: int


class AskCheckId(Struct, frozen=True, gc=False):
    """Verify the ID number, to get a permit for setting a first or forgotten PIN."""

    id_number: str
    step: int


class AskSetPin(Struct, frozen=True, gc=False):
    permit: str
    new_pin: str
    step: int
    validate_only: bool = False


class AskRegister(Struct, frozen=True, gc=False):
    """Register a customer.

    `given` holds the number, name, ID type, ID number and date of birth, as far as they have been entered.
    """

    given: tuple[str, ...]
    by_agent: bool
    language: str
    pin: str
    step: int
    validate_only: bool = False


class AskCancel(Struct, frozen=True, gc=False):
    """Cancel this phone's pending registration or PIN reset."""

    step: int


class AskStandingOrders(Struct, frozen=True, gc=False):
    """List this phone's standing orders that have not ended."""


class AskQuoteStandingOrder(Struct, frozen=True, gc=False):
    terms: Terms


class AskCreateStandingOrder(Struct, frozen=True, gc=False):
    terms: Terms
    pin: str
    screen: int
    quote_digest: int


class AskChangeStandingOrder(Struct, frozen=True, gc=False):
    """Give an order the state active, paused or cancelled. Only the first needs the other fields."""

    number: int
    state: OrderState.ValueType
    pin: str = ""
    screen: int = 0
    quote_digest: int = 0


class AskConsents(Struct, frozen=True, gc=False):
    """List this phone's pending and active consents."""


class AskApproveConsent(Struct, frozen=True, gc=False):
    number: int
    pin: str
    step: int


class AskEndConsent(Struct, frozen=True, gc=False):
    number: int


class AskOverdraftTerms(Struct, frozen=True, gc=False):
    """Read what a customer is shown before opting in."""


class AskOverdraft(Struct, frozen=True, gc=False):
    """Read the overdraft, after opting in or out unless `opts_in` is None."""

    pin: str
    step: int
    opts_in: bool | None


class AskOffer(Struct, frozen=True, gc=False):
    """Read a screen's stored offer. If the screen has none yet, `to_store` is stored as its offer."""

    screen: int
    about: Order | str
    to_store: Offer | None = None


class AskInputResult(Struct, frozen=True, gc=False):
    """Read the stored result of an input, or store `to_store` as its result.

    `typed` holds the accepted inputs followed by this one.
    """

    step: int
    typed: tuple[str, ...]
    to_store: InputResult | None = None


class AskDigest(Struct, frozen=True, gc=False):
    """Compute a keyed hash of a PIN that is valid only in this session."""

    pin: str


AskOfList = AskPaymentRequests | AskReturnable | AskStoppable | AskConsents | AskTokens
AskOfHint = AskProfile | AskRails | AskPastPayees | AskIdentity  # the menu works without these if the ledger is slow
AskOfStop = AskPaymentState | AskDroppedPayment | AskStop | AskStoppable | AskStopNumbered
AskOfPayment = AskQuote | AskFirstQuote | AskPay | AskAnswerChallenge | AskOfStop
AskOfRequest = AskPaymentRequests | AskDeclineRequest | AskForPayment
AskOfLookUp = AskReturnable | AskPastPayees | AskIdentity | AskTokens
AskOfAccount = AskOfLookUp | AskOfRequest | AskBalance | AskDispute | AskForgetBiller | AskCheckCustomer | AskOwnLimit
AskOfPin = AskChangePin | AskCheckPin | AskCheckId | AskSetPin
AskOfCustomer = AskOfPin | AskBlock | AskReportFraud | AskRegister | AskCancel
AskOfStandingOrder = AskStandingOrders | AskQuoteStandingOrder | AskCreateStandingOrder | AskChangeStandingOrder
AskOfConsent = AskConsents | AskApproveConsent | AskEndConsent
AskOfProduct = AskOfConsent | AskSavingsTerms | AskManageSavings | AskOverdraftTerms | AskOverdraft
AskOfMemory = AskOffer | AskInputResult | AskDigest  # the edge answers these without the ledger
AskOfTerms = AskQuote | AskQuoteStandingOrder | AskSavingsTerms | AskOverdraftTerms
AskOfRead = AskOfTerms | AskOfHint | AskOfList | AskStandingOrders
# The requests of these have IDs from StepIds.of, which must know whether the gateway has reused the session's ID.
AskWithRequestId = (
    AskBalance | AskForPayment | AskCheckCustomer | AskOwnLimit | AskApproveConsent | AskManageSavings | AskOverdraft
    | AskOfCustomer | AskOfStandingOrder
)  # fmt: skip
AskOfLedger = AskProfile | AskRails | AskOfAccount | AskOfCustomer | AskOfProduct | AskOfStandingOrder
Ask = AskOfLedger | AskOfPayment | AskOfMemory
Result = TypeVar("Result")
Asking = Generator[Ask, Answer, Result]
