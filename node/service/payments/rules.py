"""What a payment rule is, and the payment that it checks. The table of rules is in stages/validation.py.

The fast path has its own implementation of the everyday rules. So that it can never skip a rule by accident, each rule
declares how the fast path handles it, and the default sends the payments that it may concern to the staged path.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Sequence, Set
from dataclasses import dataclass
from enum import Enum, IntEnum, auto
from typing import Protocol

import numpy as np
import numpy.typing as npt
from kibubu.payments.v1 import payments_pb2
from kibubu.raft.v1 import raft_pb2
from msgspec import Struct

from node.ledger.history import Int64s
from node.ledger.statuses import FraudDecision, PaymentKind, PaymentStatus, PinVerdict, Question
from node.payments.tariffs import Fee
from node.protection import NO_OBSTACLES, Obstacles
from node.protection_settings import Protection
from node.service.payments.order import OK, Order
from node.service.payments.view import LedgerView

EVERY_KIND = range(1 << 16)  # Includes balance checks and the other orders that only need a PIN.
NO_ROWS: Int64s = np.zeros(0, np.int64)


class Risk(Struct, frozen=True, gc=False):
    """The result of the fraud check for one payment."""

    decision: FraudDecision = FraudDecision.NOT_SCORED
    score_ppm: int = 0
    model_version: int = 0
    thresholds_version: int = 0
    sight: int = 0  # The scoring context; see node/ledger/overlay.py.
    reasons: tuple[int, ...] = ()
    question: Question = Question.NONE  # The step-up challenge to ask.
    status: PaymentStatus = OK  # Otherwise the payment is held, challenged or refused.


class Funding(Struct, frozen=True, gc=False):
    """Borrowed money that covers a payment's shortfall.

    Its legs precede the payment's own in one linked chain, and are posted at once even if the payment only reserves.
    The first leg credits the payer.
    """

    amount_minor: int
    cost_minor: int
    daily_cost_minor: int
    costs_max_minor: int  # The cap on all costs of the debt.
    lender: int
    due_ns: int
    terms_number: int
    transfers: bytes  # See plan.pack_funding.
    command: raft_pb2.Command | None  # It is logged with the legs, which only the staged path can do.


NOT_SCORED, _NO_FEE, _NO_LEGS = Risk(), Fee(0, 0), slice(0, 0)


class StagedPayment(Struct, gc=False):
    """A payment on the staged path. Each stage fills in its own group of fields."""

    order: Order
    pin: str = ""
    place: int = 0  # Its index in the micro-batch, which sets its order in the log entry.
    was_payee_asked: bool = False
    # Pricing
    fee: Fee = _NO_FEE
    tariff_version: int = 0
    stop_s: int = 0  # For how long the payer may stop the payment.
    price_refusal: PaymentStatus = OK
    # Validation
    refusal: PaymentStatus = OK
    pin_verdict: PinVerdict = PinVerdict.NOT_CHECKED
    waits_for_payee: bool = False
    funding: Funding | None = None
    # Risk
    risk: Risk = NOT_SCORED
    model_asks: bool = False  # The model prefers a step-up challenge to its own decision.
    has_challenge_history: bool = False
    reporters: int = 0  # The customers who have reported the recipient.
    is_cooling: bool = False  # The payer is cooling off.
    obstacles: Obstacles = NO_OBSTACLES
    wait_s: int = 0  # For how long the money must wait before the payee can use it.
    # Posting
    status: PaymentStatus = OK  # The leader's decision. The ledger may still refuse a leg.
    transfers: bytes | None = None  # The packed legs, or None until they are built.
    record_number: int = -1  # The index of its record in the proposal, or -1 if it is not logged.
    legs: slice = _NO_LEGS  # The position of its legs in the proposal.


class PayeeCheck(Protocol):
    """Asks a business whether it accepts a payment, if the business has registered for that."""

    def may_ask(self, account: int) -> bool:
        """Return whether any payment to this account may need approval. It is never called for a customer."""

    def is_needed(self, order: Order) -> bool: ...

    async def accepts(self, order: Order) -> bool:
        """Ask the payee, which may take seconds. Raises a ServiceError."""


class _NoPayeeCheck:
    def may_ask(self, account: int) -> bool:
        return False

    def is_needed(self, order: Order) -> bool:
        return False

    async def accepts(self, order: Order) -> bool:
        return True


NO_PAYEE_CHECK: PayeeCheck = _NoPayeeCheck()


class RiskRules(Protocol):
    """Adjusts the model's decisions for one micro-batch. stages/risk.py implements it."""

    def step_up(self, payment: StagedPayment) -> None: ...

    def apply_operator_rules(self, payment: StagedPayment, settings: Protection | None) -> None: ...


