"""Issues and verifies permits: short-lived tokens that allow an authenticated phone to set one PIN.

A permit is signed with the PIN key, so any leader accepts it. It is bound to its basis (the old PIN, a registration or
a reset), and becomes invalid when that basis changes.
"""

from __future__ import annotations

import hmac
import struct
from dataclasses import dataclass
from enum import IntEnum

from node.ledger.tiers import NS
from node.service.limits import PERMIT_S
from node.service.settings.key_ring import KeyRing, keyed_hash

_TAG_BYTES, _SIGNATURE_BYTES = 6, 10  # Short, because a USSD session carries them. They can only be guessed online.
_GRANT = struct.Struct(f"<Bq{_TAG_BYTES}s")


class Purpose(IntEnum):
    CHANGE = 1
    FIRST = 2
    RESET = 3


@dataclass(frozen=True, slots=True)
class Permit:
    """A verified permit to set one PIN."""

    purpose: Purpose
    issue_time_ns: int
    tag: bytes

    def rests_on(self, ring: KeyRing, basis: bytes) -> bool:
        return any(hmac.compare_digest(self.tag, _tag(key, basis, self.issue_time_ns)) for key in ring.all)


def grant_of(key: bytes, purpose: Purpose, basis: bytes, issue_time_ns: int) -> bytes:
    return _GRANT.pack(purpose, issue_time_ns, _tag(key, basis, issue_time_ns))


def signed(key: bytes, grant: bytes, phone: str) -> str:
    return (grant + keyed_hash(key, b"permit", grant, phone.encode())[:_SIGNATURE_BYTES]).hex()


def permit_in(ring: KeyRing, text: str, phone: str, now_ns: int) -> Permit | None:
    """Verify and parse a permit. Return None if it was not issued to this phone or has expired."""
    try:
        grant = bytes.fromhex(text[: 2 * _GRANT.size])
    except ValueError:
        return None
    keys = ring.accepted(PERMIT_S, now_ns)
    if not any(hmac.compare_digest(signed(key, grant, phone).encode(), text.encode()) for key in keys):
        return None
    purpose, issue_time_ns, tag = _GRANT.unpack(grant)
    return Permit(Purpose(purpose), issue_time_ns, tag) if now_ns <= issue_time_ns + PERMIT_S * NS else None


def _tag(key: bytes, basis: bytes, issue_time_ns: int) -> bytes:
    return keyed_hash(key, b"basis", basis, b"%d" % issue_time_ns)[:_TAG_BYTES]
