"""Checks that the node's PIN key and master key are this cluster's, and puts new keys in force.

A first or a new master key is put in force once every node has it. A node that lacks the key in force is refused.

The ledger stores the PIN key's fingerprint. With another key, every PIN would be wrong and customers be locked out
after three tries. A node with the wrong key therefore refuses to start, or stops as soon as it detects the mismatch. In
a key rotation, the new key takes effect with the next version of the fingerprint record, which is written only once
every node has the key.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from pathlib import Path

import msgspec
from prometheus_client.core import Metric

from kibubu_shared.process.hsm import Hsm
from kibubu_shared.process.key_formats import MASTER_KEY_SETTING, PIN_KEY_METRIC, fingerprint_of
from node.consensus.contract import Consensus
from node.ledger import ruleset
from node.payments.plan import derived_id
from node.service import sources
from node.service.background import repeat
from node.service.records.codecs import BYTES, TEXT_KEY
from node.service.records.in_force import InForce
from node.service.records.record_type import RecordType
from node.service.rpc.admission import Admission
from node.service.rpc.errors import ServiceError
from node.service.rpc.metrics import gauge
from node.service.settings.key_files import KeyFileError, read_keys
from node.service.settings.key_ring import KEY, PIN_KEY_FINGERPRINT, KeyRing, KeySource
from node.storage.books import personal_data
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.personal_data import MASTER_KEY, MasterKeyInUse

_log = logging.getLogger("kibubu.service")
PIN_KEY_POLL_S = 1.0
MASTER_KEY_POLL_S = 0.2  # a new cluster creates its first accounts only after this job's step
SALT_BYTES = 16
ENCRYPTION = RecordType(personal_data.KIND, TEXT_KEY, BYTES)  # personal_data.py describes its keys
REPLACES_LOST = ".replaces-lost"  # the suffix of a file that holds the fingerprint of a key that replaces a lost one


class KeyFile:
    """The PIN keys that this node has loaded. `on_successor` is called on the reloading thread when a key is added."""

    def __init__(self, path: Path, on_successor: Callable[[], None] = lambda: None, hsm: Hsm | None = None) -> None:
        """Load the keys. Raise KeyFileError if the file is unusable."""
        self._path, self._on_successor, self._hsm = path, on_successor, hsm
        self.keys, self.problem = read_keys(path, hsm), ""

    def reload(self) -> None:
        try:
            found = read_keys(self._path, self._hsm, self.keys)
            if found[: len(self.keys)] != self.keys:
                raise KeyFileError(f"pin.key_file: {self._path} lacks a key that this node holds")
        except KeyFileError as error:
            if str(error) != self.problem:
                _log.warning("the PIN key file was not loaded, and the previous keys stay in use: %s", error)
            self.problem = str(error)
            return
        self.problem = ""
        if found != self.keys:
            self.keys = found
            _log.info("loaded the new PIN key %s; it takes effect once all nodes have it", fingerprint_of(found[-1]))
            self._on_successor()


class PinKeyCheck:
    """Checks that this node has the PIN key whose fingerprint is stored in the ledger."""

    def __init__(self, store: LedgerStore, keys: KeySource | bytes, path: Path) -> None:
        self._store, self._ring, self._path = store, KeyRing(store, keys), path
        # Empty until a fingerprint has been recorded.
        self._known = InForce(store, PIN_KEY_FINGERPRINT.name, KEY, lambda one: one.body.decode(), "")
        self._fitting = ""  # the last fingerprint that was found among the keys
        replaces = path.with_name(path.name + REPLACES_LOST)
        is_named = replaces.exists() and self._holds(replaces.read_text(encoding="utf-8").strip())
        self._loss_noted_ns = replaces.stat().st_mtime_ns if is_named else None

    @property
    def own(self) -> str:
        """The fingerprint of the newest key."""
        return fingerprint_of(self._ring.all[-1])

    def _holds(self, fingerprint: str) -> bool:
        return fingerprint in map(fingerprint_of, self._ring.all)

    def _replaces_lost(self) -> bool:
        """Return whether the operator has declared the ledger's key lost.

        A leftover marker file does not apply to a key that took effect after the marker was used.
        """
        if self._loss_noted_ns is None:
            return False
        newest, *earlier = PIN_KEY_FINGERPRINT.versions(self._store, KEY)
        return newest.timestamp_ns < self._loss_noted_ns or not any(self._holds(one.value) for one in earlier)

    def collect(self) -> Iterable[Metric]:
        held = {fingerprint_of(key): key == self._ring.current for key in self._ring.all}
        yield gauge(PIN_KEY_METRIC, "Each PIN key that this node holds; 1 = in force", ["key"], held)

    def check(self) -> None:
        """Raise KeyFileError if this node lacks the ledger's PIN key.

        The Raft thread calls this after every apply, so a node with the wrong key never becomes the leader.
        """
        known = self._known()
        if known == self._fitting or self._holds(known) or self._replaces_lost():
            self._fitting = known
            return
        raise KeyFileError(
            f"pin.key_file: {self._path} holds the key {self.own}, but the PINs in this ledger were set "
            f"with the key {known}. Copy that key's file from another node or from your key backup. If it "
            f"is lost, write {self.own} into {self._path}{REPLACES_LOST} on every node; each customer "
            "then needs a new PIN"
        )


class PinKeyRunner:
    """The background job that records the PIN key's fingerprint in the ledger.

    `all_same` returns whether every node is connected and has the key. `is_proved` returns whether the key has verified
    a PIN. Without that check, a ledger from an old backup could be bound to another cluster's key.
    """

    def __init__(
        self, consensus: Consensus, store: LedgerStore, admission: Admission, watch: PinKeyCheck,
        all_same: Callable[[str], bool], is_proved: Callable[[], bool],
    ) -> None:  # fmt: skip
        self._consensus, self._store, self._admission, self._watch = consensus, store, admission, watch
        self._all_same, self._is_proved = all_same, is_proved

    async def run(self) -> None:
        await repeat(self.poll, PIN_KEY_POLL_S)

    async def poll(self) -> bool:
        """Record the newest key's fingerprint if that is due and safe. Return True if it was submitted."""
        before, own = PIN_KEY_FINGERPRINT.newest(self._store, KEY), self._watch.own
        if before is not None and before.value == own:
            return False
        if not self._consensus.status().ready or not self._all_same(own):
            return False
        if before is None and self._store.accounts_total and not self._is_proved():
            return False
        version = before.version if before is not None else 0
        request_id = derived_id(version, f"pin key {own}")
        command = PIN_KEY_FINGERPRINT.put(KEY, own, request_id=request_id, replaces_version=version)
        try:
            await self._admission.submit(commands=[command])
        except ServiceError as error:
            _log.warning(
                "the PIN key's fingerprint could not be recorded yet and will be retried: %s", type(error).__name__
            )
            return False
        _log.info("the ledger now records the PIN key %s", own)
        return True


