"""How a repeated request is told from another one with the same idempotency key.

The hash has a key, because an order may hold a code that is short enough to be guessed from it.
"""

from __future__ import annotations

import functools
import hashlib
import hmac

from kibubu.business.v1.operations_pb2 import Operation, Submission

from kibubu_process.pin_key_file import KEYS_MAX, fingerprint_of
from node.service.settings.key_ring import KeyRing


def content_hash_of(submission: Submission, pin_key: bytes) -> bytes:
    order = b"" if submission.is_content_whole else submission.order.SerializeToString(deterministic=True)
    hash_key, key_id = _hash_key(pin_key)
    content = b"%d:%b%b" % (len(order), order, submission.content)
    return hashlib.blake2b(content, digest_size=16, key=hash_key).digest() + key_id


def is_repeat(ring: KeyRing, first: Operation, submission: Submission) -> bool:
    """A hash under a key that was lost cannot be made again, so there the orders are compared."""
    for pin_key in ring.all:
        if first.content_hash.endswith(_hash_key(pin_key)[1]):
            return first.content_hash == content_hash_of(submission, pin_key)
    return first.order == submission.order


@functools.lru_cache(KEYS_MAX)
def _hash_key(pin_key: bytes) -> tuple[bytes, bytes]:
    """With its id, which each hash ends with."""
    hash_key = hmac.digest(pin_key, b"kibubu operations", "sha256")
    return hash_key, bytes.fromhex(fingerprint_of(hash_key))
