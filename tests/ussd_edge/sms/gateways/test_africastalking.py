"""SMS by Africa's Talking, against an HTTP server on a socket."""

from __future__ import annotations

import asyncio
import json
from collections import deque
from collections.abc import AsyncIterator
from dataclasses import replace
from urllib.parse import parse_qs

import pytest

from tests.ussd_edge.sms.gateways.sample import SMS, TEXT
from ussd_edge.sms.gateways.africastalking import AfricasTalkingSms
from ussd_edge.sms.interface import SmsFailedError, SmsOutageError, SmsRefusedError, SmsTooFastError
from ussd_edge.sms.limits import REFUSED_IN_A_ROW_MAX


class Provider:
    """Answers each request with the next of `answers`: (HTTP status, body)."""

    def __init__(self) -> None:
        self.answers: deque[tuple[int, bytes]] = deque()
        self.requests: list[tuple[str, dict[str, list[str]]]] = []
        self.headers = b""
        self.port = 0

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        head = (await reader.readuntil(b"\r\n\r\n")).decode()
        size = next(int(line.split(":")[1]) for line in head.splitlines() if line.lower().startswith("content-length"))
        self.requests.append((head, parse_qs((await reader.readexactly(size)).decode())))
        status, body = self.answers.popleft()
        if status:
            writer.write(b"HTTP/1.1 %d X\r\nConnection: close\r\nContent-Length: %d\r\n" % (status, len(body)))
            writer.write(self.headers + b"\r\n" + body)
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
        (taken(405), SmsOutageError),  # an empty account is filled again
        *((taken(code), SmsRefusedError) for code in (401, 500, 501, 502)),
        (taken(402), SmsFailedError),
        ((429, b""), SmsTooFastError),
        ((501, b""), SmsFailedError),
        ((502, taken(502)[1]), SmsOutageError),
        ((500, b"oops"), SmsFailedError),
        ((401, b"The supplied authentication is invalid"), SmsOutageError),
        ((201, b'{"SMSMessageData": {"Message": "InvalidSenderId", "Recipients": []}}'), SmsFailedError),
        ((201, b'{"SMSMessageData": {"Message": "Sent to 0/1", "Recipients": []}}'), SmsFailedError),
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
    assert caught.type is error
    assert "JOHN" not in str(caught.value)


async def test_a_sender_that_one_network_refuses_holds_up_no_other_text(
    provider: Provider, http: AfricasTalkingSms
) -> None:
    provider.answers.append(taken(402))  # After a restart, such messages are the oldest, and go first.
    with pytest.raises(SmsFailedError) as caught:
        await http.send(SMS)
    assert caught.type is SmsFailedError


@pytest.mark.parametrize("is_wanted", [False, True])
async def test_message_id_is_logged_on_request(
    provider: Provider, caplog: pytest.LogCaptureFixture, is_wanted: bool
) -> None:
    caplog.set_level("INFO", "kibubu.sms")
    provider.answers.append(taken())
    gateway = AfricasTalkingSms(f"http://127.0.0.1:{provider.port}/", "kibubu", "k3y", logs_message_ids=is_wanted)
    await gateway.send(SMS)
    await gateway.close()
    assert caplog.messages == [f"SMS {SMS.id} has the provider's message ID ATPid_1"] * is_wanted


async def test_nobody_there(deaf_port: int) -> None:
    gateway = AfricasTalkingSms(f"http://127.0.0.1:{deaf_port}/", "kibubu", "k3y")
    with pytest.raises(SmsOutageError):
        await gateway.send(SMS)
    await gateway.close()


async def test_a_provider_that_gives_up_on_everybody_ends_only_the_first_few_texts(
    provider: Provider, http: AfricasTalkingSms
) -> None:
    async def given_up(phone: int, error: type[Exception]) -> None:
        provider.answers.append(taken(501))
        with pytest.raises(error):
            await http.send(replace(SMS, msisdn=f"2547120000{phone:02}"))

    for phone in (0, 0, *range(REFUSED_IN_A_ROW_MAX)):  # one phone's many texts are no outage
        await given_up(phone, SmsRefusedError)
    await given_up(99, SmsFailedError)
    provider.answers.append(taken())
    await http.send(SMS)
    await given_up(99, SmsRefusedError)


@pytest.mark.parametrize(("value", "seconds"), [(b"7", 7), (b"-1", 0), (b"Fri, 25 Dec 2026 03:00:00 GMT", 0)])
async def test_how_long_the_provider_wants_to_be_left_alone(
    provider: Provider, http: AfricasTalkingSms, value: bytes, seconds: int
) -> None:
    provider.headers = b"Retry-After: %b\r\n" % value
    provider.answers.append((429, b""))
    with pytest.raises(SmsTooFastError) as caught:
        await http.send(SMS)
    assert caught.value.retry_after_s == seconds


@pytest.mark.parametrize("is_excepted", [False, True])
async def test_the_environment_s_proxy(
    provider: Provider, deaf_port: int, monkeypatch: pytest.MonkeyPatch, is_excepted: bool
) -> None:
    proxy, target = (deaf_port, provider.port) if is_excepted else (provider.port, deaf_port)
    monkeypatch.setenv("http_proxy", f"127.0.0.1:{proxy}")
    monkeypatch.setenv("no_proxy", "127.0.0.1" if is_excepted else "")
    gateway = AfricasTalkingSms(f"http://127.0.0.1:{target}/", "kibubu", "k3y")
    provider.answers.append(taken())
    await gateway.send(SMS)
    await gateway.close()
    assert provider.requests[0][0].startswith("POST / " if is_excepted else f"POST http://127.0.0.1:{target}/ ")
