"""Brings new rules of the ledger into force: the leader writes their version into the log once every node of the
cluster is connected and runs a program that knows it. Until then all of them decide by the rules of before."""

from __future__ import annotations

import logging
from collections.abc import Callable

from kibubu.raft.v1 import raft_pb2

from node.consensus.contract import Consensus
from node.ledger import ruleset
from node.payments.plan import derived_id
from node.service.calls.admission import Admission
from node.service.calls.errors import ServiceError
from node.service.fraud import mode
from node.service.runners.background import repeat
from node.storage.books.ledger_store import LedgerStore

_log = logging.getLogger("kibubu.service")
POLL_S = 1.0
AUTHOR = "kibubu"


class RulesRunner:
    """`known`: the newest version that all nodes know, 0 = not all are connected."""

    def __init__(
        self, consensus: Consensus, store: LedgerStore, admission: Admission, known: Callable[[], int]
    ) -> None:
        self._consensus, self._store, self._admission, self._known = consensus, store, admission, known

    async def run(self) -> None:
        await repeat(self._catch_up, POLL_S)

    async def _catch_up(self) -> None:
        while await self.look():
            pass

    async def look(self) -> bool:
        """True when a later version has come into force."""
        version = self._store.rules + 1
        if version > self._known() or not self._consensus.status().ready:
            return False
        put = raft_pb2.PutDocument(kind=ruleset.KIND, key=ruleset.KEY, body=str(version).encode(), author=AUTHOR)
        request_id = derived_id(version, "rules").to_bytes(16, "big")  # whoever leads: once for each version
        commands = [raft_pb2.Command(request_id=request_id, put_document=put)]
        if not self._store.accounts_total:
            commands.append(_begin_by_watching())
        try:
            await self._admission.submit(commands=commands)
        except ServiceError as error:
            _log.warning("version %d of the ledger's rules waits on: %s", version, type(error).__name__)
            return False
        _log.info("version %d of the ledger's rules is in force: every node knows it", version)
        return True


def _begin_by_watching() -> raft_pb2.Command:
    """A ledger without accounts is a new operator's, whose customers no model has seen. What was set already stays."""
    put = raft_pb2.PutDocument(kind=mode.KIND, key=mode.KEY, body=mode.WATCH, author=AUTHOR, replaces_version=0)
    return raft_pb2.Command(request_id=derived_id(1, "fraud mode").to_bytes(16, "big"), put_document=put)
