"""Connections cost files, and a node that cannot open the journal's next file ends: so they are bounded."""

from __future__ import annotations

import asyncio
import contextlib
import queue
import resource
import socket
import subprocess
import sys

import grpc
import pytest

from kibubu_shared.process import memory as process
from kibubu_shared.process.grpc_server import GrpcServer
from node.service.rpc.auth import CALLS_ARRIVED_MAX, STREAMS_PER_CONNECTION_MAX, server_options


def is_open(connection: socket.socket) -> bool:
    connection.settimeout(0.01)
    try:
        return connection.recv(1) != b""
    except TimeoutError:
        return True
    except ConnectionError:
        return False


async def test_connections_beyond_the_maximum_are_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(process, "CONNECTIONS_MAX", 5)
    server = GrpcServer(server_options(), pytest.fail)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    silent = [socket.create_connection(("127.0.0.1", port)) for _ in range(12)]
    while sum(map(is_open, silent)) > 5:
        pass
    assert sum(map(is_open, silent)) == 5
    for connection in silent:
        connection.close()
    await server.stop(None)


async def test_so_many_calls_wait_for_a_blocked_loop_and_further_ones_are_cancelled(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    assert CALLS_ARRIVED_MAX >= STREAMS_PER_CONNECTION_MAX
    monkeypatch.setattr("node.service.rpc.auth.CALLS_ARRIVED_MAX", calls_max := 1_400)  # well above gRPC's own
    server, beyond = GrpcServer(server_options(), pytest.fail), 10
    server.register(["/a.Service/Method"])
    address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    await server.start()
    ended: queue.SimpleQueue[grpc.Future[bytes]] = queue.SimpleQueue()
    with contextlib.ExitStack() as stack:
        channels = [grpc.insecure_channel(address, [("grpc.use_local_subchannel_pool", 1)]) for _ in range(4)]
        methods = [stack.enter_context(one).unary_unary("/a.Service/Method") for one in channels]
        calls = [methods[number % 4].future(b"") for number in range(calls_max + beyond)]
        for call in calls:
            call.add_done_callback(ended.put)
        assert ended.get(timeout=60).code() is grpc.StatusCode.CANCELLED  # until here the loop has not run
        codes = await asyncio.to_thread(lambda: [call.code() for call in calls])
    await server.stop(None)
    assert codes.count(grpc.StatusCode.UNIMPLEMENTED) >= calls_max


def test_connections_leave_files_for_the_journal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(resource, "getrlimit", lambda _: (1_024, 1_024))
    assert dict(process.port_options())["grpc.max_allowed_incoming_connections"] == 256


def test_a_node_takes_all_files_that_it_may_have() -> None:
    script = (
        "import resource; from kibubu_shared.process.tuning import allow_files; "
        "hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]; "
        "resource.setrlimit(resource.RLIMIT_NOFILE, (256, hard)); assert allow_files() == hard; "
        "assert resource.getrlimit(resource.RLIMIT_NOFILE) == (hard, hard)"
    )
    subprocess.run([sys.executable, "-c", script], check=True, timeout=60)
