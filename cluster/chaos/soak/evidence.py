"""Checks the soak's payouts, bills and standing orders against the ledger's events. It is pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from cluster.chaos.checker.payments import ENDS, MOVES, PaymentEvent, State

COMPLETED, FAILED, DELIVERED = "completed", "failed", "delivered"


@dataclass(slots=True)
class Payout:
    """A payout through the HTTP API. No two have the same payee and amount."""

    correlation_id: str
    payee_account: int
    amount_minor: int
    status: str = "pending"  # the last that the API reported


@dataclass(slots=True)
class UtilityBill:
    """A payment through an outside provider. No two have the same meter."""

    payment_id: int
    meter: str
    was_answered: bool = False


def check_payouts(payouts: Iterable[Payout], events: Sequence[PaymentEvent], payees: Iterable[int]) -> Iterator[str]:
    """Yield a problem unless each payout moved money once if it completed, and never if it failed."""
    own = set(payees)
    moved = Counter((one.payee, one.amount_minor) for one in _moves(events) if one.payee in own)
    for payout in payouts:
        times = moved.pop((payout.payee_account, payout.amount_minor), 0)
        if (payout.status, times) not in ((COMPLETED, 1), (FAILED, 0)):
            yield f"payout {payout.correlation_id}: the API reports {payout.status}, and it was paid {times} times"
    yield from (f"account {payee} received {amount_minor}, which nobody paid out" for payee, amount_minor in moved)


def check_bills(
    bills: Iterable[UtilityBill], events: Sequence[PaymentEvent], orders: Iterable[tuple[str, str]]
) -> Iterator[str]:
    """Yield a problem unless the ledger agrees with the provider's `orders`, each a meter and a status.

    Some bills may still be reserved, because an outcome that the provider cannot confirm awaits review by staff.
    """
    states = last_states(events)
    by_meter: dict[str, list[str]] = {}
    for meter, status in orders:
        by_meter.setdefault(meter, []).append(status)
    for bill in bills:
        state, taken = states.get(bill.payment_id), by_meter.pop(bill.meter, [])
        if len(taken) > 1:
            yield f"meter {bill.meter}: the provider received {len(taken)} orders"
        elif state is None and bill.was_answered:
            yield f"meter {bill.meter}: the payment was answered, but is not in the log"
        elif state is not State.HELD and (state in MOVES) != (taken == [DELIVERED]):
            in_ledger = state.name.lower() if state is not None else "absent"
            yield f"meter {bill.meter}: the payment is {in_ledger}, but the provider has {taken or 'no order'}"
    yield from (f"meter {meter}: the provider has an order that nobody paid for" for meter in by_meter)


def check_progress(bills: Sequence[UtilityBill], events: Sequence[PaymentEvent]) -> Iterator[str]:
    """Yield a problem if most bills are still reserved, which means that the connector has stalled."""
    states = last_states(events)
    reserved = sum(states.get(one.payment_id) is State.HELD for one in bills)
    if reserved * 2 > len(bills):
        yield f"{reserved} of {len(bills)} bills are still reserved"


def check_instalments(payers: Iterable[int], events: Sequence[PaymentEvent], days: int) -> Iterator[str]:
    """Yield a problem unless each payer's daily standing order was paid once for each day."""
    paid = Counter(one.payer for one in _moves(events))
    for payer in payers:
        if paid[payer] != days:
            yield f"account {payer}: its daily standing order was paid {paid[payer]} times in {days} days"


def check_balances(
    before: Mapping[int, int], after: Mapping[int, int], events: Sequence[PaymentEvent]
) -> Iterator[str]:
    """Yield a problem for each account whose balance did not change by exactly its payments."""
    first = {one.payment_id: one for one in reversed(events) if one.state not in ENDS and not one.repeated}
    wanted = Counter(before)
    for event in _moves(events):
        one = first.get(event.payment_id, event)
        wanted[one.payer] -= one.amount_minor + one.fee_minor
        wanted[one.payee] += one.amount_minor - one.payee_fee_minor
    for account in before:
        if wanted[account] != after[account]:
            yield f"account {account}: has {after[account]}, its payments make {wanted[account]}"


def last_states(events: Sequence[PaymentEvent]) -> dict[int, State]:
    return {one.payment_id: one.state for one in events if not one.repeated}


def _moves(events: Sequence[PaymentEvent]) -> Iterator[PaymentEvent]:
    return (one for one in events if one.state in MOVES and not one.repeated)
