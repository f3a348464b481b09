"""Defines the base class of the client's calls, which holds the connection to the leader and the default deadline."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any

from kibubu.config.v1 import config_pb2_grpc
from kibubu.ledger.v1 import ledger_pb2_grpc
from kibubu.payments.v1 import payments_pb2_grpc

from kibubu_client.batching import Batcher, DueBatcher
from kibubu_client.channels import TlsFiles
from kibubu_client.leader import LeaderCaller


class Calls:
    def __init__(self, addresses: Sequence[str], tls: TlsFiles, *, deadline_s: float = 10.0) -> None:
        self._leader = LeaderCaller(addresses, tls)
        self._deadline_s = deadline_s
        self._batchers: list[Batcher[Any, Any] | DueBatcher[Any, Any]] = []  # `close` closes these

    def skip_older_nodes(self) -> None:
        """Make later calls skip a node that does not implement them, because its leader may run a newer release.

        If no node can serve a call, the call raises OlderReleaseError.
        """
        self._leader.skip_older_nodes()

    def reload_certificates(self) -> None:
        """Load replaced TLS files now, for example from a SIGHUP handler. Calls also reload them a little later."""
        self._leader.renewed()

    async def close(self) -> None:
        await asyncio.gather(*(batcher.close() for batcher in self._batchers))
        await self._leader.close()

    async def _config(self, method: str, request: Any) -> Any:
        return await self._leader.call(config_pb2_grpc.ConfigServiceStub, method, request, self._deadline_s)

    async def _ledger(self, method: str, request: Any) -> Any:
        return await self._leader.call(ledger_pb2_grpc.LedgerServiceStub, method, request, self._deadline_s)

    async def _payment(self, method: str, request: Any, deadline_s: float | None = None) -> Any:
        left_s = self._deadline_s if deadline_s is None else deadline_s
        return await self._leader.call(payments_pb2_grpc.PaymentsServiceStub, method, request, left_s)

    async def _pay_request(self, method: str, request: Any) -> Any:
        return await self._leader.call(payments_pb2_grpc.PayRequestsServiceStub, method, request, self._deadline_s)
