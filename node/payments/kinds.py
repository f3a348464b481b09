"""Describes each payment kind: who pays and is paid, who enters the PIN, and how the fraud model sees it.

The everyday kinds are declared here. A product declares its own kinds in its folder under node/products.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import IntEnum
from typing import Any, cast

from node.ledger.columns import AccountKind
from node.ledger.statuses import PaymentKind, PaymentStatus, TransferCode

BUSINESS_KEYS = ("till", "paybill", "agent")

MERCHANT_KEYS = ("till", "paybill")
AGENTS = frozenset({int(AccountKind.AGENT)})
MERCHANTS = frozenset({int(AccountKind.TILL), int(AccountKind.PAYBILL)})
# Customers, and merchants addressed by phone number. Money enters an agent's float only from another agent, or from a
# customer who pays for a cash-out. Otherwise, money could circle through deposits to earn commissions.
NOT_AGENTS = frozenset(int(kind) for kind in AccountKind if kind <= AccountKind.OTHER) - AGENTS


class Signer(IntEnum):
    """The party whose PIN authorises a payment. The number is stored in the payment's record."""

    PAYER = 0
    PAYEE = 1
    NOBODY = 2


class Agent(IntEnum):
    """The party that is the agent and earns the commission, if the tariff has one."""

    NEITHER = 0
    PAYER = 1
    PAYEE = 2


@dataclass(frozen=True, slots=True)
class KindTerms:
    kind: PaymentKind
    payee_key: str  # the kind of handle that names the payee; "" if the kind has its own look-up
    payee_system: str = ""  # if set, the payee is this system account in the payment's currency
    payee_is_number: bool = False  # the request names a phone number, in any format
    # the phone number is stored as the reference, because the payee is a system account
    reference_is_payee: bool = False
    reference_needed: bool = False
    payer_keys: tuple[str, ...] = ()  # the handles that can name a payer other than a phone number
    payer_kinds: frozenset[int] = frozenset()  # the allowed AccountKinds of the payer; empty allows all
    payee_kinds: frozenset[int] = frozenset()  # the same for the payee; others get payee_is_no_customer
    not_of_payer_kind: PaymentStatus = PaymentStatus.PAYER_NOT_FOUND
    signer: Signer = Signer.PAYER
    code: TransferCode = TransferCode.PRINCIPAL
    agent: Agent = Agent.NEITHER
    is_priced: bool = True
    priced_as: PaymentKind | None = None  # the kind whose tariff table applies, if it is another
    too_little: PaymentStatus = PaymentStatus.INSUFFICIENT_FUNDS
    id_is_used: PaymentStatus = PaymentStatus.REFUSED_BY_LEDGER  # the status if a leg's ID is already in the ledger
    scored_as: int = 0  # the kind as which the fraud model scores it (see fraud/simulate); 0 if not scored
    hands_over_at_once: bool = False  # cash, goods or airtime are handed over, so it cannot wait for an analyst
    stays_as_money: bool = False  # the payee keeps e-money and can return it; a commission is reversed with it
    is_correctable: bool = False  # the payee or two operators can reverse it, but the payer cannot request that
    is_only_watched: bool = False  # the score is recorded but blocks nothing, because no customer's money leaves
    moves_money: bool = True
    ends_abroad: bool = False  # the last leg is in another currency
    takes_temporary_pin: bool = False
    waits: bool = False  # the money is reserved until a voucher is redeemed or a provider responds
    only_in_batch: bool = False  # allowed only as a row of a bulk batch with maker-checker approval
    reference_is_payment: bool = False  # the record's reference identifies a related payment
    has_outside_party: bool = False  # a partner's account stands for the payer or the payee
    checks_lists: bool = False  # it is not scored, and a rule of its product reads `Context.blocked_accounts`
    moves_to_payer: bool = False  # the payee is the payer's own sub-account, and the money comes from it

    @property
    def is_reversible(self) -> bool:
        return self.stays_as_money or self.is_correctable

    @property
    def may_be_held(self) -> bool:
        """Return whether the fraud check may hold this kind. If not, it refuses a payment that it would have held."""
        return not self.hands_over_at_once and not self.waits

    @property
    def may_be_asked(self) -> bool:
        """Return whether the payer can be challenged, which needs a person at a phone. Vouchers are excluded."""
        is_at_phone = self.signer is Signer.PAYER and not self.payer_keys
        return bool(self.scored_as) and is_at_phone and self.code is not TransferCode.VOUCHER


def _by_agent(kind: PaymentKind, payee_key: str) -> KindTerms:
    """Return the terms of a payment out of an agent's float.

    A deposit is scored, because agents can cheat, but never blocked, because the cash has already changed hands. Float
    transfers are not scored, because the model was not trained on them.
    """
    is_deposit = kind is PaymentKind.CASH_IN
    return KindTerms(
        kind, payee_key, payee_is_number=payee_key == "msisdn", payer_keys=("agent",), payer_kinds=AGENTS,
        not_of_payer_kind=PaymentStatus.PAYER_IS_NO_AGENT, too_little=PaymentStatus.AGENT_HAS_NOT_ENOUGH_FLOAT,
        payee_kinds=NOT_AGENTS if is_deposit else frozenset(), stays_as_money=True,
        agent=Agent.PAYER if is_deposit else Agent.NEITHER, scored_as=_SEND if is_deposit else 0, is_only_watched=True,
    )  # fmt: skip


