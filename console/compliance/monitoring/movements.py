"""This module reduces the change feed's events to the facts that the monitoring rules need."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from kibubu.feed.v1 import feed_pb2 as feed
from kibubu.payments.v1 import payments_pb2 as payments

from console.index.tables import place_of

DONE, HELD, RELEASED = feed.PAYMENT_STATE_DONE, feed.PAYMENT_STATE_HELD, feed.PAYMENT_STATE_RELEASED
_MOVES_OR_RESERVES = frozenset({DONE, HELD, RELEASED, feed.PAYMENT_STATE_CANCELLED, feed.PAYMENT_STATE_EXPIRED})
# These kinds only move money between a customer's wallet, savings and overdraft.
_IGNORED_KINDS = frozenset({
    payments.PAYMENT_KIND_SAVE, payments.PAYMENT_KIND_WITHDRAW_SAVINGS,
    payments.PAYMENT_KIND_LOCK_SAVINGS, payments.PAYMENT_KIND_OVERDRAFT_REPAYMENT,
})  # fmt: skip


class Movement(NamedTuple):
    """A payment that was made or held, or the end of a hold."""

    time_s: int
    place: int  # of this event
    kind: int
    payer: int
    payee: int
    amount_minor: int
    payee_minor: int  # differs from the amount if the payee has another currency
    state: int = DONE
    held_position: int = 0  # for the end of a hold, the log position of the payment
    is_reversed: bool = False  # a partner has taken back a delivery that it had confirmed


def movements_in(events: Iterable[feed.Event]) -> list[Movement]:
    """Return the movements, without refused and repeated payments."""
    found = []
    for event in events:
        details = event.payment  # empty for a notice
        if (state := details.state) not in _MOVES_OR_RESERVES:
            continue
        payment, outcome = details.payment, details.outcome
        kind, amount_minor, payer, payee = (
            payment.kind,
            payment.amount_minor,
            details.payer_account,
            details.payee_account,
        )
        if outcome.duplicate or kind in _IGNORED_KINDS or not (amount_minor and payer and payee):
            continue
        is_converted = (letters := details.payee_currency) and letters != payment.currency
        found.append(Movement(
            event.timestamp_ns // 10**9, place_of(event.position, event.offset), kind, payer, payee, amount_minor,
            details.payee_amount_minor if is_converted else amount_minor, state, outcome.position, details.is_reversed,
        ))  # fmt: skip
    return found
