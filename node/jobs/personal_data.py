"""Encrypts the personal data that earlier releases wrote, rewraps the customer keys after a rotation of the master key,
and repeats the erasures that a restore has undone.

All three run on the leader while the cluster serves payments. They keep no cursor: a new leader starts again and skips
what is already done.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path

from kibubu.raft.v1 import raft_pb2
from prometheus_client.core import GaugeMetricFamily, Metric

from node.ledger import encrypted_text
from node.ledger.history import Erasure
from node.service import sources
from node.service.accounts.customer_records import CUSTOMER, REGISTRATION
from node.service.rpc.admission import Admission
from node.service.rpc.errors import ServiceError
from node.service.settings.key_checks import ENCRYPTION
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.personal_data import MIGRATION, ROTATION, rotated_to
from node.storage.erasure_list import append_erasures, read_erasures

_log = logging.getLogger("kibubu.service")
POLL_S = 1.0
STEP_MAX = 100  # accounts or records in one log entry; payments wait while a step is encrypted
PAUSE_S = 0.005
STARTED, FINISHED = b"started", b"finished"
_PREFIX = encrypted_text.PREFIX.encode()


def keep_erasure_lists(store: LedgerStore, paths: Sequence[Path]) -> None:
    """Apply the listed erasures to the store's reads, and keep each of these files complete from now on."""
    listed, in_ledger = {path: read_erasures(path) for path in paths}, store.erasures()
    everything = in_ledger.union(*listed.values())
    store.personal.note_earlier(everything - in_ledger)
    for path in paths:
        _append([path], everything - listed[path])
    store.on_erasures = partial(_append, paths)


def _append(paths: Sequence[Path], erasures: Collection[Erasure]) -> None:
    for path in paths:
        try:
            append_erasures(path, erasures)
        except OSError as error:
            _log.error("the list of erasures could not be written, and is completed at the next start: %s", error)


class PersonalDataJob:
    """The background job that migrates, rewraps and erases again. It also has the metrics."""

    def __init__(self, store: LedgerStore, admission: Admission) -> None:
        self._store, self._admission = store, admission

    @property
    def is_migrated(self) -> bool:
        return ENCRYPTION.read(self._store, MIGRATION) == FINISHED

    async def poll(self) -> None:
        term = self._admission.ready_term
        if not term or self._store.personal.keys is None:
            return
        try:
            await self._erase_again(term)
            if not self.is_migrated:
                await self._migrate(term)
            if self._store.personal.needs_rewrapping:
                await self._rewrap(term)
        except ServiceError as error:
            _log.warning("the encryption of personal data was interrupted and will resume: %s", type(error).__name__)

    async def _erase_again(self, term: int) -> None:
        accounts, key_ids = self._store.personal.undone
        commands = [raft_pb2.Command(erase_account=raft_pb2.EraseAccount(account_number=one)) for one in accounts]
        commands += [raft_pb2.Command(destroy_key=raft_pb2.DestroyKey(key_id=one)) for one in key_ids]
        for first in range(0, len(commands), STEP_MAX):
            await self._submit(commands[first : first + STEP_MAX], term)
        if commands:
            _log.warning("repeated %d erasures that are newer than the restored backup", len(commands))

    async def _migrate(self, term: int) -> None:
        # Every command that was admitted in plain text precedes this one, so the scan below misses none.
        await self._submit([ENCRYPTION.command(MIGRATION, STARTED)], term)
        for commands in self._steps():
            if commands:
                await self._submit(commands, term)
            await asyncio.sleep(PAUSE_S)
        await self._submit([ENCRYPTION.command(MIGRATION, FINISHED)], term)
        _log.info("all current names, ID numbers and dates of birth are encrypted")

    async def _rewrap(self, term: int) -> None:
        store, personal = self._store, self._store.personal
        fingerprint = personal.ledger_fingerprint  # Read it first, so that it is never newer than `keys`.
        keys, started = personal.keys, ENCRYPTION.command(ROTATION, STARTED)
        assert keys is not None
        # Every new key that an earlier master key has wrapped precedes this command, so the scan below misses none.
        await self._submit([started], term)
        for key_ids in store.customer_key_ids(STEP_MAX):
            if rewrapped := [(one, key) for one in key_ids if (key := keys.rewrap(store.customer_key(one) or b""))]:
                # The command keeps its request ID, so the ledger stores no further version.
                await self._admission.submit(commands=[started], rewrapped_keys=rewrapped, term=term)
            await asyncio.sleep(PAUSE_S)
        await self._submit([ENCRYPTION.command(ROTATION, rotated_to(fingerprint))], term)
        _log.info("the master key %s now wraps all customer keys", fingerprint)

    def _steps(self) -> Iterator[list[raft_pb2.Command]]:
        """Yield the commands that write the plain names and records again. Admission encrypts them."""
        store, end = self._store, self._store.accounts_total + 1
        for first in range(1, end, STEP_MAX):
            names = {number: store.stored_profile(number) for number in range(first, min(first + STEP_MAX, end))}
            yield [
                raft_pb2.Command(encrypt_name=raft_pb2.EncryptName(account_number=number, name=profile.name))
                for number, profile in names.items()
                if profile is not None and profile.name and encrypted_text.unpack(profile.name) is None
            ]
        for record_type in (CUSTOMER, REGISTRATION):
            after_key = ""
            while page := store.stored_documents(record_type.name, after_key, STEP_MAX):
                after_key = page[-1].key
                plain = (store.personal.document(one) for one in page if _PREFIX not in one.body)
                yield [record_type.written_again(one) for one in plain]

    async def _submit(self, commands: list[raft_pb2.Command], term: int) -> None:
        # IDs that begin with the time lie together on disk.
        id_prefix = self._store.last_timestamp_ns.to_bytes(8, "big") + sources.random_bytes(6)
        for number, command in enumerate(commands):
            command.request_id = id_prefix + number.to_bytes(2, "big")
        await self._admission.submit(commands=commands, term=term)

    def collect(self) -> Iterable[Metric]:
        personal = self._store.personal
        yield GaugeMetricFamily(
            "kibubu_personal_data_encrypted", "1 if new personal data is encrypted", float(personal.keys is not None)
        )
        yield GaugeMetricFamily(
            "kibubu_personal_data_migrated", "1 if all current personal data is encrypted", float(self.is_migrated)
        )
