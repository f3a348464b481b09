"""One servicer over real gRPC: with mutual TLS and a ledger that a test writes behind it, or as it is."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import grpc
from prometheus_client import CollectorRegistry

from node.service.rpc.auth import RoleChecks, load_server_credentials, server_options
from node.service.rpc.guard import Guard
from node.service.rpc.metrics import NodeMetrics
from tests.consensus.certs import Authority
from tests.service.one_node import OneNode


class ServedNode:
    def __init__(self, folder: Path, stub: Callable[[grpc.aio.Channel], Any]) -> None:
        self.node = OneNode(folder / "ledger")
        self.metrics = NodeMetrics(CollectorRegistry())
        self.guard = Guard(self.node, self.metrics, lambda: "")
        self.server = grpc.aio.server(options=server_options())
        self._stub = stub
        self._authority = Authority(folder)
        self._channels: list[grpc.aio.Channel] = []
        self._port = 0

    def serve(self, add: Callable[[Any, Any], None], servicer: Any) -> None:
        tls = self._authority.issue("node", "n1")
        add(servicer, RoleChecks(self.server))
        self._port = self.server.add_secure_port("127.0.0.1:0", load_server_credentials(tls.ca, tls.cert, tls.key))

    def stub(self, role: str, name: str = "x") -> Any:
        tls = self._authority.issue(role, name)
        credentials = grpc.ssl_channel_credentials(tls.ca.read_bytes(), tls.key.read_bytes(), tls.cert.read_bytes())
        options = (("grpc.ssl_target_name_override", "kibubu"),)
        channel = grpc.aio.secure_channel(f"127.0.0.1:{self._port}", credentials, options=options)
        self._channels.append(channel)
        return self._stub(channel)

    async def close(self) -> None:
        for channel in self._channels:
            await channel.close()
        await self.server.stop(None)
        self.node.store.close()


@asynccontextmanager
async def running[Made: ServedNode](made: Made) -> AsyncIterator[Made]:
    await made.server.start()
    try:
        yield made
    finally:
        await made.close()


@asynccontextmanager
async def channel_to(add: Callable[[Any, Any], None], servicer: Any) -> AsyncIterator[grpc.aio.Channel]:
    """For tests of answers, where no certificate matters."""
    server = grpc.aio.server()
    add(servicer, server)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
        yield channel
    await server.stop(None)
