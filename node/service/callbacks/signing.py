"""A business's signing secrets. They are derived from the nodes' PIN key, so neither the log nor a backup holds one."""

from __future__ import annotations

import hmac
from base64 import b64encode

from kibubu.business.v1 import callbacks_pb2

from node.ledger.tiers import NS
from node.service.callbacks.records import SALTS
from node.service.payments.view import LedgerView

_PURPOSE = b"kibubu: signs callbacks\0"  # nothing else that is made with the key begins so


def signing_keys(view: LedgerView, business: str) -> dict[bytes, int]:
    """The keys that sign now, each with its end. The current one is first, and ends at 0."""
    salts = SALTS.read(view.store, business)
    ends_ns = {salts.current: 0}
    if view.time_ns() < salts.previous_expire_time_ns:
        ends_ns[salts.previous] = salts.previous_expire_time_ns
    start = _PURPOSE + business.encode() + b"\0"
    return {hmac.digest(view.pin_key, start + salt, "sha256"): end_ns for salt, end_ns in ends_ns.items()}


def signing_secrets(view: LedgerView, business: str) -> list[callbacks_pb2.SigningSecret]:
    return [
        callbacks_pb2.SigningSecret(secret="whsec_" + b64encode(key).decode(), expire_time_ns=end_ns)
        for key, end_ns in signing_keys(view, business).items()
    ]


def next_salts(view: LedgerView, business: str, salt: bytes, overlap_s: int) -> callbacks_pb2.SigningSalts:
    return callbacks_pb2.SigningSalts(
        current=salt,
        previous=SALTS.read(view.store, business).current,
        previous_expire_time_ns=view.time_ns() + overlap_s * NS if overlap_s else 0,
    )
