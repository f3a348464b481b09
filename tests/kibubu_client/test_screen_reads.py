"""The client reads from a follower, and returns None instead of waiting when no node can answer."""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from types import SimpleNamespace

import grpc
import pytest
from kibubu.payments.v1 import payments_pb2 as p
from kibubu.screens.v1 import screens_pb2, screens_pb2_grpc

from kibubu_client import Client, TlsFiles, screen_reads
from kibubu_client.channels import server_credentials
from kibubu_shared.admin.access.certificates import ensure_certificates, tls_paths


class Node(screens_pb2_grpc.ScreenReadsServiceServicer):
    """Puts its name into each profile's language."""

    def __init__(self, name):
        self.name, self.state, self.applied, self.requests = name, "well", 0, []

    async def Read(self, requests, context):  # noqa: N802
        async for request in requests:
            self.requests.append(request)
            if self.state == "old":
                await context.abort(grpc.StatusCode.UNIMPLEMENTED, "")
            if self.state == "ended":
                return
            if self.state == "silent":
                await asyncio.Event().wait()
            yield screens_pb2.ReadResponse(
                is_lagging=self.state == "lagging" or self.applied < request.position_min,
                is_leader=self.name == "leader",
                dials=[screens_pb2.Dial(profile=p.Profile(language=self.name)) for _ in request.dials],
                quotes=[p.QuotePaymentResponse(status_name=one.payee) for one in request.quotes],
                habits=[p.Habits(is_busy=True) for _ in request.habits],
            )


@pytest.fixture
async def cluster(tmp_path, monkeypatch):
    monkeypatch.setattr(screen_reads, "SEARCH_EVERY_S", 0.01)
    monkeypatch.setattr(screen_reads, "REQUESTS_IN_TURN", 10**9)
    ensure_certificates(tmp_path, [("node", "both")])
    paths = tls_paths(tmp_path, "node", "both")
    nodes, addresses = {name: Node(name) for name in ("leader", "one", "two")}, []
    async with contextlib.AsyncExitStack() as stack:
        for node in nodes.values():
            server = grpc.aio.server()
            screens_pb2_grpc.add_ScreenReadsServiceServicer_to_server(node, server)
            addresses.append(f"127.0.0.1:{server.add_secure_port('127.0.0.1:0', server_credentials(paths))}")
            await server.start()
            stack.push_async_callback(server.stop, None)
        client = await stack.enter_async_context(Client(addresses, TlsFiles(paths.ca, paths.cert, paths.key)))
        yield nodes, client.screen_reads


async def who_answers(reads):
    dial = await reads.dial(p.Phone())
    return dial and dial.profile.language


async def settled(reads, *names):
    while (name := await who_answers(reads)) not in names:
        await asyncio.sleep(0.005)
    return name


async def test_concurrent_reads_share_one_request_and_get_their_own_answers(cluster):
    nodes, reads = cluster
    name = await settled(reads, "one", "two")
    nodes[name].requests.clear()
    refused, dial, quote, habits = await asyncio.gather(
        reads.quote(p.Payment()),
        reads.dial(p.Phone()),
        reads.quote(p.Payment(payee="ok")),
        reads.habits(p.HabitsQuery()),
    )
    assert (refused, dial.profile.language, quote.status_name, habits.is_busy) == (None, name, "ok", True)
    assert len(nodes[name].requests) == 1


async def test_followers_share_the_reads_also_after_a_leader_change(cluster, monkeypatch):
    nodes, reads = cluster
    monkeypatch.setattr(screen_reads, "REQUESTS_IN_TURN", 2)
    for second in ("two", "former"):
        for name in (second, "one") * 2:  # The new leader is noticed at its turn.
            await settled(reads, name)
        assert Counter([await who_answers(reads) for _ in range(8)]) == {"one": 4, second: 4}
        nodes["leader"].name, nodes["two"].name = "former", "leader"


async def test_reads_do_not_reload_the_certificates(cluster, monkeypatch):
    _, reads = cluster
    await settled(reads, "one", "two")
    await reads._searching
    monkeypatch.setattr(reads._nodes, "renewed", None)
    assert await who_answers(reads) in ("one", "two")


@pytest.mark.parametrize("fault", ["lagging", "silent", "ended", "old"])
async def test_a_faulty_follower_is_left_for_the_other_then_for_the_leader_and_used_again_later(cluster, fault):
    nodes, reads = cluster
    first = await settled(reads, "one", "two")
    nodes[first].state = fault
    assert await who_answers(reads) is None
    second = await settled(reads, *{"one", "two"} - {first})
    nodes[second].state = fault
    await settled(reads, "leader")
    nodes[first].state = "well"
    await settled(reads, first)


async def test_a_follower_must_have_the_payments_that_were_confirmed_a_moment_ago(cluster, monkeypatch):
    nodes, reads = cluster
    await settled(reads, "one", "two")
    monkeypatch.setattr(screen_reads, "POSITION_AGE_S", 0)
    nodes["leader"].applied = 7
    reads.note_position(7)
    await settled(reads, "leader")
    assert nodes["leader"].requests[-1].position_min == 7


async def test_followers_are_used_again_after_a_restore_to_an_earlier_position(cluster, monkeypatch):
    nodes, reads = cluster
    await settled(reads, "one", "two")
    monkeypatch.setattr(screen_reads, "POSITION_AGE_S", 0)
    reads.note_position(7)  # no node has it any more
    await settled(reads, None)
    assert await asyncio.wait_for(settled(reads, "one", "two"), 30) in nodes


async def test_the_first_read_after_a_pause_needs_the_last_confirmed_payment(monkeypatch):
    clock = SimpleNamespace(monotonic=lambda: now_s)
    monkeypatch.setattr(screen_reads, "time", clock)
    reads, now_s = screen_reads.ScreenReads(None), 100.0
    reads.note_position(7)
    now_s += 60
    assert reads._request().position_min == 7
    now_s += 60
    reads.note_position(8)  # A healthy follower may not have applied this one yet.
    assert reads._request().position_min == 7
