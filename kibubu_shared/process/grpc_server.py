"""A gRPC server that accepts several calls of each method at once, by using gRPC's private interface.

gRPC's own server accepts one call in about four iterations of the event loop. A busy node has long iterations, so new
calls would wait for seconds in one queue while the open streams are served. Health checks would be among them. That
server also stops for good if one call's method name is not UTF-8.

The public interface can give each method its own queue, but then passes a future for every method to `asyncio.wait`
for each call.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterable, Sequence
from typing import Any

import grpc
from grpc._cython import cygrpc  # type: ignore[attr-defined, unused-ignore]  # varies with mypy's cache
from grpc.aio._server import Server

ACCEPTORS_PER_METHOD = 4  # Each accepts at most one call in an iteration, so a burst cannot crowd out other work.


class GrpcServer(Server, grpc.aio.Server):  # type: ignore[misc]  # The stubs know only the second base.
    """A `grpc.aio.Server` on which a method needs both a generic handler and a registered path.

    `on_failure` is called if the server can no longer accept calls, and must end the process.
    """

    def __init__(self, options: Sequence[tuple[str, int]], on_failure: Callable[[BaseException], None]) -> None:
        self._loop = asyncio.get_running_loop()
        self._server = _Acceptors(options, on_failure)

    def register(self, paths: Iterable[str]) -> None:
        """Give each method its own queue of new calls, before `start`. Any other path gets UNIMPLEMENTED.

        A generated `add_..._to_server` function does this itself if it is given this server.
        """
        self._server.add_registered_method_handlers(dict.fromkeys(paths))


class _Acceptors(cygrpc.AioServer):  # type: ignore[misc]
    """Accepts all calls in its own tasks, so that gRPC's accepting loop only waits for the server to stop."""

    def __init__(self, options: Sequence[tuple[str, int]], on_failure: Callable[[BaseException], None]) -> None:
        self._handlers: list[grpc.GenericRpcHandler] = []
        self._resolver = cygrpc._MethodResolver(self._handlers, {})
        self._event_loop, self._on_failure = asyncio.get_running_loop(), on_failure
        self._stopped: asyncio.Future[None] = self._event_loop.create_future()
        self._tasks: set[asyncio.Task[None]] = set()
        super().__init__(
            self._event_loop, thread_pool=None, generic_handlers=(), interceptors=(), options=tuple(options),
            maximum_concurrent_rpcs=None,
        )  # fmt: skip

    def add_generic_rpc_handlers(self, handlers: Sequence[grpc.GenericRpcHandler]) -> None:
        self._handlers.extend(handlers)

    def _make_request_call_future(self, path: bytes | None) -> asyncio.Future[None]:
        """Start a method's acceptors, and return what gRPC's loop waits for. None stands for all unknown paths."""
        for _ in range(ACCEPTORS_PER_METHOD):
            self._start(self._accept(path or b""))  # An unknown name is never read, because it may be malformed.
        return self._stopped

    async def _accept(self, path: bytes) -> None:
        while self.is_running():
            try:
                self._serve(
                    path.decode(), await (self._request_registered_call(path) if path else self._request_call())
                )
            except cygrpc._RequestCallError:  # The server is stopping, or this one call has failed.
                continue
            except Exception as error:
                self._on_failure(error)
                return
        if not self._stopped.done():
            self._stopped.set_exception(cygrpc._RequestCallError())  # gRPC's loop expects this at a stop.

    def _serve(self, path: str, call: Any) -> None:
        loop = self._event_loop
        work = cygrpc._handle_rpc(
            path, self._resolver, interceptors=(), rpc_state=call, loop=loop, concurrency_exceeded=False
        )
        self._start(cygrpc._schedule_rpc_coro(work, call, loop, path))

    def _start(self, work: Coroutine[None, None, None]) -> None:
        self._tasks.add(task := self._event_loop.create_task(work))  # The event loop keeps only weak references.
        task.add_done_callback(self._tasks.discard)
