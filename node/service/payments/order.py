"""An order: who pays whom how much, with the accounts looked up. Kinds make orders; the later stages know no kind by
name. msgspec's structs, because each payment makes several and a frozen dataclass is slow to make."""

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

OK = PaymentStatus.OK
Incoming = tuple[payments_pb2.MakePaymentRequest, payments_pb2.Payment]  # Each read of a field makes a new object.
NOT_PRICED = -1  # the fee of a quote that is being made


def first_broken(status: PaymentStatus, other: PaymentStatus) -> PaymentStatus:
    """Of two broken rules the caller hears the one that stands first in PaymentStatus."""
    return min(status, other) if status and other else status or other


class Request(Struct, frozen=True, gc=False):
    """What a kind makes an order of."""

    payment_id: int
    terms: KindTerms
    payment: payments_pb2.Payment
    secret: str = ""  # of a voucher
    is_quote: bool = False


class Promise(Struct, frozen=True, gc=False):
    """What the payer was shown, or gets with the outcome."""

    fee_max_minor: int | None = None
    quote: Quote | None = None  # of a remittance: the rate and the exact fee
    voucher_secret: str = ""
    rate: str = ""  # the exchange rate as people read it; only in a quote
    requester: tuple[str, str] = ("", "")  # the name and number of a business that asks on behalf of the payee


class Signing(Struct, frozen=True, gc=False):
    """What depends on the signer's PIN."""

    refusal: PaymentStatus = OK  # revealed only when the PIN is right
    with_refusal: Callable[[], Sequence[raft_pb2.Command]] | None = None  # logged when `refusal` is revealed
    if_right: raft_pb2.Command | None = None  # logged with the payment
    if_wrong: raft_pb2.Command | None = None  # logged instead of counting the try against the account
    alone_on: int = 0  # while this order is being decided, no other with the same number is
    question: Question = Question.NONE
    answer: Answer = Answer.NONE  # stands in for the PIN, which was right when the question was asked
    is_authorised: bool = False  # by a business's key or a customer's consent: no PIN and no question is asked
    last_look: Callable[[], PaymentStatus] | None = None  # may refuse it once its turn has come
    if_refused: Callable[[PaymentStatus], raft_pb2.Command | None] | None = None  # logged with a refusal
    on_validation: Callable[[], None] | None = None  # it has given up its turn, and waits for its payee


class Posting(Struct, frozen=True, gc=False):
    """How the legs differ from principal, fee and duty that move at once."""

    legs: Sequence[Leg] = ()  # instead of the usual ones
    more_legs: Sequence[Leg] = ()  # behind the usual ones
    first_id: int = 0  # of the first leg, instead of the payment's own
    waits_s: int = 0  # reserve for so long; another command ends it
    waits_as: PaymentStatus = OK  # the status until then
    is_covered: bool = False  # the money is reserved already: nothing needs to be available
    command: raft_pb2.Command | None = None  # logged with the legs, where there are any


class Order(Struct, frozen=True, gc=False):
    payment_id: int
    terms: KindTerms
    ledger: int
    content_hash: int
    signer_account: int  # who enters the PIN, or stands for it: one payment of theirs is decided at a time
    payer_account: int
    payee_account: int = 0  # 0 = not found, or no money moves
    payee_name: str = ""
    amount_minor: int = 0
    reference: bytes = b""  # bill account, the number that gets the airtime, or the payment that this one is about
    refusal: PaymentStatus = OK
    promise: Promise = Promise()
    signing: Signing = Signing()
    posting: Posting = Posting()
    question_max: int = 0  # the last Question that the caller says it can show
    refuses_repeat: bool = False  # also without a rule of the payer's (repeats.py)
    known_until_ns: int = 0  # the payer knows of the same payments up to then, and wants this one too
    whole_reference: str = ""  # where `reference` may hold only its beginning
    shown_as: int = 0  # the PaymentKind of the original, where screens must speak of that: a voucher that is taken back

    def refused(self, status: PaymentStatus) -> Order:
        return replace(self, refusal=first_broken(self.refusal, status))
