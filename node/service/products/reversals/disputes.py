"""A receiver's "No, it is mine" to a reversal: an empty document under the reversal's id. It frees nothing, or whoever
was paid by mistake would say it and spend the money. The operator who decides sees it, and the feed tells of it."""

from __future__ import annotations

import hmac

from kibubu.raft.v1 import raft_pb2

from node.service.payments.history import id_of
from node.service.products.pay_requests.requests import put_command
from node.storage.books.ledger_store import LedgerStore, StoredPayment

KIND = "reversal-dispute"


def command(reversal: StoredPayment, pin_key: bytes) -> raft_pb2.Command:
    """Under an id that who asks the money back cannot foresee, and so cannot use up."""
    request_id = hmac.digest(pin_key, f"{KIND} {_key(reversal)}".encode(), "sha256")[:16]
    return put_command(int.from_bytes(request_id, "big"), KIND, _key(reversal), b"", 0)


def time_ns(store: LedgerStore, reversal: StoredPayment) -> int:
    """0 = it is not disputed."""
    document = store.document(KIND, _key(reversal))
    return document.timestamp_ns if document is not None else 0


def reversal_of(store: LedgerStore, put: raft_pb2.PutDocument) -> StoredPayment | None:
    """None = the document is no dispute."""
    return store.lookup_payment(int(put.key, 16)) if put.kind == KIND else None


def _key(reversal: StoredPayment) -> str:
    return f"{id_of(reversal):032x}"
