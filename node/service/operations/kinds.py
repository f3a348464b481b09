"""Defines the interface that each kind of API order implements.

Authentication, idempotency, daily limits, approval, storage and recovery after a change of leader are common to all
kinds, so a kind does not implement them.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Sequence
from typing import Protocol

from kibubu.business.v1.operations_pb2 import BatchSlice, Operation, Pay
from msgspec import Struct

from node.ledger.statuses import PaymentStatus
from node.service.api_keys.keys import ApiKey
from node.service.operations.stored import Draft


class Next(Struct, frozen=True):
    """Says when to advance a pending operation again, in addition to whenever it is woken.

    A step that keeps its operation for long should keep a copy, because the operations of a call share their memory.
    """

    time_ns: int = 0  # 0 for no fixed time
    # Runs after the batch is logged, and then the operation advances. It must be idempotent.
    work: Callable[[], Awaitable[object]] | None = None
    until: Callable[[], bool] | None = None  # a cheap condition on the ledger, polled until it is true


class OrderKind(ABC):
    """One kind of API order.

    `begin` and `advance` modify the operation in place, and complete it by setting its state. They fail it by raising
    RefusedError, which rolls back their writes.
    """

    prepare: Callable[[ApiKey, Operation], Awaitable[None]] | None = None
    """An optional asynchronous step before `begin`. It may rewrite or refuse the order, and must be idempotent."""

    store_slice: Callable[[ApiKey, Operation, BatchSlice], Awaitable[None]]
    """Only for batches: stores rows that are sent ahead of their order."""

    def read_ahead(self, draft: Draft, operations: Sequence[Operation]) -> None:
        """Fill the caches that `begin` will read. Look-ups are faster when made together."""
        return

    @abstractmethod
    def begin(self, draft: Draft, key: ApiKey, operation: Operation) -> Next | None:
        """Check the key's rights and the order, and set `account_number` and `spending`.

        Return None to advance at once.
        """

    def advance(self, draft: Draft, operation: Operation) -> Next | None:
        """Move the operation forward using only replicated state.

        This may be called any time its work is not running.
        """
        return None

    def may_cancel(self, operation: Operation) -> bool:
        """Return whether the operation can still be cancelled, because nothing has happened yet."""
        return False

    def release(self, draft: Draft, operation: Operation) -> None:
        """Release what `begin` reserved. This is called if the operation fails later."""
        return

    def show(self, operation: Operation) -> None:
        """Add the fields that are not stored, just before the operation is returned to the business."""
        return


class Consents(Protocol):
    """The interface to mandates, links and one-time codes, which a customer has approved in advance with the PIN."""

    def with_parties(self, draft: Draft, key: ApiKey, pay: Pay) -> Pay:
        """Return the order with the parties that its mandate or link implies. Raises RefusedError."""

    def take(self, draft: Draft, key: ApiKey, operation: Operation) -> int:
        """Count `order.pay` against its consent, store the consent's ID in the order, and return the payer's account.

        The transaction already has its payee, and its payer if the order names one. Raises RefusedError.
        """

    def check(self, operation: Operation) -> PaymentStatus:
        """Return OK unless the consent has been cancelled. This is called just before the money moves."""

    def release(self, draft: Draft, operation: Operation) -> None:
        """Stop counting a payment against its consent, because the payment has finally failed."""
