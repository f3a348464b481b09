"""Records that a payment's receiver disputes a reversal, as an empty record under the reversal's ID.

A dispute releases no money, because anyone who was paid by mistake could otherwise dispute and spend it. The deciding
operator sees the dispute, and the change feed reports it.
"""

from __future__ import annotations

import hmac

from kibubu.raft.v1 import raft_pb2

from node.service.payments.history import id_of
from node.service.records.codecs import BYTES, ID_KEY
from node.service.records.record_type import RecordType
from node.storage.books.ledger_store import LedgerStore, StoredPayment

DISPUTE = RecordType("reversal-dispute", ID_KEY, BYTES, author="payments")


def command(reversal: StoredPayment, pin_key: bytes) -> raft_pb2.Command:
    """Return the command that records a dispute. Its ID is unpredictable, so the payer cannot use it up in advance."""
    request_id = hmac.digest(pin_key, f"{DISPUTE.name} {id_of(reversal):032x}".encode(), "sha256")[:16]
    return DISPUTE.put(id_of(reversal), b"", request_id=request_id, replaces_version=0)


def time_ns(store: LedgerStore, reversal: StoredPayment) -> int:
    """Return when the reversal was disputed, or 0 if it was not."""
    dispute = DISPUTE.newest(store, id_of(reversal))
    return dispute.timestamp_ns if dispute is not None else 0
