"""Requests to a server of the test's own. Names are resolved by a table, and a socket is made for that server alone, so
even a broken guard reaches nothing else."""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from api_edge.callback_addresses import NOT_PUBLIC, AddressRules
from api_edge.callbacks.sender import ANSWER_BYTES_MAX, Sender
from kibubu_shared.process.http_connections import BROKEN, OVERHEAD_BYTES_MAX, Answer
from tests.api_edge.test_callback_addresses import DEVELOPMENT, NOT_PUBLIC_IPS, PRODUCTION
from tests.consensus.certs import Authority

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nSet-Cookie: a=b\r\nConnection: close\r\n\r\nok"


class Network:
    def __init__(self, answer: bytes) -> None:
        self.answer, self.port, self.ips = answer, 0, ["127.0.0.1"]
        self.answers_max, self.reads_before_closing = 100, False  # on one connection
        self.lookups: list[str] = []
        self.sockets: list[tuple[str, int]] = []
        self.heads: list[bytes] = []
        self.writers: list[asyncio.StreamWriter] = []

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.writers.append(writer)
        for _ in range(self.answers_max):
            if not (head := await reader.read(4_096)):
                return
            self.heads.append(head)
            writer.write(self.answer)
        if self.reads_before_closing:
            await reader.read(4_096)
        writer.close()

    def _lookup(self, host: str) -> list[str]:
        self.lookups.append(host)
        return self.ips

    def _socket(self, address_info: Any) -> socket.socket:
        self.sockets.append(address_info[4][:2])
        if self.sockets[-1] != ("127.0.0.1", self.port):
            raise OSError("not the test's own server")
        return socket.socket()

    async def send(
        self, origin: str = "http://127.0.0.1", rules: AddressRules = DEVELOPMENT, *, times: int = 1,
        timeout_s: float = 60, trust: ssl.SSLContext | None = None,
    ) -> Answer:  # fmt: skip
        async with aclosing(Sender(rules, lookup=self._lookup, new_socket=self._socket, trust=trust)) as sender:
            for _ in range(times):
                answer = await sender.send("PUT", f"{origin}:{self.port}/a?t=%2f%7E", {}, b"", timeout_s)
        return answer


@asynccontextmanager
async def network_of(answer: bytes = OK, tls: ssl.SSLContext | None = None) -> AsyncIterator[Network]:
    network = Network(answer)
    async with await asyncio.start_server(network.serve, "127.0.0.1", 0, ssl=tls) as server:
        network.port = server.sockets[0].getsockname()[1]
        yield network
        for writer in network.writers:
            writer.transport.abort()
        await asyncio.sleep(0)


async def test_it_goes_as_given_without_proxy_or_cookie(monkeypatch: pytest.MonkeyPatch) -> None:
    async with network_of() as network, network_of() as proxy:
        monkeypatch.setenv("http_proxy", f"http://127.0.0.1:{proxy.port}")
        monkeypatch.setenv("no_proxy", "")
        assert await network.send("http://localhost", times=2) == Answer(200, b"ok")
        assert network.heads[0] == network.heads[1]
        assert network.heads[0].startswith(b"PUT /a?t=%2f%7E HTTP/1.1\r\n")


async def test_a_harmless_name_that_stands_for_a_private_address_gets_no_socket() -> None:
    async with network_of() as network:
        for ips in (["127.0.0.1"], ["::ffff:127.0.0.1"], list(NOT_PUBLIC_IPS)):
            network.ips = ips
            assert NOT_PUBLIC in (await network.send("https://shop.example", PRODUCTION)).error
        assert NOT_PUBLIC in (await network.send("https://127.0.0.1", PRODUCTION)).error
        assert network.sockets == []


async def test_a_host_that_is_not_listed_is_not_even_looked_up() -> None:
    rules = AddressRules(allow_loopback=True, only_hosts=("127.0.0.1",))
    async with network_of() as network:
        assert "not among the hosts" in (await network.send("https://shop.example", rules)).error
        assert network.lookups == network.sockets == []
        assert (await network.send(rules=rules)).status == 200


async def test_a_redirect_is_an_answer() -> None:
    async with network_of(b"HTTP/1.1 307 Moved\r\nLocation: /b\r\nContent-Length: 0\r\n\r\n") as network:
        assert (await network.send(), len(network.heads)) == (Answer(307), 1)


