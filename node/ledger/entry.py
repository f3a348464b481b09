"""Encodes and decodes a log entry, which holds everything that was queued at the leader. The format is only extended.

An entry has four sections:

- Header, 64 bytes: magic u32 'KBE1', version u16, flags u16 (HeaderFlag), timestamp_ns i64, commands_bytes u32,
  payments u32, transfers u32, model_version u32, thresholds_version u32, and reserved zero bytes.
- Commands: a protobuf kibubu.raft.v1.Commands (accounts, handles, flags, PIN verifiers).
- Payments: packed PAYMENT records.
- Transfers: packed TRANSFER records.

Applying an entry first expires timed-out pending transfers. It then applies the commands, the payments' PIN verdicts
and the transfers, in that order. entry_commands.py describes how commands and transfers form atomic groups.

The empty entry (b"") is a new leader's no-op, and changes only the position.
"""

from __future__ import annotations

import struct
from enum import IntFlag

import numpy as np
from msgspec import Struct

from node.ledger import ruleset
from node.ledger.records import BATCH_TRANSFERS_MAX, PAYMENT, TRANSFER, Records

MAGIC = 0x3145424B  # 'KBE1'
VERSION = 1
HEADER = struct.Struct("<IHHqIIIII28x")
COMMANDS_BYTES_MAX = 1 << 20
BATCH_PAYMENTS_MAX = 2_048
PAYMENT_TICK_NS = 2_500  # the slice of ledger time that each payment gets; receipt codes are derived from it
ENTRY_BYTES_MAX = HEADER.size + COMMANDS_BYTES_MAX + BATCH_PAYMENTS_MAX * 128 + BATCH_TRANSFERS_MAX * 128


class HeaderFlag(IntFlag):
    SCORED = 1  # the leader wrote the transfers' `scoring` words; otherwise the clients did, and they must be zero


_FLAGS_KNOWN = _SCORED = int(HeaderFlag.SCORED)


class MalformedEntryError(Exception):
    """A log entry violates the entry format. No leader could have written it, so the node must stop."""


class Entry(Struct, frozen=True, gc=False):
    timestamp_ns: int
    commands_view: memoryview
    payments: Records
    transfers: Records
    scored: bool = False  # HeaderFlag.SCORED
    model_version: int = 0  # the model that scored the transfers; 0 if none did
    thresholds_version: int = 0  # the version of the thresholds document that was used; 0 for the model's defaults

    @property
    def commands(self) -> bytes:
        return bytes(self.commands_view)


def encode_entry(
    timestamp_ns: int,
    *,
    commands: bytes = b"",
    payments: bytes = b"",
    transfers: bytes | memoryview = b"",
    scored: bool = False,
    model_version: int = 0,
    thresholds_version: int = 0,
) -> bytes:
    """Join packed sections into one log entry. Raise ValueError if a section exceeds its maximum."""
    n_payments, odd_payment = divmod(len(payments), PAYMENT.itemsize)
    n_transfers, odd_transfer = divmod(len(transfers), TRANSFER.itemsize)
    if odd_payment or odd_transfer:
        raise ValueError("packed records must be whole")
    if len(commands) > COMMANDS_BYTES_MAX or n_payments > BATCH_PAYMENTS_MAX or n_transfers > BATCH_TRANSFERS_MAX:
        raise ValueError("entry is over a section's maximum")
    flags, by = (int(HeaderFlag.SCORED), (model_version, thresholds_version)) if scored else (0, (0, 0))
    header = HEADER.pack(MAGIC, VERSION, flags, timestamp_ns, len(commands), n_payments, n_transfers, *by)
    return b"".join((header, commands, payments, transfers))


def payments_in(data: bytes | memoryview) -> int:
    """Return the number of payments in an entry that is known to be well formed."""
    return int(HEADER.unpack_from(data)[5])


def timestamp_of(data: bytes | memoryview, previous_ns: int, rules: int) -> int:
    """Return an entry's ledger time: the leader's timestamp, raised if it is too close to the previous entry's."""
    _, _, _, stamp_ns, _, payments, *_ = HEADER.unpack_from(data)
    ticks_ns = payments * PAYMENT_TICK_NS if rules >= ruleset.SAFEGUARDS else 0
    return int(max(stamp_ns, previous_ns + (ticks_ns or 1)))


def decode_entry(data: bytes | memoryview) -> Entry:
    """Return views of an entry's sections, without copying them. Raise MalformedEntryError if it is invalid."""
    if len(data) < HEADER.size:
        raise MalformedEntryError(f"entry of {len(data)} bytes is shorter than its header")
    magic, version, flags, timestamp_ns, commands_bytes, n_payments, n_transfers, *by = HEADER.unpack_from(data)
    if magic != MAGIC or version != VERSION or flags & ~_FLAGS_KNOWN:
        raise MalformedEntryError(f"entry has magic {magic:#x}, version {version}, flags {flags}")
    if any(by) and not flags & _SCORED:
        raise MalformedEntryError(f"entry names model {by[0]:#x} and thresholds {by[1]}, but was not scored")
    if commands_bytes > COMMANDS_BYTES_MAX or n_payments > BATCH_PAYMENTS_MAX or n_transfers > BATCH_TRANSFERS_MAX:
        raise MalformedEntryError("entry is over a section's maximum: a reference could not name every transfer")
    payments_at = HEADER.size + commands_bytes
    transfers_at = payments_at + n_payments * PAYMENT.itemsize
    if len(data) != transfers_at + n_transfers * TRANSFER.itemsize:
        raise MalformedEntryError(f"entry of {len(data)} bytes does not match its section lengths")
    return Entry(
        timestamp_ns=timestamp_ns,
        commands_view=memoryview(data)[HEADER.size : payments_at],
        payments=np.frombuffer(data, PAYMENT, n_payments, payments_at),
        transfers=np.frombuffer(data, TRANSFER, n_transfers, transfers_at),
        scored=bool(flags & _SCORED),
        model_version=by[0],
        thresholds_version=by[1],
    )
