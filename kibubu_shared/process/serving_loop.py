"""The servers' event loop, which takes waiting connections and gRPC events together.

uvloop accepts one connection in each iteration, and gRPC reads one wake-up signal. An iteration of a busy server takes
tens of milliseconds, so clients would wait for seconds.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Callable
from typing import Any, TypeVarTuple, cast

import uvloop

ACCEPTS_IN_ITERATION_MAX = 128  # so that a burst of connections does not delay the requests in progress
_SIGNALS_READ_MAX = 4_096
_Arguments = TypeVarTuple("_Arguments")


class ServingLoop(uvloop.Loop):
    def add_reader(self, fd: Any, callback: Callable[[*_Arguments], Any], *args: *_Arguments) -> None:
        if getattr(getattr(callback, "func", None), "__qualname__", "") == "PollerCompletionQueue._handle_events":
            super().add_reader(fd, _handle_grpc_events, fd, callback)
        else:
            super().add_reader(fd, callback, *args)

    async def create_server(
        self, protocol_factory: Callable[[], asyncio.BaseProtocol], *address: Any, **options: Any
    ) -> asyncio.Server:
        tls = {name: value for name, value in options.items() if name.startswith("ssl")}
        starting: set[asyncio.Task[None]] = set()

        def on_accepted() -> asyncio.BaseProtocol:
            self.call_soon(accept_others)
            return protocol_factory()

        def accept_others() -> None:
            for listener in server.sockets:
                # The usual error says that nobody is waiting. uvloop handles any other at its own next attempt.
                with contextlib.suppress(OSError), listener.dup() as accepting:
                    for _ in range(ACCEPTS_IN_ITERATION_MAX - 1):
                        # An eager start keeps the next connection that uvloop accepts from overtaking these.
                        starting.add(task := self.create_task(start(accepting.accept()[0]), eager_start=True))
                        task.add_done_callback(starting.discard)

        async def start(connection: socket.socket) -> None:
            with contextlib.suppress(OSError):  # a failed TLS handshake has already closed the connection
                await self.connect_accepted_socket(protocol_factory, connection, **tls)

        server = cast("asyncio.Server", await super().create_server(on_accepted, *address, **options))
        return server


def _handle_grpc_events(signals: socket.socket, handle_all: Callable[..., object]) -> None:
    """Empty the socket to which gRPC's thread writes a byte for each event. A few hundred bytes block that thread.

    The bytes are read first, so that no event is left without its signal.
    """
    with contextlib.suppress(BlockingIOError):  # The loop of another thread has read them.
        signals.recv(_SIGNALS_READ_MAX)
    handle_all()
