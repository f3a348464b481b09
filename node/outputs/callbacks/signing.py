"""Derives a business's callback signing secrets from the PIN key, so that no log or backup contains one.

A secret uses the PIN key that was in force when its salt was written, so rotating the PIN key changes no secret.
"""

from __future__ import annotations

import asyncio
import hmac
from base64 import b64encode

from kibubu.business.v1 import callbacks_pb2
from kibubu.raft.v1 import raft_pb2

from node.ledger.tiers import NS
from node.outputs.callbacks.records import SALTS
from node.service.api_keys.records import API_KEY, BUSINESS_ACCOUNT
from node.service.payments.view import LedgerView
from node.service.settings.key_ring import KeyRing
from node.storage.books.ledger_store import LedgerStore

_PURPOSE = b"kibubu: signs callbacks\0"  # No other use of the PIN key has this prefix.


def signing_keys(view: LedgerView, business: str) -> dict[bytes, int]:
    """Return the active signing keys with their expiry times. The current key comes first, with 0 for no expiry."""
    versions = SALTS.versions(view.store, business, limit=2)
    salts = versions[0].value if versions else callbacks_pb2.SigningSalts()
    current_ns, previous_ns, *_ = *(one.timestamp_ns for one in versions), 0, 0
    start = _PURPOSE + business.encode() + b"\0"
    ends_ns = {hmac.digest(view.key_ring.at(current_ns), start + salts.current, "sha256"): 0}
    if view.time_ns() < (end_ns := salts.previous_expire_time_ns):
        ends_ns[hmac.digest(view.key_ring.at(previous_ns), start + salts.previous, "sha256")] = end_ns
    return ends_ns


async def first_salts(store: LedgerStore, ring: KeyRing, business: str) -> list[raft_pb2.Command]:
    """Return the commands to log before a new business is first stored.

    Without a salt record, its secret would be derived from the first PIN key, which may have been rotated because it
    was stolen.
    """
    if ring.current == ring.all[0] or SALTS.version(store, business):
        return []
    if await asyncio.to_thread(_is_known, store, business) or SALTS.version(store, business):
        return []  # The record may have been written during the search.
    return [SALTS.put(business, callbacks_pb2.SigningSalts())]


def _is_known(store: LedgerStore, business: str) -> bool:
    has_account = any(one.value.business == business for page in BUSINESS_ACCOUNT.pages(store) for one in page)
    return has_account or any(one.value.business == business for page in API_KEY.pages(store) for one in page)


def signing_secrets(view: LedgerView, business: str) -> list[callbacks_pb2.SigningSecret]:
    return [
        callbacks_pb2.SigningSecret(secret="whsec_" + b64encode(key).decode(), expire_time_ns=end_ns)
        for key, end_ns in signing_keys(view, business).items()
    ]


def next_salts(view: LedgerView, business: str, salt: bytes, overlap_s: int) -> callbacks_pb2.SigningSalts:
    return callbacks_pb2.SigningSalts(
        current=salt,
        previous=SALTS.read_or_empty(view.store, business).current,
        previous_expire_time_ns=view.time_ns() + overlap_s * NS if overlap_s else 0,
    )
