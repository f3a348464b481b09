"""Provides the kernels that check many PINs against their verifiers, and that apply PIN verdicts from the log.

The check is one pass that does not hold the GIL. It is the HMAC-SHA256 of pin.py (RFC 2104, FIPS 180-4), specialised
for a 13-byte message, because calling the library costs several times as much as the hashing. Only the library creates
verifiers, and only the library decides that a PIN is wrong.

A verdict counts wrong PINs and locks the account at the maximum.
"""

from __future__ import annotations

import hashlib
from functools import lru_cache
from math import isqrt
from typing import Any

import numpy as np
import numpy.typing as npt

from node.ledger.columns import CHANGED, AccountFlag, Column
from node.ledger.compiled import merged, njit, unlocked
from node.ledger.history import Int64s
from node.ledger.statuses import PinVerdict
from node.payments.pin import VERIFIER_VERSION

PIN_TRIES_MAX = 3
_TRIES, _FLAGS = int(Column.PIN_TRIES), int(Column.FLAGS)
_LOCKED = int(AccountFlag.PIN_LOCKED)
_NOT_CHECKED, _RIGHT, _WRONG = int(PinVerdict.NOT_CHECKED), int(PinVerdict.RIGHT), int(PinVerdict.WRONG)

_BLOCK_BYTES, _MESSAGE_BYTES, _DIGEST_BYTES = 64, 13, 32
_WORD = 0xFFFF_FFFF
_VERIFIER = int(Column.PIN_VERIFIER_0)
_PRIMES = [number for number in range(2, 312) if all(number % other for other in range(2, number))]


def _cube_root(number: int) -> int:
    root = round(number ** (1 / 3)) + 1
    while root**3 > number:
        root -= 1
    return int(root)


_START = np.array([isqrt(prime << 64) & _WORD for prime in _PRIMES[:8]], np.int64)
_ROUNDS = np.array([_cube_root(prime << 96) & _WORD for prime in _PRIMES], np.int64)


def are_right(keys: tuple[bytes, ...], accounts: Int64s, pins: Int64s, rows: Int64s) -> npt.NDArray[np.bool_]:
    """Return, for each account, whether its PIN matches the verifier under any of the keys.

    `pins` holds each PIN's four characters as a big-endian number. `rows` holds the accounts' rows in the same order.
    """
    found = np.zeros(len(accounts), np.bool_)
    words, digest = np.empty(64, np.int64), np.empty(8, np.int64)
    _compare(_states_of(keys), VERIFIER_VERSION, accounts, pins, rows, words, digest, found)
    return found


@lru_cache(maxsize=1)
def _states_of(keys: tuple[bytes, ...]) -> Int64s:
    """Return each key's inner and outer HMAC state after the first block, which is the same for every message."""
    states = np.tile(_START, (len(keys), 2, 1))
    for at, key in enumerate(keys):
        block = (hashlib.sha256(key).digest() if len(key) > _BLOCK_BYTES else key).ljust(_BLOCK_BYTES, b"\0")
        for side, pad in enumerate((0x3636_3636, 0x5C5C_5C5C)):
            words = np.zeros(64, np.int64)
            words[:16] = np.frombuffer(block, ">u4") ^ pad
            _compress(states[at, side], words, states[at, side])
    return states


@merged
def _turned(word: int, bits: int) -> Any:
    return np.uint32(np.uint32(word) >> np.uint32(bits) | np.uint32(word) << np.uint32(32 - bits))


@merged
def _swapped(word: int) -> int:
    """Return the low four bytes of `word` in reverse order."""
    return (word & 0xFF) << 24 | (word & 0xFF00) << 8 | word >> 8 & 0xFF00 | word >> 24 & 0xFF


@unlocked
def _compress(state: Any, words: Any, out: Any) -> None:
    """Run the SHA-256 compression function on one block, which is in the first 16 of the 64 `words`."""
    for i in range(16, 64):
        far, near = words[i - 15], words[i - 2]
        mixed = (_turned(far, 7) ^ _turned(far, 18) ^ far >> 3) + (_turned(near, 17) ^ _turned(near, 19) ^ near >> 10)
        words[i] = (words[i - 16] + words[i - 7] + mixed) & _WORD
    a, b, c, d, e, f, g, h = state[0], state[1], state[2], state[3], state[4], state[5], state[6], state[7]
    for i in range(64):
        first = h + (_turned(e, 6) ^ _turned(e, 11) ^ _turned(e, 25)) + (e & f ^ ~e & g) + _ROUNDS[i] + words[i]
        second = (_turned(a, 2) ^ _turned(a, 13) ^ _turned(a, 22)) + (a & b ^ a & c ^ b & c)
        a, b, c, d, e, f, g, h = (first + second) & _WORD, a, b, c, (d + first) & _WORD, e, f, g
    for i, word in enumerate((a, b, c, d, e, f, g, h)):
        out[i] = (state[i] + word) & _WORD


@unlocked
def _compare(
    states: Any, version: int, accounts: Any, pins: Any, rows: Any, words: Any, digest: Any, found: Any
) -> None:
    for i in range(len(accounts)):
        account, pin = accounts[i], pins[i]
        for key in range(len(states)):
            for at in range(16):
                words[at] = 0
            words[0] = _swapped(version | account << 8)
            words[1] = _swapped(account >> 24)
            words[2] = (account >> 56) << 24 | pin >> 8
            words[3] = (pin & 0xFF) << 24 | 0x80 << 16
            words[15] = 8 * (_BLOCK_BYTES + _MESSAGE_BYTES)
            _compress(states[key, 0], words, digest)
            for at in range(8):
                words[at] = digest[at]
            words[8], words[15] = 0x80 << 24, 8 * (_BLOCK_BYTES + _DIGEST_BYTES)
            _compress(states[key, 1], words, digest)
            low, high = _swapped(digest[0]) | _swapped(digest[1]) << 32, _swapped(digest[2]) | _swapped(digest[3]) << 32
            found[i] |= (low ^ rows[i, _VERIFIER]) | (high ^ rows[i, _VERIFIER + 1]) == 0


@njit
def apply_verdict(columns: Any, account: int, verdict: int) -> int:
    """Apply one PIN verdict and return the account's count of wrong PINs. A correct PIN does not unlock an account."""
    if verdict == _RIGHT and not columns[account, _FLAGS] & _LOCKED:
        columns[account, _TRIES] = 0
    elif verdict == _WRONG:
        columns[account, _TRIES] += 1
        if columns[account, _TRIES] >= PIN_TRIES_MAX:
            columns[account, _FLAGS] |= _LOCKED
    return columns[account, _TRIES]


@njit
def apply_verdicts(columns: Any, accounts_total: int, accounts: Any, verdicts: Any, dirty: Any, tries: Any) -> None:
    """Apply the PIN verdicts of an entry's payments in order. The zeroed `tries` receives the count after each."""
    for i in range(accounts.shape[0]):
        account = accounts[i]
        if account <= 0 or account > accounts_total:
            continue
        tries[i] = apply_verdict(columns, account, verdicts[i])
        if verdicts[i] != _NOT_CHECKED:
            dirty[account] = CHANGED
