"""Encodes and decodes a stored batch: one value for each log position, with the entry as logged and its results."""

from __future__ import annotations

import struct

import numpy as np
from msgspec import Struct

from node.ledger.entry import HEADER, Entry, decode_entry
from node.ledger.history import AppliedBatch, BrokenHistoryError, FirstSeen, Int64s
from node.ledger.records import OUTCOME, OUTCOME_WORDS, TRANSFER_WORDS, Records

_HEADER = struct.Struct("<HHIqqII32s")  # version, zero, expired, position, timestamp_ns, entry bytes, outcomes, hash
_VERSION = 1
_OUTCOME_BYTES = OUTCOME.itemsize
_HASH_AT = _HEADER.size - 32
BatchBytes = tuple[int, memoryview, memoryview]  # a batch's timestamp, entry and outcomes


def encode_batch(batch: AppliedBatch) -> bytes:
    header = _HEADER.pack(
        _VERSION, 0, len(batch.expired), batch.position, batch.timestamp_ns, len(batch.entry), len(batch.outcomes),
        batch.chain_hash,
    )  # fmt: skip
    expired = np.array(batch.expired, dtype="<i8").tobytes()
    return b"".join((header, batch.entry, batch.outcomes.tobytes(), expired))


def decode_batch(value: bytes, *, aligned: bool = True) -> AppliedBatch:
    """Decode a stored batch. Raise BrokenHistoryError if its lengths are inconsistent.

    The content is verified by the hash chain, not here. `value` may be a view of LMDB's memory, as long as its
    transaction stays open. Without `aligned`, nothing is copied, but a kernel cannot take the outcomes.
    """
    position, timestamp_ns, outcomes_at, expired_at, chain = _checked_header(value)
    n, n_expired = (expired_at - outcomes_at) // _OUTCOME_BYTES, (len(value) - expired_at) // 8
    outcomes = np.frombuffer(value, np.int64, n * OUTCOME_WORDS, outcomes_at).reshape(n, OUTCOME_WORDS)
    if aligned and not outcomes.flags.aligned:  # the kernels need aligned words, and commands can have any length
        outcomes = outcomes.copy()
        outcomes.flags.writeable = False
    expired = struct.unpack_from(f"<{n_expired}q", value, expired_at) if n_expired else ()
    return AppliedBatch(position, timestamp_ns, value[_HEADER.size : outcomes_at], outcomes, expired, chain)


def batch_bytes(value: bytes) -> BatchBytes:
    """Split a stored batch without building arrays, which would cost more than reading a few of its words."""
    _, timestamp_ns, outcomes_at, expired_at, _ = _checked_header(value)
    view = memoryview(value)
    return timestamp_ns, view[_HEADER.size : outcomes_at], view[outcomes_at:expired_at]


def _checked_header(value: bytes) -> tuple[int, int, int, int, bytes]:
    """Return the position, the timestamp, the offsets of the outcomes and of the expired transfers, and the hash."""
    if len(value) < _HEADER.size:
        raise BrokenHistoryError(f"stored batch of {len(value)} bytes is shorter than its header")
    version, zero, n_expired, position, timestamp_ns, entry_bytes, n, chain = _HEADER.unpack_from(value)
    outcomes_at = _HEADER.size + entry_bytes
    expired_at = outcomes_at + n * _OUTCOME_BYTES
    if version != _VERSION or zero or len(value) != expired_at + n_expired * 8:
        raise BrokenHistoryError(f"the stored batch at position {position} has inconsistent lengths")
    return position, timestamp_ns, outcomes_at, expired_at, chain


def chain_hash_of(value: bytes) -> bytes:
    """Return a stored batch's chain hash without decoding the rest."""
    chain: bytes = _HEADER.unpack_from(value)[7]
    return chain


def without_chain_hash(value: bytes) -> bytes:
    return value[:_HASH_AT] + value[_HEADER.size :]


def with_chain_hash(rest: bytes, chain: bytes) -> bytes:
    return rest[:_HASH_AT] + chain + rest[_HASH_AT:]


def commands_span(value: bytes) -> tuple[int, int]:
    """Return the start and end offsets of the commands in a stored batch."""
    begin, entry_bytes = _HEADER.size + HEADER.size, _HEADER.unpack_from(value)[5]
    return begin, begin + (HEADER.unpack_from(value, _HEADER.size)[4] if entry_bytes else 0)


def timestamp_of(value: bytes) -> int:
    """Return a stored batch's timestamp without decoding the rest."""
    return int(_HEADER.unpack_from(value)[4])


class OpenBatch(Struct, frozen=True, gc=False):
    """A stored batch together with its decoded entry."""

    batch: AppliedBatch
    entry: Entry

    def words(self, offset: int) -> Int64s:
        row: Int64s = self.entry.transfers[offset : offset + 1].copy().view(np.int64).reshape(TRANSFER_WORDS)
        return row

    def outcome_records(self) -> Records:
        return np.ascontiguousarray(self.batch.outcomes).view(OUTCOME).reshape(-1)


def first_seen_in(opened: OpenBatch, offset: int) -> FirstSeen:
    """Return a copy of the transfer at `offset` and its outcome."""
    outcome, timestamp_ns = opened.batch.outcomes[offset].copy(), opened.batch.timestamp_ns
    return FirstSeen(opened.words(offset), outcome, timestamp_ns, opened.entry.scored)


def open_batch(batch: AppliedBatch) -> OpenBatch:
    if not batch.entry:
        raise BrokenHistoryError(f"the entry at {batch.position} is a no-op and holds no transfers")
    return OpenBatch(batch, batch.decoded or decode_entry(batch.entry))
