"""Which ledgers get the sandbox, and what the API edge is told of it."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from kibubu.business.v1 import keys_pb2, keys_pb2_grpc

from api_edge.config import load_config
from cluster.operations.lifecycle import begin_ledger, begin_sandbox
from cluster.setup import config_files, edges, sandbox
from cluster.setup.initial_data import FirstAccount, create_accounts
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.layout import API, Layout
from kibubu_shared.admin.vocabulary import AccountKind
from kibubu_shared.process.config import ConfigError
from node.service.api_keys.keys import Keys
from node.service.rpc.admission import Admission
from node.service.rpc.auth import RoleChecks
from node.service.rpc.raft_waits import ReadBarrier
from node.servicers.api_keys import KeysServicer
from tests.cluster.setup.test_system_accounts import Served, everybody
from tests.service.one_node import PIN_KEY
from tests.service.served import running


@pytest.fixture
async def caller(tmp_path: Path) -> AsyncIterator[Caller]:
    served = Served(tmp_path)
    node, admission = served.node, Admission(served.node, served.metrics, leader_address=lambda: "")
    keys, barrier = Keys(node.store, PIN_KEY, time.time_ns), ReadBarrier(node, lambda: "")
    servicer = KeysServicer(keys, node.store, admission, barrier, served.guard, time.time_ns)
    keys_pb2_grpc.add_KeysServiceServicer_to_server(servicer, RoleChecks(served.server))
    async with running(served):
        with served.caller() as caller:
            yield caller


@pytest.mark.parametrize("empty", [True, False])
async def test_no_sandbox_in_an_operators_ledger_or_on_somebody_elses_till(caller: Caller, empty: bool) -> None:
    def check() -> None:
        begin_ledger(caller, empty=empty)
        create_accounts(caller, [FirstAccount("Zawadi", "till", sandbox.TILL, AccountKind.TILL)])
        before, lines = everybody(caller), []
        assert not begin_sandbox(caller, lines.append)
        assert lines == ([] if empty else ["sandbox: left out: till 600000 belongs to somebody else"])
        assert everybody(caller) == before
        assert not caller.leader(lambda c: keys_pb2_grpc.KeysServiceStub(c).ListKeys, keys_pb2.ListKeysRequest()).keys

    await asyncio.to_thread(check)


def test_the_edge_reads_what_is_written(tmp_path: Path) -> None:
    layout = Layout(home=tmp_path, port_base=23_000)
    config_files.prepare(layout)
    file = layout.config_file(API)
    for wanted in (False, True):
        assert [edges.prepare_api_edge(layout, with_sandbox=wanted) for _ in range(2)] == [True, False]
        settings = load_config(file).settings
        assert {settings.is_sandbox, settings.callbacks.allow_loopback, bool(settings.sandbox)} == {wanted}
        assert (edges.has_sandbox(layout), len(edges.api_edge_identities(layout))) == (wanted, 1 + wanted)
    file.write_text(file.read_text().replace("sandbox = true", ""))
    with pytest.raises(ConfigError, match="sandbox: needs development"):
        load_config(file)
