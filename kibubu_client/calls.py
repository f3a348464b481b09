"""Defines the base class of the client's calls, and derives each call's RPC from its request and response types."""

from __future__ import annotations

import asyncio
import importlib
from collections.abc import Awaitable, Callable, Sequence
from functools import cache
from typing import TYPE_CHECKING, Any, Protocol

from google.protobuf.descriptor import Descriptor
from google.protobuf.message import Message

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

    def _batcher[Ask, Answer](
        self, send: Callable[[list[Ask], float], Awaitable[list[Answer]]], weight_max: int, in_flight_max: int
    ) -> DueBatcher[Ask, Answer]:
        batcher = DueBatcher(send, weight_max=weight_max, in_flight_max=in_flight_max)
        self._batchers.append(batcher)
        return batcher

    async def _call[Response: Message](
        self, request: Message, response_type: type[Response], deadline_s: float | None = None, **options: Any
    ) -> Response:
        """Call the RPC with these messages on the leader. `options` are those of `LeaderCaller.call`."""
        stub, method = _rpc_of(request.DESCRIPTOR, response_type.DESCRIPTOR)
        left_s = self._deadline_s if deadline_s is None else deadline_s
        response: Response = await self._leader.call(stub, method, request, left_s, **options)
        return response


class Method[Request, Response](Protocol):
    """The type of a declared method. It is a protocol, so that a subclass may override it with an `async def`."""

    async def __call__(self, request: Request) -> Response: ...


def rpc[Request: Message, Response: Message](
    request_type: type[Request], response_type: type[Response]
) -> Method[Request, Response]:
    """Declare a method of `Calls` that only sends its `request` and returns the response."""
    return _Declaration(request_type, response_type)


class _Declaration[Request: Message, Response: Message]:
    """Replaces itself with an ordinary `async def` when its class is created."""

    def __init__(self, request_type: type[Request], response_type: type[Response]) -> None:
        self._request_type, self._response_type = request_type, response_type

    def __set_name__(self, owner: type[Calls], name: str) -> None:
        request_type, response_type = self._request_type, self._response_type
        stub, method = _rpc_of(request_type.DESCRIPTOR, response_type.DESCRIPTOR)

        async def call(self: Calls, request: Request) -> object:
            return await self._leader.call(stub, method, request, self._deadline_s)

        call.__name__, call.__qualname__ = name, f"{owner.__name__}.{name}"
        call.__annotations__ = {"request": request_type, "return": response_type}
        setattr(owner, name, call)

    if TYPE_CHECKING:

        async def __call__(self, request: Request) -> Response: ...


@cache
def _rpc_of(request: Descriptor, response: Descriptor) -> tuple[type[Any], str]:
    """Return the stub and the name of the RPC with these messages, from the services in the request's file."""
    file = request.file
    for service in file.services_by_name.values():
        for method in service.methods:
            if (method.input_type, method.output_type) == (request, response):
                stubs = importlib.import_module(file.name.removesuffix(".proto").replace("/", ".") + "_pb2_grpc")
                return getattr(stubs, f"{service.name}Stub"), method.name
    raise TypeError(f"no RPC takes a {request.name} and returns a {response.name}")
