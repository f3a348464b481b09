"""Connections cost files, and a node that cannot open the journal's next file ends: so they are bounded."""

from __future__ import annotations

import resource
import socket
import subprocess
import sys

import grpc
import pytest

from kibubu_process import memory as process
from node.service.calls.auth import server_options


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
    server = grpc.aio.server(options=server_options())
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    silent = [socket.create_connection(("127.0.0.1", port)) for _ in range(12)]
    while sum(map(is_open, silent)) > 5:
        pass
    assert sum(map(is_open, silent)) == 5
    for connection in silent:
        connection.close()
    await server.stop(None)


def test_connections_leave_files_for_the_journal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(resource, "getrlimit", lambda _: (1_024, 1_024))
    assert dict(process.port_options())["grpc.max_allowed_incoming_connections"] == 256


def test_a_node_takes_all_files_that_it_may_have() -> None:
    script = (
        "import resource; from kibubu_process.open_files import allow_files; "
        "hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]; "
        "resource.setrlimit(resource.RLIMIT_NOFILE, (256, hard)); assert allow_files() == hard; "
        "assert resource.getrlimit(resource.RLIMIT_NOFILE) == (hard, hard)"
    )
    subprocess.run([sys.executable, "-c", script], check=True, timeout=60)
