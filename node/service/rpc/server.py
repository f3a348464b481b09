"""The node's gRPC server, which accepts several calls of each method at once, by using gRPC's private interface.

gRPC's own server accepts one call in about four iterations of the event loop. A busy node has long iterations, so new
calls would wait for seconds in one queue while the open streams are served. Health checks would be among them.

The public interface can give each method its own queue, but then visits every method for each call.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterable, Sequence
from typing import Any

import grpc
from grpc._cython import cygrpc
from grpc.aio._server import Server

ACCEPTS_IN_ITERATION_MAX = 4  # for each method, so that a burst of calls does not delay those in progress


class NodeServer(Server):
    """A `grpc.aio.Server` for generic handlers. `on_failure` is called if it can no longer accept calls."""

    def __init__(self, options: Sequence[tuple[str, int]], on_failure: Callable[[BaseException], None]) -> None:
        self._loop = asyncio.get_running_loop()
        self._server = _Acceptors(options, on_failure)

    def queue_separately(self, paths: Iterable[str]) -> None:
        """Give each of these methods its own queue of new calls. Call this before `start`."""
        self._server.add_registered_method_handlers(dict.fromkeys(paths))


class _Acceptors(cygrpc.AioServer):  # type: ignore[misc]
    """Accepts the calls of registered methods, and leaves all other paths to gRPC's own loop."""

    def __init__(self, options: Sequence[tuple[str, int]], on_failure: Callable[[BaseException], None]) -> None:
        self._handlers: list[grpc.GenericRpcHandler] = []
        self._resolver = cygrpc._MethodResolver(self._handlers, {})
        self._event_loop, self._on_failure = asyncio.get_running_loop(), on_failure
        self._never: asyncio.Future[None] = self._event_loop.create_future()
        self._tasks: set[asyncio.Task[None]] = set()
        super().__init__(self._event_loop, None, (), (), tuple(options), None)

    def add_generic_rpc_handlers(self, handlers: Sequence[grpc.GenericRpcHandler]) -> None:
        super().add_generic_rpc_handlers(handlers)
        self._handlers.extend(handlers)

    def _make_request_call_future(self, path: bytes | None) -> Any:
        """Return what gRPC's loop waits for. All registered methods share one future, which gets no call."""
        if path is None:
            return super()._make_request_call_future(None)
        for _ in range(ACCEPTS_IN_ITERATION_MAX):
            self._start(self._accept(path))
        return self._never

    async def _accept(self, path: bytes) -> None:
        while self.is_running():
            try:
                self._serve(path.decode(), await self._request_registered_call(path))
            except cygrpc._RequestCallError:  # The server is stopping, or this one call has failed.
                continue
            except Exception as error:
                self._on_failure(error)
                return

    def _serve(self, path: str, call: Any) -> None:
        handling = cygrpc._handle_rpc(path, self._resolver, (), call, self._event_loop, False)
        self._start(cygrpc._schedule_rpc_coro(handling, call, self._event_loop, path))

    def _start(self, work: Coroutine[None, None, None]) -> None:
        self._tasks.add(task := self._event_loop.create_task(work))  # The event loop keeps only weak references.
        task.add_done_callback(self._tasks.discard)
