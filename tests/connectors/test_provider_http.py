"""Calls to a provider, directly and through a proxy. A wrong "not sent" would refund a delivered payment."""

import asyncio
import re
from contextlib import suppress

import pytest
import uvloop
from yarl import URL

from connectors.provider_http import Answer, NoAnswerError, NoConnectionError, NotSentError, ProviderHttp, Request
from tests.connectors import certificates

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
CLOSE = b""


class Provider:
    """Gives each request the next answer. It closes the connection unless that answer is OK, and hangs for None."""

    def __init__(self):
        self.answers, self.requests, self.writers = [], [], []

    async def listen(self, tls=None):
        self.server = await asyncio.start_server(self._serve, "127.0.0.1", 0, ssl=tls)
        self.url = URL(f"{'https' if tls else 'http'}://127.0.0.1:{self.server.sockets[0].getsockname()[1]}")

    async def _serve(self, reader, writer):
        self.writers.append(writer)
        answer = OK
        with suppress(asyncio.IncompleteReadError, OSError):
            while answer in (OK, None):
                length = re.search(rb"Content-Length: (\d+)", head := await reader.readuntil(b"\r\n\r\n"))
                self.requests.append(head + await reader.readexactly(int(length[1]) if length else 0))
                writer.write((answer := self.answers.pop(0)) or b"")
        writer.close()

    async def call(self, method, *answers, **options):
        self.answers += answers
        return await self.http.call(Request(method, self.url, {}, **options))

    async def close(self):
        await self.http.close()
        self.server.close()
        for writer in self.writers:
            writer.transport.abort()


@pytest.fixture(params=["direct", "proxy"])
async def provider(request, monkeypatch):
    await (provider := Provider()).listen()
    monkeypatch.setenv("http_proxy", str(provider.url))
    monkeypatch.setenv("no_proxy", "other.invalid")
    if request.param == "proxy":
        provider.url = URL("http://provider.invalid")
    provider.http = ProviderHttp(provider.url, timeout_s=45)
    yield provider
    await provider.close()


async def test_a_request_has_only_the_expected_headers(provider):
    provider.answers = [OK, OK]
    url = (provider.url / "a b").with_query(id="x\r\ny")
    await provider.http.call(Request("POST", url, {"Content-Type": "text/plain"}, "é".encode()))
    await provider.http.call(Request("GET", url, {}))
    (first, *post), (_, *get) = (one.decode().split("\r\n") for one in provider.requests)
    assert first.replace(str(provider.url), "") == "POST /a%20b?id=x%0D%0Ay HTTP/1.1"
    assert set(get) == {f"Host: {url.raw_authority}", "User-Agent: kibubu-connector", "Accept-Encoding: identity", ""}
    assert set(post) == {*get, "Content-Type: text/plain", "Content-Length: 2", "é"}
    assert len(provider.writers) == 1


@pytest.mark.parametrize("value", ["a\r\nX: b", "a\0"])
async def test_a_malformed_header_is_not_sent(provider, value):
    with pytest.raises(NotSentError, match="header"):
        await provider.http.call(Request("POST", provider.url, {"Authorization": value}))
    assert not provider.requests


async def test_a_post_is_not_repeated_when_a_reused_connection_closes(provider):
    await provider.call("POST", OK)
    with pytest.raises(NoAnswerError):
        await provider.call("POST", CLOSE, OK)
    assert len(provider.requests) == 2


@pytest.mark.parametrize("method", ["GET", "PUT"])
async def test_an_idempotent_request_is_repeated_when_a_reused_connection_closes(provider, method):
    await provider.call(method, OK)
    assert await provider.call(method, CLOSE, OK) == Answer(200, b"ok")


async def test_a_repeat_without_a_connection_does_not_count_as_unsent(provider):
    await provider.call("PUT", OK)
    provider.server.close()
    with pytest.raises(NoAnswerError):
        await provider.call("PUT", CLOSE)


async def test_a_late_answer_does_not_count_as_unsent(provider):
    await provider.call("POST", OK)
    provider.http._timeout_s = 0.05  # The connection is open already, so only the answer can be late.
    with pytest.raises(NoAnswerError):
        await provider.call("POST", None)


async def test_a_refused_connection_counts_as_unsent(provider):
    provider.server.close()
    with pytest.raises(NoConnectionError):
        await provider.call("POST")


@pytest.mark.parametrize(
    "answer",
    [OK[:-1], OK.replace(b": 2", b" : 9"), CHUNKED + b"2\r\nok\r\n", b"HTTP/1.1 100 Continue\r\n\r\n", b"hello\n\n"],
)
async def test_an_incomplete_answer_is_no_answer(provider, answer):
    with pytest.raises(NoAnswerError):
        await provider.call("POST", answer)


@pytest.mark.parametrize("answer", [
    CHUNKED + b"2 \r\nok\r\n0\r\n\r\n", b"HTTP/1.0 200 OK\n\nok", b"HTTP/1.1 100 Continue\r\n\r\n" + OK,
    OK.replace(b"OK", b"OK\r\nSet-Cookie: a=\x01"), CHUNKED.replace(b"chunked", b"identity") + b"ok",
    b"HTTP/1.1 100 Continue\r\nContent-Length: 0\r\n\r\nHTTP/1.1 200 OK\r\n\r\nok",
])  # fmt: skip
async def test_unusual_answers_are_read(provider, answer):
    assert await provider.call("POST", answer) == Answer(200, b"ok")


async def test_an_answer_may_have_exactly_its_size_limit(provider):
    answer = CHUNKED + b"64\r\n%b\r\n" % bytes(100) * 20_000 + b"0\r\n\r\n"
    assert (await provider.call("GET", answer, answer_bytes_max=2_000_000)).body == bytes(2_000_000)
    with pytest.raises(NoAnswerError, match="longer than 1999999 bytes"):
        await provider.call("GET", answer, answer_bytes_max=1_999_999)


async def test_an_abandoned_call_does_not_leave_its_connection_to_the_next(provider):
    call = asyncio.create_task(provider.call("POST", None))
    while not provider.requests:
        await asyncio.sleep(0)
    call.cancel()
    await asyncio.wait([call])
    assert (await provider.call("POST", OK), len(provider.writers)) == (Answer(200, b"ok"), 2)


@pytest.mark.parametrize("provider", ["direct"], indirect=True)
async def test_a_handshake_that_hangs_counts_as_unsent(provider):
    http = ProviderHttp(url := provider.url.with_scheme("https"), timeout_s=0.2)
    with pytest.raises(NoConnectionError):
        await http.call(Request("POST", url, {}))
    await http.close()


def test_a_tls_connection_that_the_provider_has_closed_is_not_reused(tmp_path):
    async def run():
        await (provider := Provider()).listen(certificates.server(tmp_path).load("inbound", allows_plain=False).tls)
        provider.http = ProviderHttp(provider.url, timeout_s=45, tls=certificates.client(tmp_path).load("tls"))
        await provider.call("POST", OK)
        provider.writers[0].close()
        await provider.writers[0].wait_closed()
        assert await provider.call("POST", OK) == Answer(200, b"ok")
        await provider.close()

    uvloop.run(run())