_K = PaymentKind
_SEND, _TILL, _BILL, _AIRTIME = (int(k) for k in (_K.SEND_MONEY, _K.PAY_TILL, _K.PAY_BILL, _K.BUY_AIRTIME))

# The fraud simulator (fraud/simulate) has only four kinds. It models deposits, withdrawals, float transfers and payouts
# as sends that differ by account kind, so they are scored as sends.
_PLAIN = (
    KindTerms(
        _K.SEND_MONEY, "msisdn", payee_is_number=True, payee_kinds=NOT_AGENTS, scored_as=_SEND, stays_as_money=True
    ),
    KindTerms(
        _K.PAY_TILL, "till", payee_kinds=NOT_AGENTS, scored_as=_TILL, hands_over_at_once=True, stays_as_money=True
    ),
    KindTerms(
        _K.PAY_BILL, "paybill", payee_kinds=NOT_AGENTS, reference_needed=True, scored_as=_BILL, stays_as_money=True
    ),
    KindTerms(
        _K.BUY_AIRTIME, "", payee_system="airtime", payee_is_number=True, reference_is_payee=True,
        code=TransferCode.AIRTIME, scored_as=_AIRTIME, hands_over_at_once=True,
    ),
    _by_agent(_K.CASH_IN, "msisdn"),
    KindTerms(_K.CASH_OUT, "agent", agent=Agent.PAYEE, scored_as=_SEND, hands_over_at_once=True, is_correctable=True),
    _by_agent(_K.AGENT_FLOAT, "agent"),
    KindTerms(
        _K.MERCHANT_PAYOUT, "msisdn", payee_is_number=True, payer_keys=MERCHANT_KEYS, payer_kinds=MERCHANTS,
        not_of_payer_kind=PaymentStatus.PAYER_IS_NO_MERCHANT, payee_kinds=NOT_AGENTS, scored_as=_SEND,
        stays_as_money=True,
    ),
)  # fmt: skip
AIRTIME_WAITS_S = 7 * 24 * 3_600  # the wait for a provider; then the payer is refunded and the operator must reconcile
AIRTIME_BY_PROVIDER = replace(next(terms for terms in _PLAIN if terms.kind is _K.BUY_AIRTIME), waits=True)


CHECK_BALANCE = KindTerms(_K.CHECK_BALANCE, "", is_priced=False, moves_money=False)
PIN_ALONE = KindTerms(_K.CHECK_BALANCE, "", is_priced=False, moves_money=False)
"""A check of the PIN alone. It is recorded as a balance check, but reveals only whether the PIN was correct."""
OF_OWN_ACCOUNT = KindTerms(_K.CHECK_BALANCE, "", is_priced=False, moves_money=False, takes_temporary_pin=True)
"""A PIN change or a self-block. The command is logged with the PIN's verdict, which is recorded as a balance check."""

KINDS: dict[int, KindTerms] = {}
"""The usual terms of every registered payment kind. Products add theirs when they are installed."""
_BY_SIGNER: dict[tuple[int, int], KindTerms] = {}
_BY_PAYEE_KEY: dict[tuple[int, str], KindTerms] = {}


def new_kind(name: str, number: int) -> PaymentKind:
    """Returns a payment kind that a product numbers itself. The number is stored, so it can never change."""
    return cast("PaymentKind", cast("Any", IntEnum)("PaymentKind", {name: number})(number))


def register(terms: KindTerms, variants: Sequence[KindTerms] = ()) -> None:
    """Adds a payment kind. A variant is the same kind with another signer or another type of payee."""
    if terms.kind in KINDS or terms.kind == _K.CHECK_BALANCE or not 0 < terms.kind < 1 << 16:
        raise ValueError(f"payment kind {terms.kind.name}: the number {terms.kind:d} is in use, or not 1 to 65535")
    KINDS[int(terms.kind)] = terms
    for one in (terms, *variants):
        _BY_SIGNER.setdefault((int(one.kind), int(one.signer)), one)
        _BY_PAYEE_KEY.setdefault((int(one.kind), one.payee_key), one)


def terms_of(kind: int, signer: int) -> KindTerms:
    """Returns the terms of a stored payment."""
    return _BY_SIGNER.get((kind, signer)) or KINDS.get(kind, CHECK_BALANCE)


def terms_for_payee(kind: int, payee_key: str) -> KindTerms:
    """Returns the kind's variant for this type of payee, or else its usual terms."""
    return _BY_PAYEE_KEY.get((kind, payee_key)) or KINDS[kind]


for _terms in _PLAIN:
    register(_terms)
