"""Selects among the current and earlier PIN keys, to support key rotation.

The key file lists the keys, and a record in the ledger says when each took effect, so every leader makes the same
choice.
"""

from __future__ import annotations

import hmac
from collections.abc import Callable
from typing import Protocol, TypeVar

from kibubu.raft.v1 import raft_pb2

from kibubu_shared.process.key_formats import fingerprint_of
from node.ledger.commands import content_of
from node.ledger.tiers import NS
from node.payments import pin as pin_rules
from node.service.records.codecs import TEXT, TEXT_KEY
from node.service.records.record_type import RecordType
from node.storage.books.ledger_store import LedgerStore

PIN_KEY_FINGERPRINT = RecordType("pin_key", TEXT_KEY, TEXT)  # has a version for each key that has been in force
KEY = "fingerprint"
SIGNING_DELAY_S_MAX = 60  # something signed just before a rotation may reach the log this much later
_NEVER_NS = 1 << 63
_Made = TypeVar("_Made")


class KeySource(Protocol):
    keys: tuple[bytes, ...]  # oldest first; keys are only ever appended


class _OneKey:
    def __init__(self, key: bytes) -> None:
        self.keys: tuple[bytes, ...] = (key,)


class KeyRing:
    """The PIN keys, with the period in which each was in force. It is thread-safe, and with one key reads no ledger."""

    def __init__(self, store: LedgerStore, source: KeySource | bytes) -> None:
        self._store = store
        self.source = _OneKey(source) if isinstance(source, bytes) else source
        self._begun: tuple[tuple[int, int], dict[bytes, int]] = ((0, 0), {})

    @property
    def all(self) -> tuple[bytes, ...]:
        """All keys, oldest first. The last one may not be in force yet."""
        return self.source.keys

    @property
    def current(self) -> bytes:
        return self.at(_NEVER_NS)

    def at(self, time_ns: int) -> bytes:
        """Return the key that was in force at this time."""
        first, *successors = self.all
        return next((key for key in reversed(successors) if self._begins_ns().get(key, time_ns + 1) <= time_ns), first)

    def ends_ns(self, lifetime_s: int) -> dict[bytes, int]:
        """Return, for each key, when the last item that it signed with this lifetime expires.

        A signature by that key that appears valid after this time must be forged.
        """
        *formers, successor = self.all
        ends_ns = {successor: _NEVER_NS}
        for key in reversed(formers):
            replaced_ns = self._begins_ns().get(successor, _NEVER_NS)
            ends_ns[key] = min(ends_ns[successor], replaced_ns + (lifetime_s + SIGNING_DELAY_S_MAX) * NS)
            successor = key
        return ends_ns

    def accepted(self, lifetime_s: int, now_ns: int) -> tuple[bytes, ...]:
        return tuple(key for key, end_ns in self.ends_ns(lifetime_s).items() if now_ns < end_ns)

    def is_right(self, account: int, pin: str, stored: bytes) -> bool:
        """Return whether the PIN matches the verifier under any key.

        A verifier keeps the key that it was created with.
        """
        for key in self.source.keys:  # noqa: SIM110 (every payment asks, and a generator costs more)
            if pin_rules.is_right(key, account, pin, stored):
                return True
        return False

    def as_before(self, make: Callable[[bytes], _Made], is_known: Callable[[_Made], object]) -> _Made:
        """Return `make(key)` for an earlier key if `is_known` accepts the result, otherwise for the current key.

        A retry that arrives after a key rotation is thereby still recognised as a retry.
        """
        current = self.current
        for key in self.all:
            if key != current and is_known(made := make(key)):
                return made
        return make(current)

    def try_id(self, make: Callable[[bytes], int]) -> int:
        """Return the ID of a PIN attempt, reusing one from an earlier key so that the attempt is counted only once."""
        return self.as_before(make, lambda number: self._store.lookup_payment(number) is not None)

    def command(self, make: Callable[[bytes], raft_pb2.Command]) -> raft_pb2.Command:
        """Build a command that may contain a PIN verifier, with an earlier key if it was logged with that key."""
        return self.as_before(make, self._was_logged)

    def _was_logged(self, command: raft_pb2.Command) -> bool:
        first = self._store.remembered(command.request_id)
        return first is not None and first.content_hash == content_of(command.SerializeToString())

    def _begins_ns(self) -> dict[bytes, int]:
        keys, (seen, begins_ns) = self.all, self._begun
        if seen != (state := (len(keys), self._store.kind_version(PIN_KEY_FINGERPRINT.name))):
            named = {fingerprint_of(key).encode(): key for key in keys}
            versions = PIN_KEY_FINGERPRINT.versions(self._store, KEY)
            begins_ns = {named[one.body]: one.timestamp_ns for one in versions if one.body in named}
            self._begun = state, begins_ns
        return begins_ns


def keyed_hash(key: bytes, *parts: bytes) -> bytes:
    framed = b"".join(len(part).to_bytes(4, "big") + part for part in parts)
    return hmac.digest(key, b"customers" + framed, "sha256")[:16]
