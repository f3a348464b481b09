"""An Order says who pays whom how much, with the accounts already looked up.

Each payment kind builds its own orders. `Promise`, `Signing` and `Posting` tell the later stages what is special about
one. They are msgspec structs, because a frozen dataclass is slow to create.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from kibubu.payments.v1 import payments_pb2
from kibubu.raft.v1 import raft_pb2
from msgspec import Struct
from msgspec.structs import replace

from node.ledger.statuses import Answer, PaymentStatus, Question
from node.payments.kinds import KindTerms
from node.payments.plan import Leg
from node.payments.rates import Quote
from node.service.payments.parties import OutsideParty

OK = PaymentStatus.OK
Incoming = tuple[payments_pb2.MakePaymentRequest, payments_pb2.Payment]  # Reading `.payment` again is slow.
NOT_PRICED = -1  # The fee in a remittance quote that is not priced yet.


def first_broken(status: PaymentStatus, other: PaymentStatus) -> PaymentStatus:
    """Return the refusal that comes first in PaymentStatus, or OK if both are OK."""
    return min(status, other) if status and other else status or other


class Request(Struct, frozen=True, gc=False):
    """The input from which a payment kind builds an Order."""

    payment_id: int
    terms: KindTerms
    payment: payments_pb2.Payment
    secret: str = ""  # The secret code of a voucher.
    is_quote: bool = False
    first_caller: int = 0  # For a retry: the account that made the payment, which may have lost its number since.


class Promise(Struct, frozen=True, gc=False):
    """The terms that the payer was quoted, and extra details for the quote or the outcome."""

    fee_max_minor: int | None = None
    quote: Quote | None = None  # A remittance's rate and exact fee.
    voucher_secret: str = ""
    hides_amount: bool = False  # Neither a quote nor a refusal shows the amount or the commission.
    rate: str = ""  # The formatted exchange rate. It is set only for quotes.
    requester: tuple[str, str] = ("", "")  # The name and number of a business that requests the payment for the payee.
    outside: OutsideParty | None = None
    possible_minor: int = 0  # The nearest amount that the payee takes, if it does not take this one.
    # The highest draw, access fee and daily fee that the payer has agreed to, and the number of the quoted terms.
    borrowing: tuple[int, int, int, int] = (0, 0, 0, 0)


class Signing(Struct, frozen=True, gc=False):
    """How an order is authorised, and what depends on the signer's PIN."""

    refusal: PaymentStatus = OK  # It is returned only if the PIN is right.
    with_refusal: Callable[[], Sequence[raft_pb2.Command]] | None = None  # Commands to log with `refusal`.
    if_right: raft_pb2.Command | None = None  # It is logged if the PIN is right.
    if_wrong: raft_pb2.Command | None = None  # It is logged for a wrong PIN, which then does not count for the account.
    ignores_block: bool = False  # The PIN of a blocked account is compared, unless wrong PINs have locked it too.
    claim: int = 0  # No other order with this number is queued at the same time.
    question: Question = Question.NONE
    answer: Answer = Answer.NONE  # It replaces the PIN, which was right when the challenge was asked.
    is_authorised: bool = False  # An API key or a customer's consent replaces the PIN and any challenge.
    recheck: Callable[[], PaymentStatus] | None = None  # A check that runs under the account lock.
    # Builds a command to log with a refusal.
    if_refused: Callable[[PaymentStatus], raft_pb2.Command | None] | None = None
    on_validation: Callable[[], None] | None = None  # Called when the order releases its lock to ask the payee.


class Freed(Struct, frozen=True, gc=False):
    """Waiting money that a chain may take, and the linked transfers that must precede the chain (waits.py)."""

    transfers: bytes = b""
    amount_minor: int = 0


class Posting(Struct, frozen=True, gc=False):
    """How an order's legs differ from the default, which posts principal, fee and excise duty at once."""

    legs: Sequence[Leg] = ()  # These replace the default legs.
    more_legs: Sequence[Leg] = ()  # These follow the default legs.
    first_id: int = 0  # The ID of the first leg, if it is not the payment's ID.
    waits_s: int = 0  # Reserve the money for this long instead of posting it.
    waits_as: PaymentStatus = OK  # The payment's status while the money is reserved. Alone, it sets no time-out.
    is_covered: bool = False  # The money is already reserved, so the funds check is skipped.
    command: raft_pb2.Command | None = None  # It is logged if the payment has legs.
    freed: Freed = Freed()


class Order(Struct, frozen=True, gc=False):
    payment_id: int
    terms: KindTerms
    ledger: int
    content_hash: int
    signer_account: int  # The account whose PIN or key authorises the order, and whose lock it takes.
    payer_account: int
    payee_account: int = 0  # It is 0 if the payee was not found or no money moves.
    payee_name: str = ""
    amount_minor: int = 0
    reference: bytes = b""  # A bill account, the phone number that gets airtime, or another payment's ID.
    refusal: PaymentStatus = OK
    promise: Promise = Promise()
    signing: Signing = Signing()
    posting: Posting = Posting()
    question_max: int = 0  # The highest Question that the caller can show.
    refuses_repeat: bool = False  # Refuse a duplicate even if the payer has no duplicate rule (repeats.py).
    known_until_ns: int = 0  # The payer has confirmed this payment despite identical ones up to this time.
    whole_reference: str = ""  # Set if `reference` may hold only the beginning.
    shown_as: int = 0  # The original's PaymentKind if screens must name it, as for a cancelled voucher.

    def refused(self, status: PaymentStatus) -> Order:
        return replace(self, refusal=first_broken(self.refusal, status))
