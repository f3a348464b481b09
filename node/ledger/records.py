"""Defines the packed records of the payment path, which have the same bytes on the wire, in the log and on disk.

Each record is a little-endian numpy dtype of whole 64-bit words, so that the kernel can read a batch as a matrix of
words. New fields may only use the reserved bytes, which must be zero until then.

128-bit IDs are stored as two words, low word first. As LMDB keys they are big-endian (`id_keys`), so that time-ordered
IDs such as ULIDs are appended in key order.
"""

from __future__ import annotations

from enum import IntFlag
from typing import Any

import numpy as np
import numpy.typing as npt

Records = npt.NDArray[Any]  # a structured array of one of the dtypes below
Words = npt.NDArray[np.uint64]  # the same bytes, shape (n, words), for the kernel

BATCH_TRANSFERS_MAX = 8_190  # in one call and in one log entry; keeps an entry near 1 MiB
OFFSET_BITS = 16  # a reference is position << OFFSET_BITS | offset in the batch
REFERENCE_BYTES_MAX = 20  # for the bill reference in a payment's record
AMOUNT_MINOR_MAX = (1 << 63) - 1
_ANSWERED = 0x06B9_D2F4_1C58_A37E_1D09_B64F_2A7C_3851  # a random mask; the top bits, which number the legs, are zero

# --- one transfer, 128 bytes = 16 words -----------------------------------------------------------------------------
TRANSFER = np.dtype(
    [
        ("id_lo", "<u8"),  # word 0   client-chosen 128-bit ID: the idempotency key, which never expires
        ("id_hi", "<u8"),  # word 1
        ("debit_account", "<u8"),  # word 2   account numbers assigned by the ledger; 0 only with POST or VOID
        ("credit_account", "<u8"),  # word 3
        ("amount_minor", "<i8"),  # word 4   > 0; 0 with POST or VOID means the whole pending amount
        ("pending_id_lo", "<u8"),  # word 5   with POST or VOID: the id of the pending transfer
        ("pending_id_hi", "<u8"),  # word 6
        ("group_id_lo", "<u8"),  # word 7   the payment that this transfer is a leg of, or the client's own grouping
        ("group_id_hi", "<u8"),  # word 8
        ("reference", "<u8"),  # word 9   the client's own number; the ledger only stores it
        ("timeout_s", "<u4"),  # word 10  with PENDING: seconds until it expires; 0 = never
        ("ledger", "<u4"),  #          the currency: its ISO 4217 number (KES 404)
        ("code", "<u2"),  # word 11  what kind of transfer, TransferCode or the client's own; not 0
        ("flags", "<u2"),  #          TransferFlag
        ("scoring", "<u4"),  # zero from clients; in a SCORED entry, the fraud check's result (see below)
        ("narrative", "V32"),  # words 12..15  UTF-8, NUL padded; the ledger only stores it
    ]
)
TRANSFER_WORDS = 16

# --- a transfer's outcome, stored beside the transfer, 64 bytes = 8 words ---
# Balance = credits posted - debits posted. Available = balance - pending debits, without any overdraft limit.
OUTCOME = np.dtype(
    [
        ("status", "<u2"),  # word 0   Status
        ("flags", "<u2"),  #          OutcomeFlag
        ("reserved", "<u4"),
        ("debit_balance_minor", "<i8"),  # word 1   after this transfer; 0 when refused
        ("debit_available_minor", "<i8"),  # word 2
        ("credit_balance_minor", "<i8"),  # word 3
        ("credit_available_minor", "<i8"),  # word 4
        ("debit_previous", "<u8"),  # word 5   reference of the debit account's previous transfer, 0 = none
        ("credit_previous", "<u8"),  # word 6
        ("original", "<u8"),  # word 7   reference of a duplicate's original, or of the pending transfer that was ended
    ]
)
OUTCOME_WORDS = 8

# --- the reply to the client, 64 bytes = 8 words ---
REPLY = np.dtype(
    [
        ("status", "<u2"),  # word 0
        ("flags", "<u2"),
        ("offset", "<u4"),  # index in the batch at `position`
        ("position", "<u8"),  # word 1   log position at which this was decided; for a duplicate, the original's
        ("timestamp_ns", "<i8"),  # word 2   Unix time of that position
        ("debit_balance_minor", "<i8"),  # word 3
        ("debit_available_minor", "<i8"),  # word 4
        ("credit_balance_minor", "<i8"),  # word 5
        ("credit_available_minor", "<i8"),  # word 6
        ("term", "<u8"),  # word 7   Raft term of this reply; for a duplicate, that of the retry
    ]
)
REPLY_WORDS = 8

