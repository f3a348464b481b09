"""Personal data from before 0.3.0 is encrypted while the cluster pays, even if the leader is killed halfway."""

from __future__ import annotations

import re
import tarfile

import pytest
from kibubu.config.v1 import config_pb2, config_pb2_grpc
from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc

from cluster.harness.probes import wait_for
from cluster.operations import lifecycle
from cluster.setup.config_files import prepare
from kibubu_shared.admin.calls import operator_caller
from kibubu_shared.admin.ids import fixed_id
from kibubu_shared.admin.layout import FRAUD, NODE_IDS, Layout, free_port_base
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import find_leader
from kibubu_shared.admin.nodes.services import start_service
from node.ledger import encrypted_text
from node.storage.books.ledger_store import LedgerStore, StoreConfig
from tests.cluster.command import kibubu
from tests.released.test_data import RELEASES

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600)]
ACCOUNTS = 15_000  # enough that the migration is still running when the leader is killed
CALL = 1_000
UNENCRYPTED = [release for release in RELEASES if release.name in ("0.1.0", "0.2.0")]


def add_accounts(caller) -> None:
    for first in range(0, ACCOUNTS, CALL):
        accounts = [
            ledger_pb2.NewAccount(request_id=fixed_id(f"early {n}"), ledger=404, kind=1, name=f"Early Customer {n}")
            for n in range(first, first + CALL)
        ]
        request = ledger_pb2.CreateAccountsRequest(accounts=accounts)
        caller.leader(lambda c: ledger_pb2_grpc.LedgerServiceStub(c).CreateAccounts, request)


def migration(caller) -> tuple[bytes, int]:
    request = config_pb2.GetDocumentRequest(kind="encryption", key="migration")
    found = caller.leader(lambda c: config_pb2_grpc.ConfigServiceStub(c).GetDocument, request).document
    return found.body, found.version


def names_in(layout: Layout, node_id: str) -> tuple[list[str], list[str]]:
    """Return a stopped node's names, as they are stored and as they are read."""
    cluster_id = re.search(r'cluster_id = "(.*)"', layout.config_file(node_id).read_text())[1]
    config = StoreConfig(cluster_id, node_id, master_keys=(layout.master_key_file.read_bytes(),))
    store = LedgerStore(layout.data_dir(node_id) / "ledger", config)
    try:
        numbers = range(1, store.accounts_total + 1)
        return [store.stored_profile(n).name for n in numbers], [store.profile(n).name for n in numbers]
    finally:
        store.close()


@pytest.mark.parametrize("release", UNENCRYPTED, ids=lambda release: release.name)
def test_migration_survives_a_killed_leader(release, tmp_path) -> None:
    layout = Layout(home=tmp_path, port_base=free_port_base())
    with tarfile.open(release / "data.tar.xz") as archive:
        archive.extraction_filter = getattr(tarfile, "tar_filter", None)  # Debian 12's Python has none
        archive.extractall(layout.home)
    prepare(layout)
    last, with_key = layout.config_file("n3"), layout.config_file("n3").read_text()
    last.write_text(re.sub(r"master_key_file = .*", "", with_key))
    try:
        for name in (FRAUD, *NODE_IDS):
            start_service(layout, name)
        with operator_caller(layout, deadline_s=120) as caller:
            add_accounts(caller)
            assert migration(caller) == (b"", 0), "one node lacks the master key"
            processes.stop(layout.pid_file("n3"))
            last.write_text(with_key)
            start_service(layout, "n3")
            assert wait_for(lambda: migration(caller)[0], 120) == b"started"
            leader = wait_for(lambda: find_leader(caller, layout), 60)
            processes.kill(layout.pid_file(leader))
            paid = kibubu(layout, "pay", "send", "254712000001", "254712000002", "100", "--pin", "2468", "--yes")
            assert "to Otieno" in paid
            start_service(layout, leader)
            assert wait_for(lambda: migration(caller)[0] == b"finished", 240)
            assert migration(caller)[1] >= 3, "the next leader started the migration again"
            lifecycle.start_node(layout, caller, leader)
        assert "the books are right" in kibubu(layout, "verify")
    finally:
        lifecycle.down(layout, lambda _: None)
    stored, read = names_in(layout, leader)
    assert all(encrypted_text.unpack(name) for name in stored if name)
    assert read[-ACCOUNTS:] == [f"Early Customer {n}" for n in range(ACCOUNTS)]
    assert "Wanjiku" in read
