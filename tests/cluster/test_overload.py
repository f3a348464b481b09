"""What a real cluster does at its limits: it says no at once, loses nothing, and goes on when there is room again."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import grpc
import httpx
import numpy as np
import pytest
from kibubu.admin.v1 import admin_pb2, admin_pb2_grpc
from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc

from cluster.chaos.scenarios import forbidden
from cluster.chaos.testbed import ChaosTestbed, open_testbed
from cluster.harness.packed_transfers import IdSource, fresh_batch, template
from cluster.harness.probes import wait_for
from cluster.operations import inspection, lifecycle
from cluster.operations.accounts import find_account
from cluster.setup import demo
from cluster.setup.config_files import prepare
from kibubu_client.attempts import NOT_APPLIED_KEY, trailers_of
from kibubu_client.channels import COMMAND_TO_NODE, TlsIdentity
from kibubu_shared.admin.access.certificates import tls_paths
from kibubu_shared.admin.calls import Caller, operator_caller
from kibubu_shared.admin.layout import OPERATOR, Layout, free_port_base
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import find_leader, node_status
from kibubu_shared.admin.vocabulary import CODE_ISSUE, LEDGER_KES
from node.service.limits import ENTRIES_IN_FLIGHT_MAX, QUEUED_TRANSFERS_MAX, TRANSFERS_IN_CALL_MAX
from node.service.rpc.auth import STREAMS_PER_CONNECTION_MAX

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(300)]
WAIT_S = 30.0
LEFT_BYTES = 350 << 20  # between half of the reserve and all of it: no new work, but what the leader sends is taken
IDS = IdSource()
Stub = ledger_pb2_grpc.LedgerServiceStub


def connection(layout: Layout, node_id: str) -> grpc.Channel:
    """One of its own, so that nobody shares its streams."""
    shown = TlsIdentity(tls_paths(layout.certificates, "operator", OPERATOR))
    options = shown.options(COMMAND_TO_NODE)
    return grpc.secure_channel(layout.api_address(node_id), shown.channel_credentials(), options=options)


def parties(caller: Caller) -> tuple[int, int]:
    """The issuance account, which may go below zero, and a customer."""
    customer = demo.CUSTOMERS[0]
    names = (f"system:{demo.ISSUANCE}", f"{customer.key}:{customer.value}")
    issuance, payee = (find_account(caller, name).account_number for name in names)
    return issuance, payee


def batch_of(accounts: tuple[int, int], count: int) -> bytes:
    form = template(count, amount_minor=100, ledger=LEDGER_KES, code=CODE_ISSUE)
    debit, credit = (np.full(count, account, np.uint64) for account in accounts)
    return fresh_batch(form, IDS, debit, credit).tobytes()


def send(channel: grpc.Channel, packed: bytes) -> Any:
    """A call under way."""
    request = ledger_pb2.CreateTransfersPackedRequest(transfers=packed)
    return Stub(channel).CreateTransfersPacked.future(request, timeout=WAIT_S)


def is_exhausted(call: Any) -> bool:
    return bool(call.code() is grpc.StatusCode.RESOURCE_EXHAUSTED)


def is_there(caller: Caller, packed: bytes) -> bool:
    request = ledger_pb2.LookupTransfersRequest(ids=[packed[:16][::-1]])
    found = caller.leader(lambda c: Stub(c).LookupTransfers, request)
    return bool(found.transfers[0].result.status == 0)


@contextmanager
def followers_stopped(layout: Layout, leader: str) -> Iterator[None]:
    """Nothing is committed meanwhile. The leader steps down after its `quorum_timeout_s`."""
    others = [node_id for node_id in layout.node_ids if node_id != leader]
    try:
        for node_id in others:
            processes.pause(layout.pid_file(node_id))
        yield
    finally:
        for node_id in others:
            processes.resume(layout.pid_file(node_id))


@pytest.fixture
def patient_cluster(tmp_path: Path) -> Iterator[Layout]:
    """A cluster whose leader keeps accepting calls while its followers are stopped, however slowly the calls arrive."""
    layout = Layout(home=tmp_path, port_base=free_port_base())
    prepare(layout)
    for node_id in layout.node_ids:
        with layout.config_file(node_id).open("a", encoding="utf-8") as file:
            file.write(f"\n[raft]\nquorum_timeout_s = {2 * WAIT_S}\n")
    try:
        lifecycle.up(layout, lambda _: None, with_prometheus=False, with_sms=False)
        yield layout
    finally:
        lifecycle.down(layout, lambda _: None)


@pytest.fixture
def patient_operator(patient_cluster: Layout) -> Iterator[Caller]:
    with operator_caller(patient_cluster, deadline_s=WAIT_S) as caller:
        assert wait_for(lambda: bool(find_leader(caller, patient_cluster)), WAIT_S)
        yield caller


def test_a_full_queue_refuses_calls_and_applies_none(patient_cluster: Layout, patient_operator: Caller) -> None:
    """Calls are refused while nothing can be committed. What was refused is nowhere, and can be sent again."""
    cluster, operator, size, too_many = patient_cluster, patient_operator, TRANSFERS_IN_CALL_MAX, 6
    leader, accounts = find_leader(operator, cluster), parties(operator)
    packed = [batch_of(accounts, size) for _ in range(ENTRIES_IN_FLIGHT_MAX + QUEUED_TRANSFERS_MAX // size + too_many)]
    with connection(cluster, leader) as channel:
        with followers_stopped(cluster, leader):
            calls = [send(channel, one) for one in packed]
            assert wait_for(lambda: sum(call.done() and is_exhausted(call) for call in calls) >= too_many, WAIT_S)
        refused = [one for one, call in zip(packed, calls, strict=True) if is_exhausted(call)]
        assert all(NOT_APPLIED_KEY in trailers_of(call.exception()) for call in calls if is_exhausted(call))
    assert wait_for(lambda: bool(find_leader(operator, cluster)), WAIT_S)
    assert not any(is_there(operator, one) for one in refused)
    for one in refused:
        request = ledger_pb2.CreateTransfersPackedRequest(transfers=one)
        operator.leader(lambda c: Stub(c).CreateTransfersPacked, request)
    assert all(is_there(operator, one) for one in refused)


def test_one_connection_has_so_many_streams_and_no_more(cluster: Layout, operator: Caller) -> None:
    """The calls beyond them wait at their client; those of other connections are served meanwhile."""
    leader, accounts = find_leader(operator, cluster), parties(operator)
    with connection(cluster, leader) as greedy, connection(cluster, leader) as modest:
        with followers_stopped(cluster, leader):
            calls = [send(greedy, batch_of(accounts, 1)) for _ in range(2 * STREAMS_PER_CONNECTION_MAX)]
            status = admin_pb2_grpc.AdminServiceStub(modest).GetStatus(admin_pb2.GetStatusRequest(), timeout=WAIT_S)
            assert status.queue_length <= STREAMS_PER_CONNECTION_MAX
        codes = {call.code() for call in calls}
    assert codes <= {
        grpc.StatusCode.OK, grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED,
        grpc.StatusCode.RESOURCE_EXHAUSTED,
    }, codes  # fmt: skip
    assert wait_for(lambda: bool(find_leader(operator, cluster)), WAIT_S)


def test_an_edge_without_a_leader_says_so_and_lives(cluster: Layout, operator: Caller) -> None:
    edge = f"http://{cluster.edge_address}"
    assert wait_for(lambda: httpx.get(f"{edge}/healthz").status_code == 200, WAIT_S)
    with followers_stopped(cluster, find_leader(operator, cluster)):
        assert wait_for(lambda: httpx.get(f"{edge}/healthz").status_code == 503, WAIT_S)
        assert httpx.get(f"{edge}/healthz").text == "no leader is reachable"
        assert httpx.get(f"{edge}/livez").text == "ok"
    assert wait_for(lambda: httpx.get(f"{edge}/healthz").status_code == 200, WAIT_S)


@pytest.mark.skipif(bool(forbidden(("volumes",))), reason="; ".join(forbidden(("volumes",))))
def test_full_disks_stop_new_work_before_they_are_full(tmp_path: Path) -> None:
    with open_testbed(Layout(home=tmp_path, port_base=0), ("volumes",), print) as arena:
        layout = arena.layout
        with operator_caller(layout, deadline_s=WAIT_S) as caller:
            accounts = parties(caller)
            starts = [processes.read_pid_file(layout.pid_file(node_id)) for node_id in layout.node_ids]
            fill(arena)
            assert wait_for(lambda: rooms(layout, caller) == {"low"}, WAIT_S), rooms(layout, caller)
            refused = batch_of(accounts, 10)
            call = wait_for(lambda: refused_by_leader(layout, caller, refused), WAIT_S)
            assert is_exhausted(call), call.code()
            assert NOT_APPLIED_KEY in trailers_of(call.exception())
            assert not is_there(caller, refused)  # and reads are served
            for volume in arena.volumes.values():
                volume.make_room()
            assert wait_for(lambda: rooms(layout, caller) == {"ok"}, WAIT_S), rooms(layout, caller)
            request = ledger_pb2.CreateTransfersPackedRequest(transfers=refused)
            caller.leader(lambda c: Stub(c).CreateTransfersPacked, request)
            assert is_there(caller, refused)
            assert [processes.read_pid_file(layout.pid_file(node_id)) for node_id in layout.node_ids] == starts
            assert not inspection.verify(layout, caller).problems


def refused_by_leader(layout: Layout, caller: Caller, packed: bytes) -> Any:
    """None = whoever was asked has handed its lead over since, as a leader with little room does."""
    leader = find_leader(caller, layout)
    if not leader:
        return None
    with connection(layout, leader) as channel:
        call = send(channel, packed)
        moved = call.code() is grpc.StatusCode.UNAVAILABLE and NOT_APPLIED_KEY in trailers_of(call.exception())
        return None if moved else call


def fill(arena: ChaosTestbed) -> None:
    for volume in arena.volumes.values():
        room = os.statvfs(volume.folder)
        with (volume.folder / "filler").open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, room.f_bavail * room.f_frsize - LEFT_BYTES)


def rooms(layout: Layout, caller: Caller) -> set[str]:
    states = [node_status(caller, address) for address in layout.api_addresses]
    return {state.storage if state else "" for state in states}
