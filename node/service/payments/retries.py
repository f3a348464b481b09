"""What somebody hears who asks for a decided payment again: how it ended, but balance and secret only with the PIN.

Ids stand in logs and requests, so an id proves nothing. The PIN of a retry is compared like any other: one at a time
for an account, and a wrong one counts, or retries would be the way to guess it. A right one costs no log entry.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Protocol

from kibubu.payments.v1 import payments_pb2

from node.ledger.statuses import PaymentStatus
from node.payments.kinds import CHECK_BALANCE
from node.service.payments.order import Order
from node.service.rpc.actors import Actor
from node.service.rpc.errors import ServiceError

Result = payments_pb2.Outcome | ServiceError
_OK = int(PaymentStatus.OK)


class Listener(Protocol):
    @property
    def actor(self) -> Actor | None: ...

    def put(self, index: int, result: Result) -> None: ...


def needs_pin(order: Order, first: payments_pb2.Outcome) -> bool:
    """Who answers a question in time has shown the PIN with the payment."""
    if order.signing.answer or order.signing.is_authorised:
        return False
    if order.terms is CHECK_BALANCE:
        return first.status == _OK
    if first.HasField("payer_has_minor"):
        return True
    return bool(first.payer_balance_minor or first.payer_available_minor or first.voucher_secret)


@dataclass(frozen=True, slots=True)
class Retry:
    """Hears what became of the PIN, and tells `first`, the outcome, accordingly."""

    order: Order
    first: payments_pb2.Outcome
    listener: Listener

    @property
    def actor(self) -> Actor | None:
        return self.listener.actor

    def put(self, index: int, result: Result) -> None:
        judged = result if isinstance(result, payments_pb2.Outcome) else None
        if judged is not None and judged.status == _OK:
            self.listener.put(index, self.first)
        elif self.order.terms is CHECK_BALANCE:
            self.listener.put(index, result)
        else:  # what was paid is paid: an error here would have it paid once more
            self.first.payer_balance_minor = self.first.payer_available_minor = 0
            self.first.voucher_secret, self.first.balance_is_withheld = "", True
            self.first.ClearField("payer_has_minor")
            if judged is not None and judged.position:  # a malformed PIN is no try
                self.first.pin_tries_left = judged.pin_tries_left
            self.listener.put(index, self.first)
