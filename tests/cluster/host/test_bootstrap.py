"""The command and the nodes' half of a beginning, over five simulated engines and one real ledger."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from kibubu.admin.v1 import admin_pb2
from kibubu.config.v1 import config_pb2, config_pb2_grpc

from cluster.host.bootstrap import begin
from cluster.host.plan_state import RECORD
from cluster.host.services import HostError
from cluster.operations import documents
from cluster.operations.accounts import find_account
from kibubu_client.errors import KibubuError, NotAppliedError
from kibubu_shared.admin.access.certificates import ensure_certificates
from kibubu_shared.admin.calls import Caller, operator_tls
from kibubu_shared.admin.layout import OPERATOR, Layout
from kibubu_shared.admin.nodes.health import node_problems
from kibubu_shared.admin.remote_layout import RemoteLayout
from node.service.approvals.maker_checker_rules import parse_setting
from node.service.rpc.errors import InvalidRequestError
from node.servicers.admin import ClusterBootstrap
from tests.cluster.one_node import served
from tests.consensus.harness import Cluster

IDS = "abcde"


class Nodes(Caller):
    """A node's address is its id; calls to the leader go to the real ledger."""

    def __init__(self, local: Layout) -> None:
        super().__init__(local.api_addresses[:1], operator_tls(local))
        self.layout = RemoteLayout(
            local.home, 0, currency="UGX", nodes={one: one for one in IDS}, sidecars=(), certificate_folder=local.home
        )
        self.cluster, self.interrupted_at = Cluster(IDS), ""
        self.halves: dict[str, ClusterBootstrap] = {}
        self.lose(IDS)

    def lose(self, nodes: str) -> None:
        for node in nodes:
            self.cluster.crash(node)
            self.cluster.wipe(node)
            self.cluster.restart(node)
            self.halves[node] = ClusterBootstrap(IDS, self.cluster.engines[node], lambda: 0)

    def voters(self) -> str:
        return "".join(node for node in IDS if self.cluster.logs[node].member.voter)

    def begin(self) -> None:
        begin(self.layout, self, 0, print)

    def one(self, address: str, method: Any, request: Any, **_: Any) -> Any:
        if address not in self.cluster.engines:
            raise NotAppliedError(address)
        if isinstance(request, admin_pb2.GetStatusRequest):
            status = self.cluster.engines[address].status()
            names = ("node_id", "term", "voter", "leader_id", "peers_connected")
            return admin_pb2.GetStatusResponse(**{name: getattr(status, name) for name in names})
        if request.ticket and address == self.interrupted_at:
            raise KeyboardInterrupt
        try:
            if request.ticket:
                return asyncio.run(self._take_vote(address, request.ticket))
            return admin_pb2.BeginResponse(ticket=self.halves[address].ticket(request.node_ids))
        except InvalidRequestError as error:
            raise KibubuError(str(error)) from error

    async def _take_vote(self, node: str, ticket: bytes) -> None:
        asyncio.get_running_loop().call_soon(self.cluster.run, 1.5)
        await self.halves[node].take_vote(ticket)


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Nodes]:
    with served(tmp_path) as (local, _):
        ensure_certificates(local.certificates, [(OPERATOR, OPERATOR)])
        with Nodes(local) as caller:
            yield caller


@pytest.mark.parametrize(("interrupted_at", "voters"), [("b", "a"), ("d", "abc")])
def test_a_beginning_that_broke_off_goes_on(nodes: Nodes, interrupted_at: str, voters: str) -> None:
    assert "kibubu host begin" in str(node_problems(nodes.layout, nodes))
    nodes.interrupted_at = interrupted_at
    with pytest.raises(KeyboardInterrupt):
        nodes.begin()
    assert nodes.voters() == voters
    nodes.interrupted_at = ""
    nodes.begin()
    assert nodes.voters() == IDS
    assert find_account(nodes, "system:UGX/fees").ledger == 800
    assert documents.read_fraud_mode(nodes) == documents.WATCH
    wanted = config_pb2.GetDocumentRequest(kind="two_persons", key="all")
    rules = nodes.leader(lambda channel: config_pb2_grpc.ConfigServiceStub(channel).GetDocument, wanted).document
    assert parse_setting(rules.body).transfers == {"issue", "other"}


def test_lost_disks_get_no_vote_by_it(nodes: Nodes) -> None:
    ticket = nodes.halves["a"].ticket(IDS)
    nodes.begin()
    nodes.lose("abcd")
    with pytest.raises(HostError, match="is already initialised, according to"):
        nodes.begin()
    (nodes.layout.home / RECORD).unlink()
    with pytest.raises(HostError, match="e has a ledger"):
        nodes.begin()
    nodes.cluster.crash("e")
    with pytest.raises(HostError, match="no answer from e"):
        nodes.begin()
    with pytest.raises(KibubuError, match="node_ids: must be all"):
        begin(replace(nodes.layout, nodes={one: one for one in "abc"}), nodes, 0, print)
    with pytest.raises(KibubuError, match="since its last start"):
        nodes.one("a", None, admin_pb2.BeginRequest(ticket=ticket))
    assert nodes.voters() == "e"
