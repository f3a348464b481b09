"""Defines the transaction in which one batch of operations is written.

The next batch begins only after this one's log entry is applied. Records that only these batches write are therefore
consistent without locks: a batch reads its own writes here, and all earlier writes in the ledger.
"""

from __future__ import annotations

from kibubu.business.v1.operations_pb2 import Operation

from node.service.operations.party_names import N, without_names
from node.service.operations.personal_context import DETAILS, take_details
from node.service.operations.stored import ID_BYTES, OPERATION
from node.service.records.record_type import K, RecordType
from node.service.records.transaction import Transaction
from node.storage.books.ledger_store import LedgerStore

AUTHOR = "api"


class Draft(Transaction):
    """A transaction over operations, which can also hold the payment pipeline's claims."""

    _store: LedgerStore

    def __init__(self, store: LedgerStore, now_ns: int, claims: set[int] | None = None) -> None:
        super().__init__(store, now_ns, AUTHOR)
        self._claims, self._claimed = claims if claims is not None else set(), set[int]()

    def operation(self, operation_id: bytes) -> Operation | None:
        return self.read(OPERATION, operation_id) if len(operation_id) == ID_BYTES else None

    def put_operation(self, operation: Operation, *, if_changed: bool = False) -> None:
        put = self.put_if_changed if if_changed else self.put
        put(OPERATION, operation.operation_id, without_names(self._store, operation))

    def put_details(self, operation: Operation) -> None:
        """Move a new operation's personal details, if it has any, into their own record."""
        if (details := take_details(self._store, operation)) is not None:
            self.overwrite(DETAILS, operation.operation_id, details)

    def append_unnamed(self, record_type: RecordType[K, N], key: K, value: N) -> None:
        """Write a new version of a record, without the names of the customers in it."""
        self.append(record_type, key, without_names(self._store, value))

    def may_be_open(self, operation_id: bytes) -> bool:
        """Return False if the operation is known to have ended, without reading it."""
        return True

    def is_claimed_by_another(self, number: int) -> bool:
        return number in self._claims and number not in self._claimed

    def claim(self, number: int) -> bool:
        """Take one of the payment pipeline's claims until this batch ends. Return False if somebody else holds it."""
        if self.is_claimed_by_another(number):
            return False
        self._claims.add(number)
        self._claimed.add(number)
        return True

    def release_claims(self) -> None:
        self._claims -= self._claimed
