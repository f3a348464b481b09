"""A receiver's "No, it is mine" to a reversal: an empty document under the reversal's id. It frees nothing, or whoever
was paid by mistake would say it and spend the money. The operator who decides sees it, and the feed tells of it."""

from __future__ import annotations

import hmac

from kibubu.raft.v1 import raft_pb2

from node.service.payments.history import id_of
from node.service.records.codecs import BYTES, ID_KEY
from node.service.records.record_type import RecordType
from node.storage.books.ledger_store import LedgerStore, StoredPayment

DISPUTE = RecordType("reversal-dispute", ID_KEY, BYTES, author="payments")


def command(reversal: StoredPayment, pin_key: bytes) -> raft_pb2.Command:
    """Under an id that who asks the money back cannot foresee, and so cannot use up."""
    request_id = hmac.digest(pin_key, f"{DISPUTE.name} {id_of(reversal):032x}".encode(), "sha256")[:16]
    return DISPUTE.put(id_of(reversal), b"", request_id=request_id, replaces_version=0)


def time_ns(store: LedgerStore, reversal: StoredPayment) -> int:
    """0 = it is not disputed."""
    dispute = DISPUTE.newest(store, id_of(reversal))
    return dispute.timestamp_ns if dispute is not None else 0
