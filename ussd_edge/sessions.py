"""This module defines a session's stored record, and encrypts it for a gateway's token or a remote session store.

Records are sealed with AES-256-GCM under the edge's key, so their numbers and amounts cannot be read or changed. A
record opens only for the gateway, session and phone that it was made for, and only for a limited time. It never
contains a PIN.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import os
import re
import stat
from collections.abc import Callable, Sequence
from enum import IntEnum
from pathlib import Path
from typing import Any

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from msgspec import Struct

from ussd_edge.menu.marks import Challenged, Input, InputResult, Mark, StaleQuote, Stoppable, WrongPin

KEY_BYTES = 32
_NONCE_BYTES = 12
UNIQUE_ID_MS = 1  # the `begun_ms` of a session whose ID is never reused, so that no start time is needed
# In a sealed path, a mark is a control character that no phone can type, followed by a number. Edges of different
# releases share a store, so these forms are fixed.
_WRONG_PIN, _STOPPABLE, _CHALLENGED, _STALE_QUOTE = "\x18", "\x19", "\x1a", "\x18q"
# JSON follows this mark. An edge that does not know it ends the session, as for any overlong input.
_INPUT_RESULT = "\x18t"
_MARKS: dict[str, Callable[[int], Mark]] = {
    _WRONG_PIN: WrongPin,
    _STOPPABLE: Stoppable,
    _CHALLENGED: lambda number: Challenged(number % 10, number // 10),
}
_NUMBER = re.compile(r"[0-9]{1,3}")


class SessionKeyError(Exception):
    """The session key file cannot be used. The message says why."""


class Origin(Struct, frozen=True, gc=False):
    """The identity from which a session's payment IDs are derived.

    A resumed session keeps the origin of its first dial, so that nothing is paid twice. `begun_ms` is the time of that
    dial, which distinguishes sessions with the same ID. It is UNIQUE_ID_MS if the ID is unique, and 0 if the time is
    unknown.
    """

    gateway: str
    session_id: str
    begun_ms: int = 0
    follows_ms: int = 0  # the time of an earlier session with the same ID; 0 if none is known
    after_ns: int = 0  # a log entry's time that was known at the dial; payments up to it are another session's
    doubted_ms: int = 0  # a result from before this time may be another session's, so it is not shown

    def has_id_of(self, other: Origin) -> bool:
        return self.gateway == other.gateway and self.session_id == other.session_id


class DroppedSession(Struct, frozen=True, gc=False):
    """An unfinished session that the phone may resume.

    `tried_ms` is the time of a PIN whose outcome is unknown, or 0. If `is_check_only` is true, the phone is offered to
    check the payment again instead of resuming. `recap` is shown on the first screen.
    """

    origin: Origin
    inputs: tuple[Input, ...]
    tried_ms: int = 0
    is_check_only: bool = False
    recap: str = ""
    at_ms: int = 0  # the time of its last step, known only at the next dial


class Doubt(IntEnum):
    """Whether the customer may be a screen ahead, because an input that they meant was read as a repeated request."""

    NONE = 0
    SKIPPED = 1  # an input that fits the screen is accepted
    AMBIGUOUS = 2  # an input may fit the screen by chance, so none is accepted
    PAUSED = 3  # the customer has been asked to read the screen


class LastInput(Struct, frozen=True, gc=False):
    """What session_position.py needs to recognise a session's last input."""

    digest: str
    takes_zero: bool  # the same input with a 0 in front stands for that input
    doubt: int = Doubt.NONE
    wrong_pins: Sequence[str] = ()  # the digests of the session's wrong PINs


class StoredSession(Struct, frozen=True, gc=False):
    origin: Origin
    inputs: tuple[Input, ...]
    at_ms: int
    offered: DroppedSession | None = None
    ended: bool = False
    tried: bool = False  # the session dropped at a PIN whose outcome is unknown
    recap: str = ""  # the result of its payment
    is_repeated: bool = False  # its screen was shown again, and an input was ignored
    last: LastInput | None = None
    # For a gateway that sends whole paths and may reuse session IDs:
    decided_inputs: int = 0  # the length of the longest path that reached a PIN or ended
    decided_ns: int = 0  # the ledger's time of the last payment or refusal


def load_key(path: Path) -> bytes:
    """Return the session key. Raises SessionKeyError, also if other users can read the file."""
    try:
        mode, key = path.stat().st_mode, path.read_bytes()
    except OSError as error:
        raise SessionKeyError(f"{path}: {error.strerror}") from error
    if stat.S_IMODE(mode) & 0o277:
        raise SessionKeyError(f"{path}: must have mode 0400, has {stat.S_IMODE(mode):04o}")
    if len(key) != KEY_BYTES:
        raise SessionKeyError(f"{path}: must hold {KEY_BYTES} bytes, holds {len(key)}")
    return key


