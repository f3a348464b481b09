"""A closed HTTP connection is freed at once. Collections are rare, and each connection can hold large TLS buffers."""

import asyncio
import gc
import socket
import struct
import weakref
from contextlib import asynccontextmanager

import pytest
import uvicorn
import uvloop
from uvicorn.server import ServerState

from kibubu_shared.process.http import TimedHttpProtocol
from kibubu_shared.process.http_connections import Connection
from ussd_edge.http_response import Response
from ussd_edge.http_server import HttpServer

NO_LINGER = struct.pack("ii", 1, 0)


@pytest.fixture(autouse=True)
def _without_collections():
    gc.disable()
    yield
    gc.enable()


@asynccontextmanager
async def ussd_server(handle):
    async def answer(request):
        await handle()
        return Response(200, b"")

    server = HttpServer(answer)
    port = await server.listen("127.0.0.1", 0)
    try:
        yield port, server.connections
    finally:
        await server.stop()


@asynccontextmanager
async def asgi_server(handle):
    async def app(scope, receive, send):
        await handle()
        await send({"type": "http.response.start", "status": 200, "headers": [(b"content-length", b"0")]})
        await send({"type": "http.response.body"})

    config = uvicorn.Config(app, interface="asgi3", ws="none", log_config=None, timeout_keep_alive=600)
    state = ServerState()

    def protocol():
        return TimedHttpProtocol(config=config, server_state=state, app_state={}, request_s=60, silent={})

    async with await asyncio.get_running_loop().create_server(protocol, "127.0.0.1", 0) as server:
        yield server.sockets[0].getsockname()[1], state.connections


def abort(connection):
    getattr(connection, "transport", connection).abort()


async def until(condition):
    async with asyncio.timeout(30):
        while not condition():
            await asyncio.sleep(0.001)


@pytest.mark.parametrize("ending", ["answered", "unanswered", "pipelined", "reset"])
@pytest.mark.parametrize("serve", [ussd_server, asgi_server])
def test_both_ends_of_a_closed_connection_are_freed_without_a_collection(serve, ending):
    async def check():
        loop, has_arrived, may_answer = asyncio.get_running_loop(), asyncio.Event(), asyncio.Event()

        async def handle():
            has_arrived.set()
            await may_answer.wait()

        async with serve(handle) as (port, connections):
            transport, client = await loop.create_connection(Connection, "127.0.0.1", port)
            request = b"GET / HTTP/1.1\r\nHost: edge\r\n\r\n" * (2 if ending == "pipelined" else 1)
            asking = asyncio.create_task(client.exchange(request, loop.time() + 60, 9))
            await has_arrived.wait()
            ends = [weakref.ref(one) for one in (client, *connections)]
            assert len(ends) == 2
            if ending in ("answered", "reset"):
                may_answer.set()
                assert (await asking).status == 200
            if ending == "reset":
                transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, NO_LINGER)
            elif ending == "pipelined":  # A server reads nothing while a request is queued, so it must close first.
                abort(*connections)
            client.close()
            await until(lambda: not connections)
            may_answer.set()
            del client
            await until(lambda: not any(one() for one in ends))

    uvloop.run(check())