async def test_an_endless_answer_is_cut_and_not_unpacked() -> None:
    head = b"HTTP/1.1 200 OK\r\nContent-Encoding: gzip\r\nContent-Length: 9999999999\r\n\r\n"
    async with network_of(head + b"x" * (ANSWER_BYTES_MAX + 1)) as network:
        assert await network.send() == Answer(200, b"x" * ANSWER_BYTES_MAX)


async def test_silence_and_nonsense_are_put_in_words() -> None:
    async with network_of(b"") as network:
        assert await network.send(timeout_s=0.01) == Answer(error="no answer in time")
        network.answer = b"220 mail ready\r\n\r\n"
        assert await network.send() == Answer(error="the connection broke, or the answer was not HTTP")


async def test_the_certificate_must_be_trusted_and_for_the_host(tmp_path: Path) -> None:
    files, tls = Authority(tmp_path).issue("node", "n1"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(files.cert, files.key)
    trust = ssl.create_default_context(cafile=files.ca)
    async with network_of(tls=tls) as network:
        assert "TLS failed" in (await network.send("https://localhost")).error
        assert "TLS failed" in (await network.send("https://shop.example", trust=trust)).error
        assert await network.send("https://localhost", trust=trust) == Answer(200, b"ok")


KEPT_OPEN = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


@pytest.mark.parametrize(
    "answer",
    [
        KEPT_OPEN,
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\no\r\n1\r\nk\r\n0\r\n\r\n",
        b"HTTP/1.1 100 Continue\r\n\r\n" + KEPT_OPEN,
        b"HTTP/1.1 200 OK\nContent-Length: 2\n\nok",
    ],
)
async def test_a_connection_is_reused_after_a_complete_answer(answer: bytes) -> None:
    async with network_of(answer) as network:
        assert await network.send("http://localhost", times=3) == Answer(200, b"ok")
        assert (len(network.heads), len(network.sockets), len(network.lookups)) == (3, 1, 1)
        assert f"\r\nHost: localhost:{network.port}\r\n".encode() in network.heads[0]


async def test_a_second_answer_is_not_taken_for_that_of_the_next_request() -> None:
    async with network_of(b"HTTP/1.1 500 Failed\r\nContent-Length: 0\r\n\r\n" + KEPT_OPEN) as network:
        assert (await network.send(times=2), len(network.sockets)) == (Answer(500), 2)


async def test_a_request_is_sent_again_if_its_idle_connection_was_closed() -> None:
    async with network_of(KEPT_OPEN) as network:
        network.answers_max, network.reads_before_closing = 1, True
        assert (await network.send(times=2), len(network.sockets)) == (Answer(200, b"ok"), 2)
        network.answers_max = 0
        assert (await network.send(), len(network.sockets)) == (Answer(error=BROKEN), 3)


async def test_an_idle_connection_expires(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kibubu_shared.process.http_connections.IDLE_CONNECTION_S", 0)
    async with network_of(KEPT_OPEN) as network:
        assert (await network.send(times=2), len(network.sockets)) == (Answer(200, b"ok"), 2)


async def test_a_body_may_end_with_the_connection_unless_its_length_was_stated() -> None:
    async with network_of(b"HTTP/1.0 200 OK\r\n\r\nok") as network:
        network.answers_max = 1
        assert await network.send() == Answer(200, b"ok")
        network.answer = KEPT_OPEN[:-1]
        assert await network.send() == Answer(200, b"o", BROKEN)


async def test_endless_headers_are_cut() -> None:
    async with network_of(b"HTTP/1.1 200 OK\r\nPadding: " + b"x" * OVERHEAD_BYTES_MAX) as network:
        assert await network.send() == Answer(error=BROKEN)


async def test_only_the_allowed_addresses_of_a_host_are_tried() -> None:
    async with network_of() as network:
        network.ips = ["10.0.0.1", "127.0.0.1"]
        assert (await network.send("http://localhost")).status == 200
        assert network.sockets == [("127.0.0.1", network.port)]
        network.ips = []
        assert await network.send("http://localhost") == Answer(error="the host's name was not found")


@pytest.mark.parametrize("value", ["a\r\nb: c", "a\nb", "a\rb"])
async def test_a_header_with_a_line_break_is_not_sent(value: str) -> None:
    async with network_of() as network, aclosing(Sender(DEVELOPMENT)) as sender:
        with pytest.raises(ValueError, match="line break"):
            await sender.send("PUT", f"http://127.0.0.1:{network.port}/", {"X-Date": value}, b"", 60)
        assert network.heads == []
