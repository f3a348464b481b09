"""What a ledger begins with: the operator's own accounts, and the demo's people only where they are wanted."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from kibubu.config.v1 import config_pb2_grpc
from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc

from cluster.operations import documents
from cluster.operations.accounts import find_account
from cluster.operations.lifecycle import begin_ledger
from cluster.setup import demo, initial_data
from cluster.setup.initial_data import FirstAccount, create_accounts
from kibubu_shared.admin.access.certificates import TlsPaths
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.vocabulary import AccountKind
from node.service.rpc.admission import Admission
from node.service.rpc.auth import RoleChecks
from node.service.rpc.raft_waits import ReadBarrier
from node.service.settings.tariffs import TariffsInForce
from node.service.transfers.pipeline import ScoringPolicy, TransferPipeline
from node.servicers.config import ConfigServicer
from node.servicers.ledger import LedgerServicer
from node.storage.tariff_files import load_tariffs
from tests.service.one_node import PIN_KEY
from tests.service.served import ServedNode, running


class Served(ServedNode):
    def __init__(self, folder: Path) -> None:
        super().__init__(folder, ledger_pb2_grpc.LedgerServiceStub)
        store, barrier = self.node.store, ReadBarrier(self.node, lambda: "")
        admission = Admission(self.node, self.metrics, leader_address=lambda: "")
        transfers = TransferPipeline(store, admission, None, self.metrics, ScoringPolicy())
        documents = ConfigServicer(store, admission, barrier, self.guard, TariffsInForce(store, load_tariffs()))
        config_pb2_grpc.add_ConfigServiceServicer_to_server(documents, RoleChecks(self.server))
        ledger = LedgerServicer(store, admission, barrier, self.guard, PIN_KEY, transfers)
        self.serve(ledger_pb2_grpc.add_LedgerServiceServicer_to_server, ledger)

    def caller(self) -> Caller:
        tls = self._authority.issue("operator", "operator")
        return Caller([f"127.0.0.1:{self._port}"], TlsPaths(tls.ca, tls.cert, tls.key), deadline_s=60)


@pytest.fixture
async def caller(tmp_path: Path) -> AsyncIterator[Caller]:
    async with running(Served(tmp_path)) as served:
        with served.caller() as caller:
            yield caller


def everybody(caller: Caller) -> list[tuple[str, int]]:
    """Name and balance of each account, in the order in which they were made."""
    request = ledger_pb2.LookupAccountsRequest(account_numbers=range(1, 40))
    found = caller.leader(lambda channel: ledger_pb2_grpc.LedgerServiceStub(channel).LookupAccounts, request)
    return [(one.name, one.balance_minor) for one in found.accounts if one.name]


async def test_a_ledger_that_began_empty_stays_so(caller: Caller) -> None:
    own = [(one.name, 0) for one in (*initial_data.SYSTEM_ACCOUNTS, *initial_data.LIQUIDITY)]

    def check() -> None:
        begin_ledger(caller, empty=True)
        assert everybody(caller) == own
        create_accounts(caller, [FirstAccount("Zawadi", "msisdn", demo.CUSTOMERS[0].value, AccountKind.CUSTOMER)])
        begin_ledger(caller, empty=False)  # the demo's numbers may be real people's
        assert everybody(caller) == [*own, ("Zawadi", 0)]
        assert documents.read_fraud_mode(caller) == documents.WATCH

    await asyncio.to_thread(check)


async def test_a_demo_stays_one(caller: Caller) -> None:
    def check() -> None:
        for empty in (False, False, True):
            begin_ledger(caller, empty=empty)
            assert demo.is_there(caller)
            assert documents.read_fraud_mode(caller) == documents.DECIDE
            wanjiku = find_account(caller, demo.CUSTOMERS[0].value)
            assert (wanjiku.balance_minor, wanjiku.pin_is_set) == (demo.OPENING_MINOR, True)

    await asyncio.to_thread(check)
