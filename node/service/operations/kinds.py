"""What a kind of order must say. Credentials, idempotency, the amount a day, the second person, storing and going on
after a change of leader are the same for all kinds, and none of their business."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from typing import NamedTuple, Protocol

from kibubu.business.v1.keys_pb2 import Key
from kibubu.business.v1.operations_pb2 import Operation, Pay

from node.ledger.statuses import PaymentStatus
from node.service.operations.draft import Draft


class Next(NamedTuple):
    """When a pending operation is advanced again, beside whenever it is woken."""

    time_ns: int = 0  # 0 = at no certain time
    work: Callable[[], Awaitable[object]] | None = None  # run after the round, then at once; it must bear repeating
    until: Callable[[], bool] | None = None  # a cheap look at the ledger, repeated until it is true


class OrderKind(ABC):
    """`begin` and `advance` change the operation in place, and complete it by setting its state. They fail it by
    raising RefusedError, which undoes their writes to the draft."""

    prepare: Callable[[Key, Operation], Awaitable[None]] | None = None
    """For what must wait before a new operation is begun. It may rewrite the order or refuse, and may be repeated."""

    @abstractmethod
    def begin(self, draft: Draft, key: Key, operation: Operation) -> Next | None:
        """Checks the key's right and the order, and sets `account_number` and `spending`. None = advance it at once."""

    def advance(self, draft: Draft, operation: Operation) -> Next | None:
        """Judges by replicated state alone, and may be called at any time but while its work runs."""
        return None

    def may_cancel(self, operation: Operation) -> bool:
        """Whether nothing has happened yet, so that it can simply fail."""
        return False

    def release(self, draft: Draft, operation: Operation) -> None:
        """Gives back what `begin` has taken, when the operation fails later."""
        return

    def show(self, operation: Operation) -> None:
        """Fills in what is not stored, before the business gets the operation."""
        return


class Consents(Protocol):
    """Mandates, links and codes: what a customer has approved with the PIN beforehand."""

    def with_parties(self, draft: Draft, key: Key, pay: Pay) -> Pay:
        """The order with the parties that its mandate or link stands for. Raises RefusedError."""

    def take(self, draft: Draft, key: Key, operation: Operation) -> int:
        """Counts `order.pay` against its consent, leaves the consent's id there, and returns the payer's account. The
        transaction has its payee, and its payer if the order names one. Raises RefusedError."""

    def check(self, operation: Operation) -> PaymentStatus:
        """Asked just before the money moves: OK, unless the consent was withdrawn meanwhile."""

    def release(self, draft: Draft, operation: Operation) -> None:
        """The payment has failed for good."""
