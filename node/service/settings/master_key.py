"""Puts a first or a new master key in force once every node has it, and refuses a node that lacks the key in force."""

from __future__ import annotations

import logging
from collections.abc import Callable
from pathlib import Path

import msgspec

from kibubu_shared.process.master_key_file import MASTER_KEY_SETTING
from node.consensus.contract import Consensus
from node.ledger import ruleset
from node.service import sources
from node.service.background import repeat
from node.service.records.codecs import BYTES, TEXT_KEY
from node.service.records.record_type import RecordType
from node.service.rpc.admission import Admission
from node.service.rpc.errors import ServiceError
from node.service.settings.key_files import KeyFileError
from node.service.settings.pin_key import REPLACES_LOST
from node.storage.books import personal_data
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.personal_data import MASTER_KEY, MasterKeyInUse

_log = logging.getLogger("kibubu.service")
POLL_S = 0.2  # a new cluster creates its first accounts only after this job's step
SALT_BYTES = 16
ENCRYPTION = RecordType(personal_data.KIND, TEXT_KEY, BYTES)  # personal_data.py describes its keys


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
        await repeat(self.look, POLL_S)

    async def look(self) -> bool:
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