class Sealer:
    """Encrypts and decrypts records. A record opens only with the `context` that it was sealed with.

    Records contain menu keys, so they also open only with the fingerprint of the same menu layout.
    """

    def __init__(self, key: bytes, fingerprint: str = "") -> None:
        self._cipher = AESGCM(hmac.digest(key, fingerprint.encode(), "sha256") if fingerprint else key)
        self._digest_key = hmac.digest(key, b"kibubu digest", "sha256")

    def digest(self, *parts: str) -> str:
        """Return a keyed hash that is the same on every edge."""
        return hmac.digest(self._digest_key, _joined(parts), "sha256")[:16].hex()

    def seal(self, stored: StoredSession, *context: str) -> str:
        return self.seal_plain(_stored_form(stored), *context)

    def seal_plain(self, plain: dict[str, Any], *context: str) -> str:
        """Encrypt a dictionary. Its `t` must be the current time in milliseconds."""
        nonce = os.urandom(_NONCE_BYTES)
        content = msgspec.json.encode(plain)
        return base64.urlsafe_b64encode(nonce + self._cipher.encrypt(nonce, content, _joined(context))).decode()

    def open(self, sealed: str, *context: str, now_ms: int, age_ms_max: int) -> StoredSession | None:
        """Decrypt a session, or return None if it has another key or context, or is too old."""
        plain = self.open_plain(sealed, *context, now_ms=now_ms, age_ms_max=age_ms_max)
        try:
            return None if plain is None else _session_of(plain)
        except ValueError, KeyError, TypeError:
            return None

    def open_plain(self, sealed: str, *context: str, now_ms: int, age_ms_max: int) -> dict[str, Any] | None:
        try:
            raw = base64.b64decode(sealed.encode("ascii"), altchars=b"-_", validate=True)
            plain = msgspec.json.decode(self._cipher.decrypt(raw[:_NONCE_BYTES], raw[_NONCE_BYTES:], _joined(context)))
            return plain if now_ms - int(plain["t"]) <= age_ms_max else None
        except InvalidTag, ValueError, KeyError, TypeError:
            return None


def _joined(context: tuple[str, ...]) -> bytes:
    """Join the parts with a separator that names, session IDs and numbers cannot contain."""
    return "\x1f".join(context).encode()


def store_key(*context: str) -> str:
    """Return the key for a remote store. It is a hash, so it does not reveal the phone number."""
    return f"kibubu:ussd:{hashlib.sha256(_joined(context)).hexdigest()}"


def _stored_form(stored: StoredSession) -> dict[str, Any]:
    """Return a session's stored form.

    Older edges read it too, so a new field gets a new key or goes at the end of a list.
    """
    inputs = list(map(_encoded, stored.inputs))
    plain: dict[str, Any] = {"o": [stored.origin.gateway, stored.origin.session_id], "i": inputs, "t": stored.at_ms}
    if stored.origin.begun_ms:
        plain["b"] = stored.origin.begun_ms
    if stored.origin.follows_ms:
        plain["f"] = stored.origin.follows_ms
    if stored.origin.after_ns or stored.origin.doubted_ms:
        plain["a"] = [stored.origin.after_ns, stored.origin.doubted_ms]
    if stored.last is not None:
        plain["l"] = [stored.last.digest, stored.last.takes_zero, stored.last.doubt, stored.last.wrong_pins]
    if stored.decided_inputs:
        plain["n"] = [stored.decided_inputs, stored.decided_ns]
    if stored.ended:
        plain["e"] = 1
    if stored.tried:
        plain["u"] = 1
    if stored.is_repeated:
        plain["r"] = 1
    if stored.recap:
        plain["w"] = stored.recap
    if stored.offered is not None:
        dropped, origin = stored.offered, stored.offered.origin
        plain["d"] = [origin.gateway, origin.session_id, list(map(_encoded, dropped.inputs))]
        plain["d"] += [origin.begun_ms, dropped.tried_ms, dropped.is_check_only]
        if dropped.recap:
            plain["dw"] = dropped.recap
        if origin.follows_ms:
            plain["df"] = origin.follows_ms
        if origin.after_ns or origin.doubted_ms:
            plain["da"] = [origin.after_ns, origin.doubted_ms]
    return plain


def _session_of(plain: dict[str, Any]) -> StoredSession:
    dropped = plain.get("d")
    offered = _dropped(plain, *dropped[:6]) if dropped else None
    gateway, session_id = plain["o"]
    origin = Origin(gateway, session_id, plain.get("b", 0), plain.get("f", 0), *plain.get("a", ()))
    return StoredSession(
        origin,
        _path(plain["i"]),
        int(plain["t"]),
        offered,
        "e" in plain,
        "u" in plain,
        plain.get("w", ""),
        "r" in plain,
        LastInput(*plain["l"]) if "l" in plain else None,
        *plain.get("n", ()),
    )


def _dropped(plain: dict[str, Any], gateway: str, session_id: str, inputs: list[str], *newer: Any) -> DroppedSession:
    begun_ms, tried_ms, is_check_only = newer or (0, 0, False)
    origin = Origin(gateway, session_id, begun_ms, plain.get("df", 0), *plain.get("da", ()))
    return DroppedSession(origin, _path(inputs), tried_ms, is_check_only, plain.get("dw", ""))


def _path(stored: list[str]) -> tuple[Input, ...]:
    return tuple(map(_decoded, stored))


def _decoded(stored: str) -> Input:
    if stored[:1] in _MARKS and _NUMBER.fullmatch(stored[1:]):
        return _MARKS[stored[0]](int(stored[1:]))
    if stored.startswith(_INPUT_RESULT):
        return msgspec.json.decode(stored.removeprefix(_INPUT_RESULT), type=InputResult)
    return StaleQuote() if stored == _STALE_QUOTE else stored


def _encoded(one: Input) -> str:
    match one:
        case str():
            return "" if one[:1] in _MARKS else one  # no field accepts "" or a control character
        case WrongPin(tries_left):
            return f"{_WRONG_PIN}{tries_left}"
        case Stoppable(stop_s):
            return f"{_STOPPABLE}{stop_s}"
        case Challenged(question, warning):
            return f"{_CHALLENGED}{10 * warning + question}"
        case StaleQuote():
            return _STALE_QUOTE
        case InputResult():
            return _INPUT_RESULT + msgspec.json.encode(one).decode()
