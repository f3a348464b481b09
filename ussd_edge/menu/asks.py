"""This module defines the queries and commands that the pure menu yields, and that the edge carries out."""

from __future__ import annotations

from collections.abc import Generator
from dataclasses import dataclass, field
from typing import TypeVar

from google.protobuf.message import Message
from kibubu.standing_orders.v1.standing_orders_pb2 import Terms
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


class AskCall(Struct, frozen=True, gc=False):
    """Send a request that a journey has built. `ussd_edge/ledger/calls.py` lists the possible requests.

    The edge derives the request's ID from `step` and `purpose`, so the same step is the same request and the same PIN
    attempt. Edges of all releases must derive the same ID, so never reword a purpose. Without one, no ID is set.
    """

    request: Message
    step: int = 0
    purpose: str = ""


class AskSavingsTerms(Struct, frozen=True, gc=False):
    """Read the terms of savings."""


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


class AskStandingOrders(Struct, frozen=True, gc=False):
    """List this phone's standing orders that have not ended."""


class AskQuoteStandingOrder(Struct, frozen=True, gc=False):
    terms: Terms


class AskConsents(Struct, frozen=True, gc=False):
    """List this phone's pending and active consents."""


class AskEndConsent(Struct, frozen=True, gc=False):
    number: int


class AskOverdraftTerms(Struct, frozen=True, gc=False):
    """Read what a customer is shown before opting in."""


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
AskOfLookUp = AskReturnable | AskPastPayees | AskIdentity | AskTokens
AskOfAccount = AskOfLookUp | AskPaymentRequests | AskDeclineRequest | AskBalance
AskOfStandingOrder = AskStandingOrders | AskQuoteStandingOrder
AskOfProduct = AskOfStandingOrder | AskConsents | AskEndConsent | AskSavingsTerms | AskOverdraftTerms
AskOfMemory = AskOffer | AskInputResult | AskDigest  # the edge answers these without the ledger
AskOfTerms = AskQuote | AskQuoteStandingOrder | AskSavingsTerms | AskOverdraftTerms
AskOfRead = AskOfTerms | AskOfHint | AskOfList | AskStandingOrders
AskOfLedger = AskProfile | AskRails | AskOfAccount | AskOfProduct | AskCall
Ask = AskOfLedger | AskOfPayment | AskOfMemory
Result = TypeVar("Result")
Asking = Generator[Ask, Answer, Result]
