"""Defines the PIN rules and the keyed PIN verifier.

Any plain hash of a four-digit PIN can be broken in ten thousand tries. Secrecy therefore depends on the key, which is
stored in no database and no log.
"""

from __future__ import annotations

import hmac
import re
import struct
from collections.abc import Sequence

from node.ledger.columns import Column

PIN_DIGITS = 4
VERIFIER_VERSION = 2
_FORM = re.compile(r"[0-9]{4}", re.ASCII)
_WEAK = frozenset({"1234", "4321", "0123", "1212", "2580", "1004", "2000", "6969"} | {str(d) * 4 for d in range(10)})
VERIFIER_BYTES = 16
_VERIFIER = slice(Column.PIN_VERIFIER_0, Column.PIN_VERIFIER_1 + 1)
_BOUND_TO, _WORDS = struct.Struct("<BQ"), struct.Struct("<2q")


def is_well_formed(pin: str) -> bool:
    return _FORM.fullmatch(pin) is not None


def problem_with(pin: str) -> str:
    """Return why a PIN cannot be set, or "" if it can. The text never contains the PIN."""
    if not is_well_formed(pin):
        return f"must be {PIN_DIGITS} digits"
    if pin in _WEAK:
        return "is one of the PINs that everybody guesses first"
    return ""


def verifier(key: bytes, account_number: int, pin: str) -> bytes:
    """Return a PIN's verifier: the first 16 bytes of HMAC-SHA256 over the version, account number and PIN.

    It is useless without the key, and for any other account. Truncation costs no security, because guessing the PIN is
    far easier than guessing 128 bits.
    """
    whole = hmac.digest(key, _BOUND_TO.pack(VERIFIER_VERSION, account_number) + pin.encode(), "sha256")
    return whole[:VERIFIER_BYTES]


def stored_verifier(row: Sequence[int]) -> bytes:
    """Return the PIN verifier in an account's row, or b"" if no PIN is set."""
    words = row[_VERIFIER]
    return _WORDS.pack(*words) if any(words) else b""


def is_right(key: bytes, account_number: int, pin: str, stored: bytes) -> bool:
    return hmac.compare_digest(verifier(key, account_number, pin), stored)
