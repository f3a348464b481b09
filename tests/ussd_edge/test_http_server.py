"""The edge's HTTP server on a real socket: framing, limits, and clients that keep it waiting."""

from __future__ import annotations

import asyncio
import contextlib

import httpx
import pytest
import uvloop

from kibubu_shared.process.http import HEAD_BYTES_MAX
from ussd_edge.http_response import Response
from ussd_edge.http_server import CACHED_HEADS_MAX, HttpServer
from ussd_edge.limits import BODY_BYTES_MAX

GET = b"GET /%b HTTP/1.1\r\nHost: edge\r\n\r\n"
POST = b"POST /%b HTTP/1.1\r\nContent-Length: 3\r\n\r\n"


class Site:
    def __init__(self):
        self.requests, self.gate, self.writers = [], asyncio.Event(), []

    async def answer(self, request):
        self.requests.append(request)
        if request.path == "/slow":
            await self.gate.wait()
        if request.query == b"unsendable":
            return Response(999, b"")
        if request.path == "/broken":
            raise ValueError("2468")
        body = b"x" * (1 << 20) if request.path == "/large" else request.path.encode()
        return Response(413 if request.body is None else 200, body, ((b"x-one", b"1"),))

    async def connect(self, sent=b""):
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
        self.writers.append(writer)
        writer.write(sent)
        return reader, writer

    async def until(self, is_so):
        while not is_so():
            await asyncio.sleep(0.001)


@contextlib.asynccontextmanager
async def served(**limits):
    site = Site()
    site.server = HttpServer(site.answer, **limits)
    site.port = await site.server.listen("127.0.0.1", 0)
    try:
        yield site
    finally:
        for writer in site.writers:
            writer.transport.abort()
        site.gate.set()
        await site.server.stop()
        await asyncio.sleep(0)


async def rest(reader):
    """Everything up to the connection's end, however it ends."""
    with contextlib.suppress(ConnectionError):
        return await reader.read()
    return b""


async def test_a_real_client_gets_whole_answers_on_one_connection():
    async def chunks():
        yield b"a=1"
        yield b"&b=2"

    async with served() as site, httpx.AsyncClient(base_url=f"http://127.0.0.1:{site.port}", trust_env=False) as client:
        headers = [("X-Forwarded-For", "a"), ("X-Forwarded-For", "b"), ("Secret", "first"), ("Secret", "second")]
        response = await client.post("/a%20b?c=d", content=chunks(), headers=headers)
        assert (response.status_code, response.text, response.headers["x-one"]) == (200, "/a b", "1")
        assert (await client.head("/head")).headers["content-length"] == "5"
        assert (await client.get("/last")).text == "/last"
        assert len(site.server.connections) == 1
    first = site.requests[0]
    assert (first.method, first.query, first.body, first.address) == ("POST", b"c=d", b"a=1&b=2", "127.0.0.1")
    assert (first.headers[b"x-forwarded-for"], first.headers[b"secret"]) == (b"a,b", b"first")


async def test_pipelined_requests_are_answered_in_order():
    async with served() as site:
        reader, writer = await site.connect(GET % b"slow" + GET % b"second")
        await site.until(lambda: site.requests)
        writer.write(b"GET http://edge/third HTTP/1.1\r\nConnection: close\r\n\r\n")
        site.gate.set()
        answers = await rest(reader)
    assert answers.index(b"/slow") < answers.index(b"/second") < answers.index(b"/third")


@pytest.mark.parametrize(
    ("pieces", "bodies"),
    [
        ([POST % b"a" + b"b=2"], [b"b=2"]),
        ([POST % b"a" + b"b", b"=2"], [b"b=2"]),
        ([POST % b"a" + b"b=2" + POST % b"a" + b"c=3"], [b"b=2", b"c=3"]),
        ([b"POST /a HTTP/1.1\r\nContent-Length: 42\r\n\r\n", POST % b"a" + b"b=2"], [POST % b"a" + b"b=2"]),
    ],
    ids=["whole", "body in parts", "pipelined", "within a body"],
)
async def test_a_cached_head_frames_requests_as_the_parser_does(pieces, bodies):
    async with served(request_s=3_600) as site:
        reader, _ = await site.connect(POST % b"a" + b"a=1")
        await reader.readuntil(b"/a")
        assert len(site.server.heads) == 1
        (connection,) = site.server.connections
        for piece in pieces:
            connection.data_received(piece)
        for _ in bodies:
            await reader.readuntil(b"/a")
    assert [one.body for one in site.requests[1:]] == bodies


