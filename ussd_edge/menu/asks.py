"""What the menu wants to know or to have done: the line between the pure menu and the network."""

from __future__ import annotations

from collections.abc import Generator
from dataclasses import dataclass, field
from typing import TypeVar

from msgspec import Struct

from ussd_edge.menu.answers import Answer, Offer
from ussd_edge.menu.marks import Turn
from ussd_edge.menu.orders import Kind, Order


class AskQuote(Struct, frozen=True, gc=False):
    """`screen`: how many inputs lead to the screen that shows the answer; asked for again, it shows the same one."""

    order: Order
    screen: int = 0


@dataclass(frozen=True, slots=True)
class AskFirstQuote:
    """The quote of that screen, if it was refused or told of the same payment; else NOT_MADE."""

    order: Order
    screen: int


@dataclass(slots=True)
class AskPay:
    """`step` is the place of the PIN among the session's inputs: the same step is the same payment. `screen`: which
    one showed the quote that the PIN is for."""

    order: Order
    pin: str
    step: int
    screen: int = 0
    offer: Offer | None = field(default=None, compare=False)  # of that screen, unless it is forgotten


@dataclass(frozen=True, slots=True)
class AskAnswer:
    """What the payer answers to the question about an order; `step` is the place of its PIN, for it is that payment."""

    order: Order
    answer: str
    step: int
    screen: int = 0
    offer: Offer | None = field(default=None, compare=False)  # of that screen, unless it is forgotten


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
    with_vouchers: bool = False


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


class AskProfile(Struct, frozen=True, gc=False):
    """Whose phone this is."""


class AskHabits(Struct, frozen=True, gc=False):
    """Whom this phone pays often."""

    only: Kind | None = None


@dataclass(frozen=True, slots=True)
class AskIdentity:
    """What kind of payee a number belongs to."""

    number: str


@dataclass(frozen=True, slots=True)
class AskDispute:
    """Refuse to give back what this reversal has reserved."""

    receipt: str


@dataclass(frozen=True, slots=True)
class AskForgetBiller:
    paybill: str
    reference: str


@dataclass(frozen=True, slots=True)
class AskCheckPin:
    """A permit for a new PIN, by the old one."""

    pin: str
    step: int


@dataclass(frozen=True, slots=True)
class AskCheckId:
    """A permit for a first or forgotten PIN, by the ID number."""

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
    """`given`: number, names, kind of ID, ID number and date of birth, as far as they are typed."""

    given: tuple[str, ...]
    by_agent: bool
    language: str
    pin: str
    step: int
    validate_only: bool = False


@dataclass(frozen=True, slots=True)
class AskCancel:
    """End the registration or the PIN reset that waits for this phone."""

    step: int


@dataclass(frozen=True, slots=True)
class AskConsents:
    """What businesses ask of this phone, and what it has allowed them."""


@dataclass(frozen=True, slots=True)
class AskApproveConsent:
    number: int
    pin: str
    step: int


@dataclass(frozen=True, slots=True)
class AskEndConsent:
    number: int


class AskOffer(Struct, frozen=True, gc=False):
    """What a screen offered. With `keep`: that is its offer, unless it has one already."""

    screen: int
    about: Order | str
    keep: Offer | None = None


@dataclass(frozen=True, slots=True)
class AskTurn:
    """Where an input led, `typed` being the accepted ones and itself. With `keep`: it led there."""

    step: int
    typed: tuple[str, ...]
    keep: Turn | None = None


@dataclass(frozen=True, slots=True)
class AskDigest:
    """A keyed hash of a PIN, good for this session alone."""

    pin: str


AskOfList = AskWaiting | AskReturnable | AskStoppable | AskConsents
AskOfHint = AskProfile | AskHabits | AskIdentity  # the menu does without these where the ledger is slow
AskOfStop = AskMade | AskLeft | AskStop | AskStoppable | AskStopNumbered
AskOfPayment = AskQuote | AskFirstQuote | AskPay | AskAnswer | AskOfStop
AskOfRequest = AskWaiting | AskRefuse | AskForPayment
AskOfAccount = AskBalance | AskReturnable | AskDispute | AskHabits | AskIdentity | AskForgetBiller | AskOfRequest
AskOfCustomer = AskChangePin | AskBlock | AskCheckPin | AskCheckId | AskSetPin | AskRegister | AskCancel
AskOfConsent = AskConsents | AskApproveConsent | AskEndConsent
AskOfMemory = AskOffer | AskTurn | AskDigest  # the edge answers these itself
Ask = AskOfPayment | AskOfAccount | AskOfCustomer | AskOfConsent | AskProfile | AskOfMemory

Result = TypeVar("Result")
Asking = Generator[Ask, Answer, Result]
