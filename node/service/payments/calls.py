"""The callers that wait for the outcomes of their payments, and what a retry of a decided payment returns."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Any, Protocol

from kibubu.payments.v1 import payments_pb2

from node.ledger.statuses import PaymentStatus
from node.payments.kinds import CHECK_BALANCE
from node.service.limits import OUTCOME_WAIT_S
from node.service.payments.order import Order
from node.service.rpc.audit import Actor, current_actor
from node.service.rpc.errors import ServiceError, UnknownOutcomeError

Result = payments_pb2.Outcome | ServiceError
Reply = Result | bytes  # The fast path serializes each outcome as one item of a MakePaymentsResponse.
_OK = int(PaymentStatus.OK)


class Listener(Protocol):
    @property
    def actor(self) -> Actor | None: ...

    def put(self, index: int, reply: Reply) -> None: ...


class Call:
    """Collects the replies to the payments of one RPC, which share one future and one time-out."""

    __slots__ = ("_future", "_missing", "_replies", "actor")

    def __init__(self, payments: int) -> None:
        self._replies: list[Reply | None] = [None] * payments
        self._missing = payments
        self.actor = current_actor()
        self._future: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def put(self, index: int, reply: Reply) -> None:
        self._replies[index] = reply
        self._missing -= 1
        if not self._missing:
            self._end()

    def fail(self, error: Exception) -> None:
        if not self._future.done():
            self._future.set_exception(error)

    def _end(self) -> None:
        if not self._future.done():
            self._future.set_result(None)

    async def replies(self) -> list[Reply]:
        if self._missing:
            limit = self._future.get_loop().call_later(OUTCOME_WAIT_S, self._end)
            try:
                await self._future
            finally:
                limit.cancel()
        unknown = UnknownOutcomeError("timed out and the outcome is unknown; retry with the same ID")
        return [reply if reply is not None else unknown for reply in self._replies]


def unpacked(reply: Reply) -> Result:
    return payments_pb2.MakePaymentsResponse.FromString(reply).items[0].outcome if isinstance(reply, bytes) else reply


def response_of(replies: Sequence[Reply]) -> payments_pb2.MakePaymentsResponse:
    response = payments_pb2.MakePaymentsResponse()
    groups: Iterable[tuple[type, Iterable[Any]]] = groupby(replies, type)
    for kind, alike in groups:
        if kind is bytes:
            response.MergeFromString(b"".join(alike))
        elif issubclass(kind, ServiceError):
            for error in alike:
                response.items.add(error_code=error.code.value[0], error_message=str(error))
        else:
            for outcome in alike:
                response.items.add(outcome=outcome)
    return response


def retry_needs_pin(order: Order, original: payments_pb2.Outcome) -> bool:
    """Return whether the original outcome holds a balance or a secret, which a retry gets only with the right PIN.

    A payment ID proves nothing, because IDs appear in logs and requests. A caller who answers a step-up challenge in
    time has already entered the PIN with the payment.
    """
    if order.signing.answer or order.signing.is_authorised:
        return False
    if order.terms is CHECK_BALANCE:
        return original.status == _OK
    if original.HasField("payer_has_minor"):
        return True
    return bool(original.payer_balance_minor or original.payer_available_minor or original.voucher_secret)


@dataclass(frozen=True, slots=True)
class Retry:
    """Waits for the check of a retry's PIN, then passes on the original outcome with or without its private fields."""

    order: Order
    original: payments_pb2.Outcome
    listener: Listener

    @property
    def actor(self) -> Actor | None:
        return self.listener.actor

    def put(self, index: int, reply: Reply) -> None:
        original, pin_check = self.original, reply if isinstance(reply, payments_pb2.Outcome) else None
        if pin_check is not None and pin_check.status == _OK:
            self.listener.put(index, original)
        elif self.order.terms is CHECK_BALANCE:
            self.listener.put(index, reply)
        else:  # Return the original status in any case, because an error would make the caller pay again.
            original.payer_balance_minor = original.payer_available_minor = 0
            original.voucher_secret, original.balance_is_withheld = "", True
            original.ClearField("payer_has_minor")
            original.ClearField("waiting")
            if pin_check is not None and pin_check.position:  # A malformed PIN is not logged and uses no attempt.
                original.pin_tries_left = pin_check.pin_tries_left
            self.listener.put(index, original)
