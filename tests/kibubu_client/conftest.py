"""Three scripted nodes and a client of them."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from kibubu_client import Client, TlsFiles
from kibubu_shared.admin.access.certificates import ensure_certificates, tls_paths
from tests.kibubu_client.scripted import ScriptedNode

DEADLINE_S = 1.0
PATIENCE_S = 60.0


@pytest.fixture(scope="session")
def tls(tmp_path_factory: pytest.TempPathFactory) -> TlsFiles:
    folder = tmp_path_factory.mktemp("certificates")
    ensure_certificates(folder, [("node", "both")])
    paths = tls_paths(folder, "node", "both")
    return TlsFiles(paths.ca, paths.cert, paths.key)


@pytest.fixture
async def nodes(tls: TlsFiles) -> AsyncIterator[list[ScriptedNode]]:
    nodes = [ScriptedNode() for _ in range(3)]
    servers = [await node.start(tls) for node in nodes]  # type: ignore[arg-type]
    yield nodes
    for node in nodes:
        node.gate.set()
    await asyncio.gather(*(server.stop(None) for server in servers))


@pytest.fixture
def answered(monkeypatch):
    """Only the scripted node's answer ends an attempt, so that a stall causes neither a time-out nor a hedge."""
    monkeypatch.setattr("kibubu_client.attempts.Attempts.timeout_s", lambda *_: PATIENCE_S)
    monkeypatch.setattr("kibubu_client.hedging.SILENCE_S", PATIENCE_S)


@asynccontextmanager
async def connected(nodes: list[ScriptedNode], tls: TlsFiles, deadline_s: float) -> AsyncIterator[Client]:
    """Connected first: the time of a handshake on a busy machine is not what the tests are about."""
    async with Client([node.address for node in nodes], tls, deadline_s=deadline_s) as client:
        await asyncio.gather(*(channel.channel_ready() for channel in client._leader._channels.values()))
        yield client


@pytest.fixture
async def client(nodes: list[ScriptedNode], tls: TlsFiles) -> AsyncIterator[Client]:
    """One whose calls end soon, where they end at their deadline."""
    async with connected(nodes, tls, DEADLINE_S) as client:
        yield client


@pytest.fixture
async def patient(nodes: list[ScriptedNode], tls: TlsFiles) -> AsyncIterator[Client]:
    """One that gets its answer however busy the machine is, where there is to be one."""
    async with connected(nodes, tls, PATIENCE_S) as client:
        yield client