# --- a payment, stored beside its transfers, 128 bytes = 16 words ---
PAYMENT = np.dtype(
    [
        ("id_lo", "<u8"),  # word 0   client-chosen payment id; legs have ids derived from it (leg_id)
        ("id_hi", "<u8"),  # word 1
        ("payer_account", "<u8"),  # word 2
        ("payee_account", "<u8"),  # word 3
        ("amount_minor", "<i8"),  # word 4   the amount that the payee receives
        ("fee_minor", "<i8"),  # word 5   everything that the payer pays in addition, including excise duty
        ("excise_minor", "<i8"),  # word 6   the tax within the fee
        ("content_hash", "<u8"),  # word 7   hash of the request, which distinguishes a retry from a reused ID
        ("first_transfer", "<u4"),  # word 8   offset of the first leg in the entry's transfers
        ("kind", "<u2"),  #          PaymentKind
        ("legs", "<u2"),  #          0 when refused before any money moved
        ("status", "<u2"),  # word 9   PaymentStatus decided by the leader; if OK, the legs' outcomes decide
        ("decision", "u1"),  #          FraudDecision
        ("pin_verdict", "u1"),  #          PinVerdict
        ("score_ppm", "<u4"),  #          fraud probability in parts per million
        ("model_version", "<u4"),  # word 10  first 4 bytes of the model's sha256, 0 = not scored
        ("reason_1", "u1"),  #          feature number + 1 of the strongest reasons, 0 = none
        ("reason_2", "u1"),
        ("reason_3", "u1"),
        ("signer", "u1"),  # whose PIN authorised it: 0 the payer's, 1 the payee's, 2 nobody's
        ("tariff_version", "<u4"),  # word 11  effective date as yyyymmdd
        ("ledger", "<u4"),
        ("reference", "V20"),  # words 12..14.4  bill account reference, UTF-8, NUL padded
        ("thresholds_version", "<u4"),  # version of the fraud thresholds document, 0 = the model's defaults
        ("stop_s", "<u2"),  # seconds in which the payer may cancel it, 0 = paid at once
        ("question", "u1"),  # word 15.5: the challenge (Question) that this record asks or answers
        ("answer", "u1"),  # Answer; unless NONE, this record is the result of the answer (see answered_id)
        ("sight", "<u4"),  # the scoring context (see overlay.py), 0 = not recorded
    ]
)
PAYMENT_WORDS = 16


# --- `scoring`, the high half of a transfer's word 11, which the leader writes in entries with HeaderFlag.SCORED ---
# Bits 0..3: the FraudDecision. SCORING_NOT_ZERO means that the client sent a non-zero word, so the transfer is refused.
# Bits 4..23: the probability of fraud in parts per million, or 0 if it was not scored.
# Bits 24..31: the strongest reason, as feature number + 1 or a rule (node/service/fraud/rules), or 0 for none.
# The leader also gives a held transfer TransferFlag.PENDING and a time-out. A retry is compared by what the client
# sent, without this word and without those additions (see tables.is_same).
SCORING_DECISION_MASK = 0xF
SCORING_NOT_ZERO = 15
SCORING_PPM_SHIFT, SCORING_PPM_MASK = 4, 0xFFFFF
SCORING_REASON_SHIFT = 24


class TransferFlag(IntFlag):
    LINKED = 1  # this transfer and the next succeed or fail together
    PENDING = 2  # reserve the funds until a POST, a VOID or the time-out
    POST = 4  # move a pending transfer's money, all or part; the rest is released
    VOID = 8  # release a pending transfer


class OutcomeFlag(IntFlag):
    DUPLICATE = 1  # a retry with the same ID and content; this is the original outcome
    HELD = 2  # held by the fraud check: the funds are reserved; the status is OK here and HELD_FOR_REVIEW in replies


def id_keys(records: Records) -> bytes:
    """Return the IDs of `records` as concatenated 16-byte big-endian keys."""
    keys = np.empty((len(records), 2), dtype=">u8")
    keys[:, 0] = records["id_hi"]
    keys[:, 1] = records["id_lo"]
    return keys.tobytes()


def split_id(number: int) -> tuple[int, int]:
    """Return the low word and the high word of a 128-bit ID."""
    return number & 0xFFFF_FFFF_FFFF_FFFF, number >> 64


def leg_id(payment_id: int, leg: int) -> int:
    """Return the transfer ID of a payment's leg, numbered 0 to 15.

    Leg 0 has the payment's own ID. The others differ in the top four bits, which a ULID's timestamp does not reach
    before the year 6429. A collision with another payment's ID is therefore very unlikely, and the ledger would refuse
    the chain.
    """
    return payment_id ^ (leg << 124)


def answered_id(payment_id: int) -> int:
    """Return the ID of the record and legs that are created when a challenged payment is answered.

    The function is its own inverse. Customers and clients see only the payment's original ID.
    """
    return payment_id ^ _ANSWERED


def asked_id(record: Any) -> int:
    """Return the payment ID by which clients know this record, even if it is the result of a challenge's answer."""
    number = int(record["id_hi"]) << 64 | int(record["id_lo"])
    return answered_id(number) if int(record["answer"]) else number


def reference_of(position: int, offset: int) -> int:
    return position << OFFSET_BITS | offset
