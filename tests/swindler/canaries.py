"""Known faults, built in again: the search must find each within seconds, or its silence proves nothing."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from unittest import mock

from kibubu.payments.v1 import payments_pb2

from node.ledger.statuses import PaymentKind
from node.payments.kinds import KINDS, KindTerms
from node.products.standing_orders import rules
from node.products.standing_orders.jobs import OrderRun
from node.service.payments.order import Order
from node.service.payments.pipeline import PaymentPipeline
from tests.swindler import country


@contextmanager
def _terms(kind: PaymentKind, change: Callable[[KindTerms], KindTerms]) -> Iterator[None]:
    with mock.patch.dict(KINDS, {int(kind): change(KINDS[int(kind)])}):
        yield


@contextmanager
def deposits_reach_floats() -> Iterator[None]:
    """Two agents send the same float to and fro, and are paid each time."""
    with _terms(PaymentKind.CASH_IN, lambda terms: replace(terms, payee_kinds=frozenset())):
        yield


@contextmanager
def sends_reach_floats() -> Iterator[None]:
    """The same with a customer in the middle, for whom it is a send."""
    pays = mock.patch.object(country, "FOR_DEPOSITS", "[[50, 250000, 190]]")
    with pays, _terms(PaymentKind.SEND_MONEY, lambda terms: replace(terms, payee_kinds=frozenset())):
        yield


@contextmanager
def withdrawals_wait() -> Iterator[None]:
    """A withdrawal that was held is released when its customer has long gone without cash."""
    with _terms(PaymentKind.CASH_OUT, lambda terms: replace(terms, hands_over_at_once=False)):
        yield


@contextmanager
def any_pin_is_answered() -> Iterator[None]:
    """Whoever knows the id of a payment is told what its payer was told, whatever PIN comes with it."""
    decide, told = PaymentPipeline.decide, dict[int, payments_pb2.Outcome]()

    async def answer(pipeline: PaymentPipeline, order: Order, pin: str, origins: None = None) -> payments_pb2.Outcome:
        if order.payment_id not in told:
            told[order.payment_id] = await decide(pipeline, order, pin, origins)
        return told[order.payment_id]

    with mock.patch.object(PaymentPipeline, "decide", answer):
        yield


@contextmanager
def cancelled_orders_pay() -> Iterator[None]:
    """The daily run ignores pauses and cancellations."""
    with mock.patch.object(OrderRun, "_is_due", lambda run, stored, day: rules.is_due(stored.terms, day)):
        yield


CANARIES = {  # with the kind of find, and a word for what must be in its story
    "two agents": (deposits_reach_floats, "gain", "deposit agent agent"),
    "a customer in the middle": (sends_reach_floats, "gain", "send [a-z]+ agent"),
    "a withdrawal without cash": (withdrawals_wait, "cheated", "withdraw"),
    "another PIN": (any_pin_is_answered, "pin", ""),
}
