"""Detects tariffs under which people could profit by sending the same money round in a circle.

The operator pays agents a commission on deposits, which are free; customers pay when they take money out. Every route
back into an agent's float must therefore cost at least the commissions that it earns. Otherwise two agents and a
customer could farm commissions.
"""

from __future__ import annotations

from typing import NamedTuple

from node.ledger.columns import AccountKind
from node.ledger.statuses import PaymentKind
from node.payments.kinds import KINDS, KindTerms
from node.payments.tariffs import Tariff

_AGENT = int(AccountKind.AGENT)
RING_ACCOUNTS = 10
RING_SENDS_MAX = 10  # the most sends into which one account splits its deposit
_VOUCHER = (PaymentKind.SEND_TO_UNREGISTERED, PaymentKind.REDEEM_VOUCHER)


class Circle(NamedTuple):
    earned_minor: int  # the participants' total profit at the operator's expense; 0 or less is harmless
    amount_minor: int
    kinds: tuple[PaymentKind, ...]


def reaches_floats(terms: KindTerms) -> bool:
    """Return whether a payment of this kind can end in an agent's float."""
    return not terms.payee_system and (not terms.payee_kinds or _AGENT in terms.payee_kinds)


def best_circle(tariff: Tariff) -> Circle:
    """Return the most profitable circle of one deposit and one route back to an agent.

    Only the amounts at the borders of tariff bands are tried, because prices change only there.
    """
    amounts = _borders_minor(tariff)
    return max(
        (
            Circle(earned_minor, amount_minor, kinds)
            for kinds in _circles(tariff)
            for amount_minor in amounts
            if (earned_minor := _earned_minor(tariff, kinds, amount_minor)) is not None
        ),
        default=Circle(0, 0, ()),
    )


def best_ring(tariff: Tariff) -> Circle:
    """Return the most profitable ring.

    In a ring, RING_ACCOUNTS accounts each receive a deposit of `amount_minor` and send it to one of them, which
    withdraws the total in one payment.
    """
    rings = [Circle(0, 0, ())]
    for amount_minor in sorted(_borders_minor(tariff)):
        deposit_minor = _earned_minor(tariff, (PaymentKind.CASH_IN,), amount_minor)
        send_minor = _cheapest_sends_minor(tariff, amount_minor)
        if deposit_minor is None or send_minor is None:
            continue
        pooled_minor = RING_ACCOUNTS * deposit_minor - (RING_ACCOUNTS - 1) * send_minor
        for _, *back in _circles(tariff):
            if (out_minor := _earned_minor(tariff, tuple(back), RING_ACCOUNTS * amount_minor)) is not None:
                kinds = (PaymentKind.CASH_IN, PaymentKind.SEND_MONEY, *back)
                rings.append(Circle(pooled_minor + out_minor, amount_minor, kinds))
    return max(rings, key=lambda ring: ring.earned_minor)


def _cheapest_sends_minor(tariff: Tariff, amount_minor: int) -> int | None:
    """Return the lowest total fee for sending the amount in equal parts, or None if no part size has a price."""
    fees = {n: tariff.fee(PaymentKind.SEND_MONEY, -(-amount_minor // n)) for n in range(1, RING_SENDS_MAX + 1)}
    return min((parts * fee.fee_minor for parts, fee in fees.items() if fee is not None), default=None)


def _borders_minor(tariff: Tariff) -> set[int]:
    tables = (*tariff.tables.values(), *tariff.commissions.values())
    return {
        minor
        for table in tables
        for upper in (table.minimum_minor, *table.uppers_minor)
        for minor in (upper, upper + 1)
    }


def _circles(tariff: Tariff) -> list[tuple[PaymentKind, ...]]:
    of_customers = [
        terms for terms in KINDS.values() if _AGENT not in terms.payer_kinds and terms.kind in tariff.tables
    ]
    back = [(terms.kind,) for terms in of_customers if reaches_floats(terms)]
    return [(PaymentKind.CASH_IN, *kinds) for kinds in (*back, _VOUCHER)]


def _earned_minor(tariff: Tariff, kinds: tuple[PaymentKind, ...], amount_minor: int) -> int | None:
    """Return the commissions minus all fees of these payments, or None if one of them has no price."""
    fees = [tariff.fee(kind, amount_minor) for kind in kinds]
    known = [fee.commission_minor - fee.fee_minor - fee.payee_fee_minor for fee in fees if fee is not None]
    return sum(known) if len(known) == len(kinds) else None