async def test_a_cached_head_gets_its_own_connections_address_and_waits_for_the_earlier_answer():
    async with served(request_s=3_600) as site:
        reader, _ = await site.connect(POST % b"a" + b"a=1")
        await reader.readuntil(b"/a")
        (first,) = site.server.connections
        reader, writer = await asyncio.open_connection("127.0.0.1", site.port, local_addr=("127.0.0.2", 0))
        site.writers.append(writer)
        writer.write(POST % b"a" + b"b=2")
        await reader.readuntil(b"/a")
        assert site.requests[1].headers is site.requests[0].headers  # so the parser did not run
        assert [one.address for one in site.requests] == ["127.0.0.1", "127.0.0.2"]
        (second,) = site.server.connections - {first}
        second.data_received(GET % b"slow")
        second.data_received(POST % b"a" + b"c=3")
        await site.until(lambda: len(site.requests) > 2)
        assert [one.path for one in site.requests[2:]] == ["/slow"]
        site.gate.set()
        assert b"/slow" in await reader.readuntil(b"/a")


@pytest.mark.parametrize(
    "sent",
    [
        POST % b"a?pin=2468" + b"a=1",
        b"POST /a HTTP/1.1\r\nConnection: close\r\nContent-Length: 3\r\n\r\na=1",
        b"POST /a HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: 3\r\n\r\na=1",
        b"POST /a HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n3\r\na=1\r\n0\r\n\r\n",
        b"POST /a HTTP/1.1\r\nX: %b\r\nContent-Length: 3\r\n\r\na=1" % (b"x" * 2_048),
        GET % b"a" + POST % b"a" + b"a=1",
    ],
    ids=["query", "close", "expect", "chunked", "long", "pipelined"],
)
async def test_an_unusual_head_is_not_cached(sent):
    async with served(request_s=3_600) as site:
        reader, _ = await site.connect(sent)
        await reader.readuntil(b"/a")
        assert not site.server.heads


async def test_few_heads_are_cached_and_only_briefly():
    async with served(request_s=3_600) as site:
        reader, writer = await site.connect()
        for number in range(CACHED_HEADS_MAX + 1):
            writer.write(POST % (b"%d." % number) + b"a=1")
            await reader.readuntil(b"/%d." % number)
        assert len(site.server.heads) == CACHED_HEADS_MAX
    async with served(request_s=1) as site:
        reader, _ = await site.connect(POST % b"a" + b"a=1")
        await reader.readuntil(b"/a")
        await site.until(lambda: not site.server.heads)


async def test_a_client_that_expects_100_continue_is_asked_for_its_body():
    async with served() as site:
        reader, writer = await site.connect(b"POST /a HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: 2\r\n\r\n")
        assert await reader.readuntil(b"\r\n\r\n") == b"HTTP/1.1 100 Continue\r\n\r\n"
        writer.write(b"ok")
        assert await reader.readline() == b"HTTP/1.1 200 OK\r\n"


@pytest.mark.parametrize(
    "sent",
    [
        b"\x16\x03\x01 no http",
        b"POST /a HTTP/1.1\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nab",
        b"POST /a HTTP/1.1\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
        b"GET /\xff HTTP/1.1\r\n\r\n",
    ],
)
async def test_a_malformed_request_is_refused_and_ends_the_connection(sent):
    async with served() as site:
        reader, _ = await site.connect(sent + GET % b"smuggled")
        assert (await rest(reader)).startswith(b"HTTP/1.1 400")
    assert site.requests == []


async def test_a_request_that_offers_an_upgrade_is_answered_in_http_1():
    async with served() as site:
        head = b"POST /a HTTP/1.1\r\nConnection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nContent-Length: 3\r\n\r\n"
        reader, writer = await site.connect(head + b"a=1")
        await reader.readuntil(b"/a")
        writer.write(GET % b"next")
        await reader.readuntil(b"/next")
    assert [one.body for one in site.requests] == [b"a=1", b""]


@pytest.mark.parametrize(("size", "status"), [(BODY_BYTES_MAX, b"200"), (BODY_BYTES_MAX + 1, b"413")])
async def test_a_body_has_a_limit(size, status):
    async with served() as site:
        reader, _ = await site.connect(b"POST /a HTTP/1.1\r\nContent-Length: %d\r\n\r\n%b" % (size, b"x" * size))
        assert (await reader.readline()).split()[1] == status


