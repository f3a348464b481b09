"""Describes each payment kind: who pays and is paid, who enters the PIN, and how the fraud model sees it.

The everyday kinds are declared here. A product declares its own kinds in its folder under node/service/products.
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
# People, and shops by their phone number. What is in an agent's float came from another agent, or from a customer who
# paid for the cash: else deposits, for which the operator pays agents, could go round in a circle.
NOT_AGENTS = frozenset(map(int, AccountKind)) - AGENTS


class Signer(IntEnum):
    """Whose PIN a payment needs. The number stands in the record's flags."""

    PAYER = 0
    PAYEE = 1
    NOBODY = 2


class Agent(IntEnum):
    """Which of the two is the agent whom the operator pays a commission, if the tariff has one."""

    NEITHER = 0
    PAYER = 1
    PAYEE = 2


@dataclass(frozen=True, slots=True)
class KindTerms:
    kind: PaymentKind
    payee_key: str  # the handle that names the payee; "" = the kind finds it in a way of its own
    payee_system: str = ""  # instead: the operator's account of this name in the payment's currency
    payee_is_number: bool = False  # what the request names is a phone number, in any form
    reference_is_payee: bool = False  # the number goes into the record, since the payee is the operator's account
    reference_needed: bool = False
    payer_keys: tuple[str, ...] = ()  # handles by which a payer without a phone may be named
    payer_kinds: frozenset[int] = frozenset()  # of account; empty = any
    payee_kinds: frozenset[int] = frozenset()  # who may be paid, likewise; else: payee_is_no_customer
    not_of_payer_kind: PaymentStatus = PaymentStatus.PAYER_NOT_FOUND
    signer: Signer = Signer.PAYER
    code: TransferCode = TransferCode.PRINCIPAL
    agent: Agent = Agent.NEITHER
    is_priced: bool = True
    priced_as: PaymentKind | None = None  # the tariff's table, where that is another kind's
    too_little: PaymentStatus = PaymentStatus.INSUFFICIENT_FUNDS
    id_is_used: PaymentStatus = PaymentStatus.REFUSED_BY_LEDGER  # what it means that the ledger has a leg's id already
    scored_as: int = 0  # the kind as the fraud model was taught it (fraud/simulate); 0 = not scored
    hands_over_at_once: bool = False  # cash, goods or airtime leave the counter: it cannot wait for an analyst
    stays_as_money: bool = False  # the payee has it as e-money, and can give it back; a commission goes back with it
    is_correctable: bool = False  # the payee or two operators can reverse it, although its payer cannot ask for that
    is_only_watched: bool = False  # the score is noted, and stops nothing: no customer's money leaves
    moves_money: bool = True
    ends_abroad: bool = False  # the last leg is another currency's
    takes_temporary_pin: bool = False
    waits: bool = False  # its money is reserved until a voucher is redeemed, or a provider answers
    only_in_batch: bool = False  # a row of what one person has ordered and another approved
    reference_is_payment: bool = False  # the record names the payment that this one is about

    @property
    def is_reversible(self) -> bool:
        return self.stays_as_money or self.is_correctable

    @property
    def may_be_held(self) -> bool:
        """Else what the fraud check would hold is refused: it cannot wait, or waits for something already."""
        return not self.hands_over_at_once and not self.waits

    @property
    def may_be_asked(self) -> bool:
        """The payer is a person at a phone, and nothing else of the payment waits."""
        return bool(self.scored_as) and self.signer is Signer.PAYER and not self.waits and not self.payer_keys


def _by_agent(kind: PaymentKind, payee_key: str) -> KindTerms:
    """Out of an agent's float. A deposit's cash lies on the counter by then: it is watched, for agents cheat, and not
    stopped. The model was never taught that agents send each other float."""
    is_deposit = kind is PaymentKind.CASH_IN
    return KindTerms(
        kind, payee_key, payee_is_number=payee_key == "msisdn", payer_keys=("agent",), payer_kinds=AGENTS,
        not_of_payer_kind=PaymentStatus.PAYER_IS_NO_AGENT, too_little=PaymentStatus.AGENT_HAS_NOT_ENOUGH_FLOAT,
        payee_kinds=NOT_AGENTS if is_deposit else frozenset(), stays_as_money=True,
        agent=Agent.PAYER if is_deposit else Agent.NEITHER, scored_as=_SEND if is_deposit else 0, is_only_watched=True,
    )  # fmt: skip


_K = PaymentKind
_SEND, _TILL, _BILL, _AIRTIME = (int(k) for k in (_K.SEND_MONEY, _K.PAY_TILL, _K.PAY_BILL, _K.BUY_AIRTIME))

# The simulated town (fraud/simulate) knows four kinds: deposits, withdrawals, float and pay-outs are sends from and to
# agents and shops there, told apart by the account kinds. So that is what the model is asked about.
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
AIRTIME_WAITS_S = 7 * 24 * 3_600  # for a provider; then the payer has the money back and the operator a question
AIRTIME_BY_PROVIDER = replace(next(terms for terms in _PLAIN if terms.kind is _K.BUY_AIRTIME), waits=True)


CHECK_BALANCE = KindTerms(_K.CHECK_BALANCE, "", is_priced=False, moves_money=False)
PIN_ALONE = KindTerms(_K.CHECK_BALANCE, "", is_priced=False, moves_money=False)
"""Recorded as a balance check, and tells nothing but whether the PIN was right."""
OF_OWN_ACCOUNT = KindTerms(_K.CHECK_BALANCE, "", is_priced=False, moves_money=False, takes_temporary_pin=True)
"""A new PIN, or blocking one's account: a command logged with the PIN's verdict, recorded as a balance check."""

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
