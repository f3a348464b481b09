"""Certificates are replaced and withdrawn while a cluster works, and a cluster of release 0.1.0 takes up today's."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest
from kibubu.payments.v1.payments_pb2 import GetLanguageRequest
from kibubu.payments.v1.payments_pb2_grpc import PaymentsServiceStub

from cluster.clients import operator_client
from cluster.operations import lifecycle
from cluster.operations.accounts import find_account
from cluster.setup import config_files
from kibubu_client.errors import NotAppliedError
from kibubu_shared.admin.access.certificate_authority import roles_are_proved
from kibubu_shared.admin.access.certificates import ensure_certificates, tls_paths
from kibubu_shared.admin.calls import Caller, operator_caller
from kibubu_shared.admin.layout import API, EDGE, FRAUD, NODE_IDS, REVIEW, SMS, Layout, free_port_base
from kibubu_shared.admin.nodes import processes, services
from kibubu_shared.admin.nodes.health import find_leader, node_status
from tests.cluster.command import kibubu
from tests.cluster.phone import balance_minor, dial_now, wait_for
from tests.cluster.test_rolling_restart import Load
from tests.kibubu_client import released_certificates

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(180)]


def test_a_person_who_has_left_may_ask_nothing_more(cluster: Layout, operator: Caller) -> None:
    ensure_certificates(cluster.certificates, [("operator", "zainab")])
    with Caller(cluster.api_addresses, tls_paths(cluster.certificates, "operator", "zainab")) as zainab:
        assert balance_minor(zainab, "254712000001") > 0
        assert "are refused" in kibubu(cluster, "certificate", "withdraw", "operator/zainab")
        with pytest.raises(NotAppliedError, match="this certificate has been revoked"):
            balance_minor(zainab, "254712000001")
    assert "--replace" in kibubu(cluster, "certificate", "withdraw", "operator/operator", fails=True)
    assert "--replace" in kibubu(cluster, "certificate", "withdraw", "node/n1", fails=True)


def test_an_edge_and_a_node_get_others_without_a_stop(cluster: Layout, operator: Caller) -> None:
    stolen = Caller(cluster.api_addresses, tls_paths(cluster.certificates, "edge", "edge"))  # it has read its files
    followers = [node_id for node_id in cluster.node_ids if node_id != find_leader(operator, cluster)]
    for name in ("edge/edge", f"node/{followers[0]}"):
        kibubu(cluster, "certificate", "withdraw", name, "--replace")
    before = balance_minor(operator, "254712000002")
    assert dial_now(cluster, "254712000001", "1*0712000002*500*2468", session="withdrawn").startswith(
        "END Sent KES 500.00"
    )
    assert balance_minor(operator, "254712000002") == before + 50_000

    def all_are_linked() -> bool:
        found = [node_status(operator, address) for address in cluster.api_addresses]
        return all(status is not None and status.peers_connected == 2 for status in found)

    wait_for(all_are_linked)
    with stolen, pytest.raises(NotAppliedError, match="this certificate has been revoked"):
        stolen.leader(lambda channel: PaymentsServiceStub(channel).GetLanguage, GetLanguageRequest())


def test_sighup_ends_no_process(cluster: Layout) -> None:
    for name in (*NODE_IDS, FRAUD, EDGE, SMS, REVIEW, API):
        started, log = processes.read_pid_file(cluster.pid_file(name)), cluster.log_file(name)
        assert started is not None
        os.kill(started.pid, signal.SIGHUP)
        wait_for(lambda log=log: b"SIGHUP: the certificates and keys" in log.read_bytes())


@pytest.fixture
def released(tmp_path: Path) -> Iterator[Layout]:
    """A cluster with certificates of release 0.1.0."""
    layout = Layout(home=tmp_path / "released", port_base=free_port_base())
    yield layout
    lifecycle.down(layout, lambda _: None)


def up(layout: Layout) -> str:
    said: list[str] = []
    lifecycle.up(layout, said.append, with_prometheus=False, with_sms=False)
    return "\n".join(said)


def up_with_released_certificates(layout: Layout) -> str:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(config_files, "ensure_certificates", released_certificates.make)
        return up(layout)


@pytest.mark.timeout(600)
async def test_a_released_cluster_takes_up_certificates_with_roles_and_no_call_fails(released: Layout) -> None:
    """The operator's steps: `up`, where a process is of the release restart it and `up` again, restart --rolling."""
    await asyncio.to_thread(up_with_released_certificates, released)
    assert not roles_are_proved(released.certificates)
    with operator_caller(released) as caller:
        accounts = tuple(find_account(caller, phone).account_number for phone in ("254712000001", "254712000002"))
    load = Load(accounts)
    async with operator_client(released, deadline_s=30) as client:
        running = asyncio.create_task(load.run(client))
        said = await asyncio.to_thread(up, released)
        assert "from now on, each process checks the role" in said
        with operator_caller(released) as caller:
            await asyncio.to_thread(services.rolling_restart, released, caller, NODE_IDS, lambda _: None)
            shown = await asyncio.to_thread(dial_now, released, "254712000001", "1*0712000002*500*2468")
            assert shown.startswith("END Sent KES 500.00")
        load.stopping = True
        await running
    assert load.failures == []
    assert roles_are_proved(released.certificates)
    for node_id in NODE_IDS:
        metrics = httpx.get(f"http://{released.metrics_address(node_id)}/metrics").text
        assert "kibubu_checks_server_role 1.0" in metrics
