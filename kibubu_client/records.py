"""Defines the packed binary forms of a transfer and its reply, as documented in proto/kibubu/ledger/v1/ledger.proto.

The client has its own copy so that it needs no node code. A test checks that the two layouts are identical.
"""

from __future__ import annotations

import struct
from typing import Any

import numpy as np
import numpy.typing as npt

BATCH_TRANSFERS_MAX = 8_190
LINKED, PENDING, POST, VOID = 1, 2, 4, 8
DUPLICATE, HELD = 1, 2  # bits in a reply's flags
HELD_FOR_REVIEW = 121  # a reply status: the funds are reserved until an analyst decides or the hold expires
REFUSED_BY_FRAUD_CHECK = 120

TRANSFER = np.dtype(
    [
        ("id_lo", "<u8"),
        ("id_hi", "<u8"),
        ("debit_account", "<u8"),
        ("credit_account", "<u8"),
        ("amount_minor", "<i8"),
        ("pending_id_lo", "<u8"),
        ("pending_id_hi", "<u8"),
        ("group_id_lo", "<u8"),
        ("group_id_hi", "<u8"),
        ("reference", "<u8"),
        ("timeout_s", "<u4"),
        ("ledger", "<u4"),
        ("code", "<u2"),
        ("flags", "<u2"),
        ("scoring", "<u4"),  # zero when sent; in an exported log, the result of the fraud check
        ("narrative", "V32"),
    ]
)
REPLY = np.dtype(
    [
        ("status", "<u2"),
        ("flags", "<u2"),
        ("offset", "<u4"),
        ("position", "<u8"),
        ("timestamp_ns", "<i8"),
        ("debit_balance_minor", "<i8"),
        ("debit_available_minor", "<i8"),
        ("credit_balance_minor", "<i8"),
        ("credit_available_minor", "<i8"),
        ("term", "<u8"),
    ]
)
_TRANSFER = struct.Struct("<QQQQqQQQQQIIHHI32s")
_FLAGS = struct.Struct("<H")
_FLAGS_AT = 90
_WORD_MAX = (1 << 64) - 1
Records = npt.NDArray[Any]


def pack_transfer(
    transfer_id: int,
    debit_account: int,
    credit_account: int,
    amount_minor: int,
    *,
    ledger: int,
    code: int,
    flags: int = 0,
    pending_id: int = 0,
    group_id: int = 0,
    reference: int = 0,
    timeout_s: int = 0,
    narrative: bytes = b"",
) -> bytes:
    """Pack a transfer into its 128-byte record.

    Raise struct.error if a number does not fit its field, and ValueError if the narrative is too long.
    """
    if len(narrative) > 32:
        raise ValueError(f"narrative: must be at most 32 bytes, but has {len(narrative)}")
    return _TRANSFER.pack(
        transfer_id & _WORD_MAX, transfer_id >> 64, debit_account, credit_account, amount_minor,
        pending_id & _WORD_MAX, pending_id >> 64, group_id & _WORD_MAX, group_id >> 64, reference,
        timeout_s, ledger, code, flags, 0, narrative,
    )  # fmt: skip


def chain_is_open(packed: bytes) -> bool:
    """Return whether the last packed transfer has the LINKED flag, which means that its chain is incomplete."""
    flags: int = _FLAGS.unpack_from(packed, len(packed) - TRANSFER.itemsize + _FLAGS_AT)[0]
    return bool(flags & LINKED)


def replies_from_bytes(packed: bytes) -> Records:
    return np.frombuffer(packed, REPLY)
