"""The transaction of one round of operations.

The next round begins when this one's log entry is applied. Records that only rounds write are therefore exact without
locks: a round reads its own writes here, and all earlier writes in the ledger.
"""

from __future__ import annotations

from kibubu.business.v1.operations_pb2 import Operation

from node.service.operations.stored import ID_BYTES, OPERATION
from node.service.records.transaction import Transaction
from node.storage.books.ledger_store import LedgerStore

AUTHOR = "api"


class Draft(Transaction):
    def __init__(self, store: LedgerStore, now_ns: int, claims: set[int] | None = None) -> None:
        super().__init__(store, now_ns, AUTHOR)
        self._claims, self._claimed = claims if claims is not None else set(), set[int]()

    def operation(self, operation_id: bytes) -> Operation | None:
        return self.read(OPERATION, operation_id) if len(operation_id) == ID_BYTES else None

    def may_be_open(self, operation_id: bytes) -> bool:
        """False where it is known to have ended without reading it."""
        return True

    def is_claimed_by_another(self, number: int) -> bool:
        return number in self._claims and number not in self._claimed

    def claim(self, number: int) -> bool:
        """Takes one of the pipeline's claims until this round is over, unless somebody else has it."""
        if self.is_claimed_by_another(number):
            return False
        self._claims.add(number)
        self._claimed.add(number)
        return True

    def release_claims(self) -> None:
        self._claims -= self._claimed