@pytest.mark.parametrize(
    "start", [b"GET /a HTTP/1.1\r\nX: ", b"POST /a HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n0\r\nX: "]
)
async def test_headers_or_trailers_without_end_are_not_kept(start):
    async with served(request_s=3_600) as site:
        reader, _ = await site.connect(start + b"x" * 16 * HEAD_BYTES_MAX)
        assert await rest(reader) == b""


@pytest.mark.parametrize("start", [b"", b"POST /a HTTP/1.1\r\nContent-Length: 60000\r\n\r\n", GET % b"a" + b"GET /"])
async def test_a_client_that_sends_byte_by_byte_is_disconnected(start):
    async with served(request_s=0.1, keep_alive_s=3_600) as site:
        reader, writer = await site.connect(start)
        ended = asyncio.ensure_future(rest(reader))
        while not ended.done():
            writer.write(b"x" if start else b"")
            await asyncio.wait([ended], timeout=0.02)
    assert len(site.requests) == start.count(b"GET /a")


async def test_a_slow_answer_is_not_cut_off_but_an_idle_connection_is():
    async with served(request_s=0.2, keep_alive_s=0.2) as site:
        reader, _ = await site.connect(GET % b"slow")
        silent, _ = await site.connect()
        assert await rest(silent) == b""  # so the deadlines have been checked meanwhile
        site.gate.set()
        assert (await rest(reader)).endswith(b"/slow")


async def test_a_client_that_reads_no_answers_gets_only_a_few_and_is_disconnected():
    async with served(request_s=0.2, keep_alive_s=0.2) as site:
        await site.connect(GET % b"large" * 200)
        await site.until(lambda: site.requests and not site.server.connections)
    assert len(site.requests) < 50


async def test_a_client_that_stops_sending_and_leaves_an_answer_unread_is_disconnected():
    async with served(request_s=0.2, keep_alive_s=0.2) as site:
        _, writer = await site.connect()
        await site.until(lambda: site.server.connections)
        (connection,) = site.server.connections
        transport = connection._transport
        transport.set_write_buffer_limits(1 << 30)
        transport.write(bytes(1 << 25))  # earlier answers, which the client has not read
        writer.write(GET % b"slow")
        writer.write_eof()
        await site.until(transport.is_closing)
        site.gate.set()
        await asyncio.wait_for(connection.finished, 30)
        assert not site.server.connections


async def test_the_longest_silent_connection_makes_way_but_not_one_that_is_being_answered():
    async with served(connections_max=3, request_s=3_600) as site:
        busy, _ = await site.connect(GET % b"slow")
        await site.until(lambda: site.requests)
        oldest, _ = await site.connect()
        await site.connect()
        newest, _ = await site.connect(GET % b"new")
        await newest.readuntil(b"/new")
        assert await rest(oldest) == b""
        site.gate.set()
        await busy.readuntil(b"/slow")


async def test_a_failing_handler_gives_500_and_logs_no_detail(caplog):
    async with served() as site:
        reader, _ = await site.connect(GET % b"broken")
        assert (await reader.readline()).startswith(b"HTTP/1.1 500")
    assert "ValueError" in caplog.text
    assert "2468" not in caplog.text


async def test_a_stop_lets_the_request_in_progress_finish():
    async with served() as site:
        reader, _ = await site.connect(GET % b"slow")
        await site.until(lambda: site.requests)
        stopping = asyncio.ensure_future(site.server.stop())
        await asyncio.sleep(0)
        site.gate.set()
        assert (await rest(reader)).endswith(b"connection: close\r\n\r\n/slow")
        await stopping


def test_a_client_that_stops_writing_gets_an_immediate_response():
    async def ask():
        async with served() as site:
            reader, writer = await site.connect()
            writer.write(GET % b"a")
            writer.write_eof()
            return await rest(reader)

    assert uvloop.run(ask()).endswith(b"/a")


async def test_a_response_that_cannot_be_sent_does_not_hold_back_the_others():
    async with served() as site:
        (first, _), (second, _) = [await site.connect(GET % path) for path in (b"slow?unsendable", b"slow")]
        await site.until(lambda: len(site.requests) == 2)
        site.gate.set()
        assert await rest(first) == b""
        assert await second.readline() == b"HTTP/1.1 200 OK\r\n"
