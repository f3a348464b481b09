"""The fast path for callbacks gives the same responses as aiohttp, and leaves everything doubtful to it."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from unittest.mock import Mock, patch

import pytest
from kibubu.rails.v1 import rails_pb2 as pb
from prometheus_client import CollectorRegistry

from connectors import callbacks
from connectors.callbacks import CALLBACK_BYTES_MAX, FAST_HEAD_BYTES_MAX, FAST_HEADERS_MAX, serving_callbacks
from connectors.metrics import Metrics


def post(body: bytes = b"one", *headers: bytes, start: bytes = b"POST /callbacks/alpha HTTP/1.1\r\nHost: a") -> bytes:
    return b"\r\n".join([start, b"Content-Length: %d" % len(body), *headers, b"", body])


def read_callback(body: bytes) -> pb.QueryRequest | None:
    return pb.QueryRequest(provider_reference=body.decode().strip()) if body.strip() else None


@dataclass
class Client:
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    connector: Mock
    registry: CollectorRegistry
    routed: Mock  # called when aiohttp routes a request

    async def response(self) -> bytes:
        head = await self.reader.readuntil(b"\r\n\r\n")
        length = re.search(rb"Content-Length: (\d+)", head)
        return re.sub(rb"Date: [^\r]+", b"Date:", head) + await self.reader.readexactly(int(length[1]) if length else 0)

    @property
    def references(self) -> list[str]:
        queries = [call.args[0] for call in self.connector.note_callback.call_args_list]
        return [one.provider_reference for one in queries if one.provider_reference != "excess"]


@asynccontextmanager
async def connected() -> AsyncIterator[Client]:
    partner = Mock(adapter=Mock(read_callback=read_callback, callback_reply=b'{"response":"success"}'))
    partner.name, registry = "alpha", CollectorRegistry()
    connector = Mock(partners={"alpha": partner})
    connector.note_callback.side_effect = lambda query: query.provider_reference != "excess"
    dispatcher = callbacks.web.UrlDispatcher
    with patch.object(dispatcher, "resolve", autospec=True, side_effect=dispatcher.resolve) as routed:
        async with serving_callbacks(connector, Metrics(registry), ("127.0.0.1", 0)) as port:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            yield Client(reader, writer, connector, registry, routed)
        await reader.read()  # Stopping closes the connection.
        writer.close()


def padding(more: int) -> bytes:
    return b"X: " + b"x" * (FAST_HEAD_BYTES_MAX - len(post(b"one", b"X: ").partition(b"\r\n\r\n")[0]) + more)


FAST = {
    "ordinary": post(),
    "keep-alive": post(b"one", b"Connection: Keep-Alive", b"X-Forwarded-For: 192.0.2.1"),
    "longest head": post(b"one", padding(0)),
    "most headers": post(b"one", *(b"X-%d: x" % one for one in range(FAST_HEADERS_MAX - 2))),
    "longest body": post(b"one".ljust(CALLBACK_BYTES_MAX - 1)),
}
DOUBTFUL = {
    "long head": post(b"one", padding(1)),
    "many headers": post(b"one", *(b"X-%d: x" % one for one in range(FAST_HEADERS_MAX - 1))),
    "long body": post(b"one".ljust(CALLBACK_BYTES_MAX + 1)),
    "empty body": post(b""),
    "unreadable": post(b" "),
    "long reference": post(b"x" * 201),
    "failing adapter": post(b"\xff"),
    "overloaded": post(b"excess"),
    "unknown partner": post(start=b"POST /callbacks/gamma HTTP/1.1\r\nHost: a"),
    "query": post(start=b"POST /callbacks/alpha?a=b HTTP/1.1\r\nHost: a"),
    "other method": post(start=b"PUT /callbacks/alpha HTTP/1.1\r\nHost: a"),
    "HTTP/1.0": post(start=b"POST /callbacks/alpha HTTP/1.0\r\nHost: a"),
    "no host": post(start=b"POST /callbacks/alpha HTTP/1.1"),
    "closing": post(b"one", b"Connection: close"),
    "closing by proxy": post(b"one", b"Proxy-Connection: close"),
    "two lengths": post(b"one", b"content-length: 3"),
    "length and chunks": post(b"one", b"Transfer-Encoding: chunked"),
    "bare line feed": post(b"one", b"X: a\nY: b"),
    "unknown expectation": post(b"one", b"Expect: more"),
}


@pytest.mark.parametrize("name", [*FAST, *DOUBTFUL])
async def test_response_and_effects_are_those_of_aiohttp(name: str) -> None:
    async def result() -> tuple[object, bool]:
        async with connected() as client:
            client.writer.write((FAST | DOUBTFUL)[name])
            response = await client.response()
        samples = [one for metric in client.registry.collect() for one in metric.samples if "_total" in one.name]
        return (response, client.references, samples), b" 200 " in response and not client.routed.called

    with patch.object(callbacks._Receiver, "answer_at_once", return_value=None):
        expected, _ = await result()
    assert await result() == (expected, name in FAST)


async def test_requests_that_arrive_together_are_all_answered_in_order() -> None:
    async with connected() as client:
        client.writer.write(post(b"one") + post(b" ") + post(b"two"))
        assert [(await client.response())[9:12] for _ in range(3)] == [b"200", b"400", b"200"]
    assert client.references == ["one", "two"]


async def test_a_late_body_that_looks_like_a_request_is_still_a_body() -> None:
    async with connected() as client:
        client.writer.write(post(b"one"))
        await client.response()
        client.writer.write(post(post(b"two"), b"Expect: 100-continue").removesuffix(post(b"two")))
        assert b"100 Continue" in await client.response()
        client.writer.write(post(b"two"))
        await client.response()
    assert client.references == ["one", post(b"two").decode()]


async def test_a_callback_postpones_the_closing_of_an_idle_connection() -> None:
    made = callbacks._Connection.connection_made
    with patch.object(callbacks._Connection, "connection_made", autospec=True, side_effect=made) as connection_made:
        async with connected() as client:
            for _ in range(2):
                client.writer.write(post())
                assert b" 200 " in await client.response()
                connection = connection_made.call_args.args[0]
                connection._process_keepalive()  # what aiohttp's timer calls
                connection._next_keepalive_close_time = 0
            connection._process_keepalive()
            assert await client.reader.read() == b""