class MasterKeyCheck:
    """Checks that this node has the master key with which the ledger's personal data is encrypted."""

    def __init__(self, store: LedgerStore, path: Path | None) -> None:
        self._store, self._path = store, path
        marker = path.with_name(path.name + REPLACES_LOST) if path is not None else None
        # The marker names the lost key, so that a leftover marker cannot discard any other key.
        self._lost = marker.read_text(encoding="utf-8").strip() if marker is not None and marker.exists() else ""

    def check(self) -> None:
        """Raise KeyFileError if this node lacks the ledger's master key. It is called after every apply."""
        own, needed = self._store.personal.own_fingerprint, self._store.personal.ledger_fingerprint
        if not needed or self._store.personal.keys is not None or (own and needed == self._lost):
            return
        problem = f"{self._path} holds the key {own}" if own else "is not set"
        raise KeyFileError(
            f"{MASTER_KEY_SETTING}: {problem}, but the personal data in this ledger is encrypted with the master key "
            f"{needed}. Copy that key's file from another node or from your key backup. If it is lost, see "
            "docs/operate/encryption.md"
        )


class MasterKeyRunner:
    """The background job that records the master key in the ledger. `all_have_it` asks the connected nodes."""

    def __init__(
        self, consensus: Consensus, store: LedgerStore, admission: Admission, all_have_it: Callable[[], bool]
    ) -> None:
        self._consensus, self._store, self._admission, self._all_have_it = consensus, store, admission, all_have_it

    async def run(self) -> None:
        await repeat(self.poll, MASTER_KEY_POLL_S)

    async def poll(self) -> bool:
        """Record this node's newest master key if that is due and safe. Return True if it was submitted."""
        store, own = self._store, self._store.personal.own_fingerprint
        if own in ("", store.personal.ledger_fingerprint) or store.rules < ruleset.SAFEGUARDS:
            return False
        if not self._consensus.status().ready or not self._all_have_it():
            return False
        # The engine may have applied an earlier attempt meanwhile. A second salt would make its keys unusable.
        recorded = ENCRYPTION.newest(store, MASTER_KEY)
        former = msgspec.json.decode(recorded.body, type=MasterKeyInUse) if recorded is not None else None
        if former is not None and former.fingerprint == own:
            return False
        successor = store.personal.successor_of(former, sources.random_bytes(SALT_BYTES))
        if successor.inherited and store.rules < ruleset.ATOMIC_GROUPS:
            return False
        used = msgspec.json.encode(successor)
        version = recorded.version if recorded is not None else 0
        try:
            await self._admission.submit(commands=[ENCRYPTION.put(MASTER_KEY, used, replaces_version=version)])
        except ServiceError as error:
            _log.warning("the master key could not be recorded yet and will be retried: %s", type(error).__name__)
            return False
        _log.info("personal data is now encrypted with the master key %s", own)
        return True
