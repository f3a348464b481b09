"""Distinguishes a retry from a different request that reuses the same idempotency key.

The content hash is keyed, because an order may contain a code that is short enough to guess from a plain hash.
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
    """Return whether the submission is a retry of `first`.

    If its hash key was lost, the orders are compared instead.
    """
    for pin_key in ring.all:
        if first.content_hash.endswith(_hash_key(pin_key)[1]):
            return first.content_hash == content_hash_of(submission, pin_key)
    return first.order == submission.order


@functools.lru_cache(KEYS_MAX)
def _hash_key(pin_key: bytes) -> tuple[bytes, bytes]:
    """Derive the hash key from a PIN key. Return it with its ID, which is appended to each hash."""
    hash_key = hmac.digest(pin_key, b"kibubu operations", "sha256")
    return hash_key, bytes.fromhex(fingerprint_of(hash_key))
