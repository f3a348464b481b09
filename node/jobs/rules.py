"""Activates new versions of the ledger's rules.

The leader logs a new version once every node is connected and runs a release that supports it. Until then, all nodes
apply the previous version. The receipt key is logged only after version 4, because older nodes would ignore it.
"""

from __future__ import annotations

import hmac
import logging
from collections.abc import Callable
from itertools import count

from kibubu.raft.v1 import raft_pb2

from node.consensus.contract import Consensus
from node.ledger import ruleset
from node.ledger.statuses import CommandStatus
from node.payments import receipts
from node.payments.plan import derived_id
from node.service.background import pause
from node.service.fraud import thresholds
from node.service.records.codecs import BYTES, DECIMAL, TEXT_KEY
from node.service.records.record_type import RecordType
from node.service.rpc.admission import Admission
from node.service.rpc.errors import ServiceError
from node.storage.books.ledger_store import LedgerStore

_log = logging.getLogger("kibubu.service")
POLL_S = 1.0
AUTHOR = "kibubu"
_RULES = RecordType(ruleset.KIND, TEXT_KEY, DECIMAL)
_RECEIPT_KEY = RecordType(receipts.KIND, TEXT_KEY, BYTES)
_FRAUD_MODE = RecordType(thresholds.MODE_KIND, TEXT_KEY, BYTES)  # operators change it through ConfigService


class RulesRunner:
    """The background job that upgrades the ledger's rules, one version at a time.

    `known` returns the newest version that all nodes support, or 0 unless all are connected. `pin_key` returns the
    current PIN key.
    """

    def __init__(
        self, consensus: Consensus, store: LedgerStore, admission: Admission, known: Callable[[], int],
        pin_key: Callable[[], bytes],
    ) -> None:  # fmt: skip
        self._pin_key = pin_key
        self._refused = ""  # The ledger remembers a refusal, so retrying a refused step would only fill the log.
        self._consensus, self._store, self._admission, self._known = consensus, store, admission, known

    async def run(self) -> None:
        while True:
            if not await self.poll():
                await pause(POLL_S)

    async def poll(self) -> bool:
        """Log the next rules version or the receipt key, if one is due. Return True if the ledger accepted it."""
        store, version = self._store, self._store.rules + 1
        if not self._consensus.status().ready:
            return False
        if store.rules >= ruleset.SAFEGUARDS and not _RECEIPT_KEY.version(store, receipts.KEY):
            return await self._write([receipt_key_command(store, self._pin_key())], "the receipt key")
        if version > self._known():
            return False
        # Every leader uses the same ID for a version, and skips IDs that other commands have taken.
        ids = (derived_id(version, "rules", number).to_bytes(16, "big") for number in count())
        request_id = next(one for one in ids if store.remembered(one) is None)
        commands = [_RULES.put(ruleset.KEY, version, request_id=request_id, author=AUTHOR)]
        if not self._store.accounts_total:
            commands.append(_begin_by_watching())
        return await self._write(commands, f"version {version} of the ledger's rules")

    async def _write(self, commands: list[raft_pb2.Command], subject: str) -> bool:
        if subject == self._refused:
            return False
        try:
            status = CommandStatus((await self._admission.submit(commands=commands)).commands[0].status)
        except ServiceError as error:
            _log.warning("%s could not be activated yet and will be retried: %s", subject, type(error).__name__)
            return False
        if status not in (CommandStatus.OK, CommandStatus.EXISTS):
            self._refused = subject
            _log.error("the ledger refused %s: %s", subject, status.name.lower())
            return False
        _log.info("%s is in force: every node supports it", subject)
        return True


def receipt_key_command(store: LedgerStore, pin_key: bytes) -> raft_pb2.Command:
    """Return the command that stores the key for receipt codes.

    The key is derived from the PIN key, so a ledger that is restored from an earlier backup gets the same key again.
    """
    key = hmac.digest(pin_key, b"kibubu receipts", "sha256")
    unkeyed_from = store.position_at(max(store.last_timestamp_ns - receipts.DATE_LASTS_NS, 0))
    body = receipts.key_body(key, unkeyed_from)
    request_id = hmac.digest(key, body, "sha256")[:16]
    return _RECEIPT_KEY.put(receipts.KEY, body, request_id=request_id, author=AUTHOR, replaces_version=0)


def _begin_by_watching() -> raft_pb2.Command:
    """Return the command that starts the fraud model in watch mode, unless a mode is already set.

    It is used for a ledger without accounts, because the model has not been trained on a new operator's customers.
    """
    request_id = derived_id(1, "fraud mode")
    return _FRAUD_MODE.put(
        thresholds.MODE_KEY, thresholds.WATCH_MODE, request_id=request_id, author=AUTHOR, replaces_version=0
    )
