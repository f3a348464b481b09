"""Connections that wait while a server is busy are accepted together, under the same rules as the first."""

import asyncio
import socket
import ssl
from collections import Counter
from contextlib import ExitStack

import uvloop

from kibubu_shared.admin.access.certificates import ensure_certificates
from kibubu_shared.process.certificates import Https, server_context
from kibubu_shared.process.serving_loop import ACCEPTS_IN_ITERATION_MAX, ServingLoop


def waiting_clients(stack, server, count):
    return [stack.enter_context(socket.create_connection(server.sockets[0].getsockname())) for _ in range(count)]


def test_a_burst_is_accepted_in_a_few_iterations():
    count, iteration, accepted, options = 2 * ACCEPTS_IN_ITERATION_MAX + 1, 0, Counter(), set()

    class Counting(asyncio.Protocol):
        def connection_made(self, transport):
            accepted[iteration] += 1
            options.add(transport.get_extra_info("socket").getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY))
            transport.close()

    async def serve():
        nonlocal iteration
        async with await asyncio.get_running_loop().create_server(Counting, "127.0.0.1", 0, backlog=count) as server:
            with ExitStack() as stack:
                waiting_clients(stack, server, count)
                while accepted.total() < count:
                    iteration += 1
                    await asyncio.sleep(0)

    uvloop.run(serve(), loop_factory=ServingLoop)
    assert len(accepted) < 10
    assert max(accepted.values()) <= ACCEPTS_IN_ITERATION_MAX
    assert 0 not in options


def test_every_connection_of_a_burst_needs_tls(tmp_path, caplog):
    ensure_certificates(tmp_path, [("node", "a")])
    tls = server_context(Https(tmp_path / "node-a.crt", tmp_path / "node-a.key"))
    secure = {"ssl": ssl.create_default_context(cafile=tmp_path / "ca.crt"), "server_hostname": "127.0.0.1"}

    class Greeting(asyncio.Protocol):
        def connection_made(self, transport):
            self.transport = transport

        def data_received(self, data):
            self.transport.write(b"hello")

    async def is_greeted(client, options):
        reader, writer = await asyncio.open_connection(sock=client, **options)
        writer.write(b"GET / HTTP/1.1\r\n\r\n")
        received = await reader.read(5)
        writer.close()
        await writer.wait_closed()
        return received == b"hello"

    async def serve():
        async with await asyncio.get_running_loop().create_server(Greeting, "127.0.0.1", 0, ssl=tls) as server:
            with ExitStack() as stack:
                return await asyncio.gather(
                    *map(is_greeted, waiting_clients(stack, server, 6), [secure, {}] * 3, strict=True)
                )

    assert uvloop.run(serve(), loop_factory=ServingLoop) == [True, False] * 3
    assert not [one for one in caplog.records if one.name == "asyncio" and one.levelname == "ERROR"]


def test_a_later_connection_does_not_overtake_a_burst():
    """The servers close the oldest idle connection at their limit, so the order matters."""

    async def accepted_ports(stack):
        loop, clients, made = asyncio.get_running_loop(), [], asyncio.Queue()

        class Recording(asyncio.Protocol):
            def connection_made(self, transport):
                if len(clients) == 5:  # The rest of the burst has just been accepted.
                    clients.extend(waiting_clients(stack, server, 1))
                made.put_nowait(transport.get_extra_info("peername")[1])
                transport.close()

        async with await loop.create_server(Recording, "127.0.0.1", 0) as server:
            clients.extend(waiting_clients(stack, server, 5))
            return [await made.get() for _ in range(6)], [one.getsockname()[1] for one in clients]

    with ExitStack() as stack:
        accepted, connected = uvloop.run(accepted_ports(stack), loop_factory=ServingLoop)
    assert accepted == connected
