"""The event loop of the HTTP servers, which accepts waiting connections together.

uvloop accepts one connection in each iteration. An iteration of a busy server takes tens of milliseconds, so new
clients would wait for seconds while the connected ones are served.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Callable
from typing import Any, cast

import uvloop

ACCEPTS_IN_ITERATION_MAX = 128  # so that a burst of connections does not delay the requests in progress


class ServingLoop(uvloop.Loop):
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
                        starting.add(task := self.create_task(start(accepting.accept()[0])))
                        task.add_done_callback(starting.discard)

        async def start(connection: socket.socket) -> None:
            with contextlib.suppress(OSError):  # a failed TLS handshake has already closed the connection
                await self.connect_accepted_socket(protocol_factory, connection, **tls)

        server = cast("asyncio.Server", await super().create_server(on_accepted, *address, **options))
        return server