class Context(Struct):
    """What the rules of one micro-batch share, beside the LedgerView."""

    now_ns: int
    payee_check: PayeeCheck = NO_PAYEE_CHECK
    blocked_accounts: Set[int] = frozenset()
    risk_rules: RiskRules | None = None  # Set after scoring, unless the fraud check is switched off.
    protections: dict[int, Protection] = {}  # The settings in force, by ledger. They are set after scoring.
    # A copy of the account rows of each payer and payee, alternating. Validation sets these four fields.
    accounts: Int64s = NO_ROWS
    at: int = 0  # The index of the current payer in `accounts`.
    payer: list[int] = []  # The current payer's row, without its fraud features.
    payee: list[int] = []  # The current payee's flags and account kind.


class FastRows(Struct):
    """The fast-path payments of one micro-batch, of all kinds, as a rule's `check_rows` sees them."""

    rows: Int64s  # node/payments/fast_path.py defines the columns.
    kinds: Int64s
    payers: Int64s  # Each payer's account row.
    payees: Int64s
    requests: Sequence[payments_pb2.Payment]  # Empty for quotes.
    now_ns: int
    fundings: dict[int, Funding] = {}  # By row. A payment with a shortfall passes only if a rule adds its funding.


Check = Callable[[LedgerView, StagedPayment, Context], PaymentStatus]
RowCheck = Callable[[LedgerView, FastRows], npt.NDArray[np.bool_]]


class Phase(IntEnum):
    """When a rule runs. The first phase that refuses ends the checks, and its lowest-numbered status is returned.

    A refusal before PIN is revealed to anybody, so those phases must not depend on a balance or another secret.
    """

    RECHECK = auto()  # State that may have changed while the order was queued.
    ORDER = auto()
    ACCOUNTS = auto()
    PIN = auto()
    DUPLICATE = auto()  # It comes before FUNDS, because the first payment may have used up the funds.
    FUNDING = auto()  # A rule may cover a shortfall by setting `StagedPayment.funding`.
    FUNDS = auto()
    PAYEE = auto()
    RISK = auto()  # After scoring, and only for kinds that are scored.


class OnFastPath(Enum):
    """How the fast path handles a rule. This covers payments, bulk rows and the quotes that followers answer."""

    STAGED = auto()  # Payments that the rule may concern take the staged path.
    CHECKED = auto()  # The fast path checks it too, and passes on every payment that may break it.
    NOT_APPLICABLE = auto()  # It cannot concern a payment that the fast path accepts.


@dataclass(frozen=True, slots=True, eq=False)
class PaymentRule:
    """A rule of the staged path. `check` returns the refusal, or OK.

    `kinds` defaults to all kinds that move money. A STAGED rule takes these kinds off the fast path altogether, unless
    it has `may_concern`, a cheap test of the payer's and the payee's account numbers. Quotes run the rules of the
    phases ORDER and ACCOUNTS. `in_quotes` gives a rule another phase and check there.

    `check_rows` replaces `may_concern` for a rule that concerns many payments. It checks a whole micro-batch at once,
    and returns the mask of the rows that must take the staged path.
    """

    name: str
    check: Check
    phase: Phase = Phase.ACCOUNTS
    fast_path: OnFastPath = OnFastPath.STAGED
    kinds: Container[int] | None = None
    may_concern: Callable[[LedgerView, int, int], bool] | None = None
    in_quotes: tuple[Phase, Check] | None = None
    check_rows: RowCheck | None = None

    def applies_to(self, kind: int) -> bool:
        return kind != PaymentKind.CHECK_BALANCE if self.kinds is None else kind in self.kinds

    @property
    def quote_check(self) -> tuple[Phase, Check] | None:
        return self.in_quotes or ((self.phase, self.check) if self.phase in (Phase.ORDER, Phase.ACCOUNTS) else None)
