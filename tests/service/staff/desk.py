"""A street before all the services that the console's people call, without gRPC. Callers are written "role/name"."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from kibubu.bulk.v1 import bulk_pb2
from kibubu.business.v1 import keys_pb2
from kibubu.config.v1 import config_pb2
from kibubu.ledger.v1 import ledger_pb2
from kibubu.staff.v1 import staff_pb2

from node.installed import APPROVAL_POLICIES
from node.outputs.feed.events import FeedReader
from node.products.bulk.servicer import BulkServicer
from node.service.api_keys.keys import Keys
from node.service.rpc.guard import Guard
from node.service.rpc.raft_waits import ReadBarrier
from node.service.settings.tariffs import TariffsInForce
from node.service.transfers.pipeline import ScoringPolicy, TransferPipeline
from node.servicers.api_keys import KeysServicer
from node.servicers.config import ConfigServicer
from node.servicers.ledger import LedgerServicer
from node.servicers.staff import StaffServicer
from tests.service.leader import servicer_parts
from tests.service.one_node import PIN_KEY
from tests.service.street import Context, Street

CARE, ANALYST, FINANCE, OPERATIONS = "care/amina", "analyst/amina", "finance/amina", "operations/amina"
SECOND = "finance/baraka"
WAITS = "waits_for_another_person"
DAY_S = 86_400


class Desk(Street):
    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        leader, node = self.leader, self.town.node
        self.store = store = node.store
        view, admission, time_ns = leader.view, leader.admission, leader.view.time_ns
        parts = admission, ReadBarrier(node, str), Guard(node, leader.metrics, str)
        transfers = TransferPipeline(store, admission, None, leader.metrics, ScoringPolicy())
        self.feed, self.keys = FeedReader(store, view), Keys(store, PIN_KEY, time_ns)
        self._servicers = {
            staff_pb2: StaffServicer(store, *parts, transfers, self.feed, time_ns),
            ledger_pb2: LedgerServicer(store, *parts, PIN_KEY, transfers, time_ns),
            config_pb2: ConfigServicer(
                store, *parts, TariffsInForce(store, self.town.tariffs), time_ns, policies=APPROVAL_POLICIES
            ),
            bulk_pb2: BulkServicer(servicer_parts(view, leader.pipeline, *parts)),
            keys_pb2: KeysServicer(self.keys, store, *parts, time_ns),
        }

    async def call(self, method: str, who: str = "edge/x", **fields: Any) -> Any:
        for messages, servicer in self._servicers.items():
            if hasattr(servicer, method):
                return await getattr(servicer, method)(getattr(messages, f"{method}Request")(**fields), Context(who))
        return await super().call(method, who, **fields)

    def allow(self, body: str, currency: str = "KES") -> None:
        self.town.document("allowances", currency, body.encode())

    def ask_for_two(self, body: str) -> None:
        self.town.document("two_persons", "all", body.encode())

    async def shown(self, proposal_id: str) -> config_pb2.Proposal:
        return (await self.call("GetProposal", SECOND, proposal_id=proposal_id)).proposal

    async def second(self, proposal_id: str, who: str = SECOND, *, approve: bool = True) -> config_pb2.Proposal:
        digest = (await self.shown(proposal_id)).digest
        return (
            await self.call("DecideProposal", who, proposal_id=proposal_id, digest=digest, approve=approve)
        ).proposal

    async def put(self, kind: str, key: str, body: str, who: str = FINANCE) -> Any:
        return await self.call("PutDocument", who, request_id=self.new_id(), kind=kind, key=key, body=body.encode())

    async def move(self, amount_minor: int, who: str = FINANCE, **changes: Any) -> Any:
        """Float, of the agent unless a test says otherwise."""
        usual = {"transfer_id": self.new_id(), "account_number": self.agent.account, "amount_minor": amount_minor}
        return await self.call("MoveFloat", who, **usual | changes)
