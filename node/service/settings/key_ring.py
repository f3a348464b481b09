"""The PIN key and those before it: which one makes what is new, and which ones still count.

The file says which keys there are, the ledger's document since when each is in force; so every leader answers alike.
"""

from __future__ import annotations

import hmac
from collections.abc import Callable
from typing import Protocol, TypeVar

from kibubu.raft.v1 import raft_pb2

from kibubu_process.pin_key_file import fingerprint_of
from node.ledger.commands import content_of
from node.ledger.tiers import NS
from node.payments import pin as pin_rules
from node.service.records.codecs import TEXT, TEXT_KEY
from node.service.records.record_type import RecordType
from node.storage.books.ledger_store import LedgerStore

PIN_KEY_FINGERPRINT = RecordType("pin_key", TEXT_KEY, TEXT)  # has a version for each key that has been in force
KEY = "fingerprint"
ON_ITS_WAY_S = 60  # what was made just before a change may reach the log after it
_NEVER_NS = 1 << 63
_Made = TypeVar("_Made")


class KeySource(Protocol):
    keys: tuple[bytes, ...]  # the oldest first; it only grows


class _OneKey:
    def __init__(self, key: bytes) -> None:
        self.keys: tuple[bytes, ...] = (key,)


class KeyRing:
    """Thread-safe. With one key it never reads the ledger."""

    def __init__(self, store: LedgerStore, source: KeySource | bytes) -> None:
        self._store = store
        self.source = _OneKey(source) if isinstance(source, bytes) else source
        self._begun: tuple[tuple[int, int], dict[bytes, int]] = ((0, 0), {})

    @property
    def all(self) -> tuple[bytes, ...]:
        """The oldest first; the last may not be in force yet."""
        return self.source.keys

    @property
    def current(self) -> bytes:
        return self.at(_NEVER_NS)

    def at(self, time_ns: int) -> bytes:
        """The key that was in force then."""
        first, *successors = self.all
        return next((key for key in reversed(successors) if self._begins_ns().get(key, time_ns + 1) <= time_ns), first)

    def ends_ns(self, lifetime_s: int) -> dict[bytes, int]:
        """By key: when the last thing ends that it has signed for so long. After that, its signature is forged."""
        *formers, successor = self.all
        ends_ns = {successor: _NEVER_NS}
        for key in reversed(formers):
            replaced_ns = self._begins_ns().get(successor, _NEVER_NS)
            ends_ns[key] = min(ends_ns[successor], replaced_ns + (lifetime_s + ON_ITS_WAY_S) * NS)
            successor = key
        return ends_ns

    def accepted(self, lifetime_s: int, now_ns: int) -> tuple[bytes, ...]:
        return tuple(key for key, end_ns in self.ends_ns(lifetime_s).items() if now_ns < end_ns)

    def is_right(self, account: int, pin: str, stored: bytes) -> bool:
        """A PIN stays under the key that it was set with, however long its owner is away."""
        for key in self.source.keys:  # noqa: SIM110 (every payment asks, and a generator costs more)
            if pin_rules.is_right(key, account, pin, stored):
                return True
        return False

    def as_before(self, make: Callable[[bytes], _Made], is_known: Callable[[_Made], object]) -> _Made:
        """What `make` gives under a former key, if that is known; else under the current one. So a repeat that comes
        after a change is still a repeat."""
        current = self.current
        for key in self.all:
            if key != current and is_known(made := make(key)):
                return made
        return make(current)

    def try_id(self, make: Callable[[bytes], int]) -> int:
        """The id under which a PIN is compared and counted once."""
        return self.as_before(make, lambda number: self._store.lookup_payment(number) is not None)

    def command(self, make: Callable[[bytes], raft_pb2.Command]) -> raft_pb2.Command:
        """A command that may hold a verifier."""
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
