"""SMS by Africa's Talking, against an HTTP server on a socket."""

from __future__ import annotations

import asyncio
import json
from collections import deque
from collections.abc import AsyncIterator
from urllib.parse import parse_qs

import pytest

from tests.ussd_edge.sms.gateways.sample import SMS, TEXT
from ussd_edge.sms.gateways.africastalking import AfricasTalkingSms
from ussd_edge.sms.seam import SmsFailedError, SmsRefusedError


class Provider:
    """Answers each request with the next of `answers`: (HTTP status, body)."""

    def __init__(self) -> None:
        self.answers: deque[tuple[int, bytes]] = deque()
        self.requests: list[tuple[str, dict[str, list[str]]]] = []
        self.port = 0

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        head = (await reader.readuntil(b"\r\n\r\n")).decode()
        size = next(int(line.split(":")[1]) for line in head.splitlines() if line.lower().startswith("content-length"))
        self.requests.append((head, parse_qs((await reader.readexactly(size)).decode())))
        status, body = self.answers.popleft()
        if status:
            writer.write(b"HTTP/1.1 %d X\r\nConnection: close\r\nContent-Length: %d\r\n\r\n" % (status, len(body)))
            writer.write(body)
            await writer.drain()
        writer.close()


def taken(code: int = 101) -> tuple[int, bytes]:
    recipient = {
        "statusCode": code,
        "number": "+254712000001",
        "cost": "KES 0.8000",
        "messageId": "ATPid_1",
    }
    return 201, json.dumps({"SMSMessageData": {"Message": "Sent to 1/1", "Recipients": [recipient]}}).encode()


@pytest.fixture
async def provider() -> AsyncIterator[Provider]:
    made = Provider()
    async with await asyncio.start_server(made.serve, "127.0.0.1", 0) as server:
        made.port = server.sockets[0].getsockname()[1]
        yield made


@pytest.fixture
async def http(provider: Provider) -> AsyncIterator[AfricasTalkingSms]:
    gateway = AfricasTalkingSms(f"http://127.0.0.1:{provider.port}/version1/messaging", "kibubu", "k3y", "KIBUBU")
    yield gateway
    await gateway.close()


async def test_a_text_in_the_provider_s_form(provider: Provider, http: AfricasTalkingSms) -> None:
    provider.answers.append(taken())
    await http.send(SMS)
    head, form = provider.requests[0]
    assert head.startswith("POST /version1/messaging HTTP/1.1")
    assert "apikey: k3y" in head.lower()
    assert "accept: application/json" in head.lower()
    assert form == {
        "username": ["kibubu"], "bulkSMSMode": ["1"], "from": ["KIBUBU"], "to": ["+254712000001"], "message": [TEXT],
    }  # fmt: skip


@pytest.mark.parametrize(
    ("answer", "error"),
    [
        (taken(100), None),
        (taken(102), None),
        (taken(403), SmsRefusedError),
        (taken(406), SmsRefusedError),
        (taken(405), SmsFailedError),  # an empty account is filled again
        (taken(500), SmsFailedError),
        ((500, b"oops"), SmsFailedError),
        ((401, b"The supplied authentication is invalid"), SmsFailedError),
        ((201, b'{"SMSMessageData": {"Message": "InvalidSenderId", "Recipients": []}}'), SmsFailedError),
        ((201, b"<html>"), SmsFailedError),
        ((201, b"[1]"), SmsFailedError),
        ((0, b""), SmsFailedError),  # hangs up
    ],
)
async def test_what_the_provider_may_say(
    provider: Provider, http: AfricasTalkingSms, answer: tuple[int, bytes], error: type[Exception] | None
) -> None:
    provider.answers.append(answer)
    if error is None:
        await http.send(SMS)
        return
    with pytest.raises(error) as caught:
        await http.send(SMS)
    assert "JOHN" not in str(caught.value)


async def test_nobody_there(unused_tcp_port: int) -> None:
    gateway = AfricasTalkingSms(f"http://127.0.0.1:{unused_tcp_port}/", "kibubu", "k3y")
    with pytest.raises(SmsFailedError):
        await gateway.send(SMS)
    await gateway.close()
