"""Runs a mock gateway on loopback, in its own process: for SMS by SMPP or HTTP, or for VTpass's bill payments.

It answers each message after a delay and records the order of arrival. It parses as little as possible, because it
shares the cores with the system being measured.
"""

from __future__ import annotations

import asyncio
import itertools
import multiprocessing
import resource
import struct
import time
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from multiprocessing.connection import Connection
from typing import cast

import psutil
import uvloop

from kibubu_shared.admin.layout import LOOPBACK

SMPP, HTTP, BILLS = "smpp", "http", "bills"
ANSWER_S, SLOW_ANSWER_S, SLOW_ONE_IN = 0.2, 3.0, 100
_TICK_S = 0.005  # Answers due within one tick are sent together.
_BACKLOG = 4_096
_RECEIPT_LENGTH = 10
_HEADER = struct.Struct(">IIII")  # length, command, status, sequence
_SUBMIT_SM, _RESPONSE = 0x04, 0x8000_0000
_BEFORE_THE_MESSAGE = 10  # octets between the destination and the text, where no time is given
_IS_A_PART, _PART_HEADER_OCTETS = 0x40, 6  # a bit of esm_class; the header ends with the part's number
_TAKEN = b'{"SMSMessageData":{"Message":"Sent to 1/1","Recipients":[{"statusCode":101,"messageId":"ATPid_1"}]}}'
_CREATED = b"HTTP/1.1 201 Created\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n" % len(_TAKEN)
_PAID = b'{"code":"000","content":{"transactions":{"status":"delivered"}},"token":"11112222333344445555"}'
_OK = b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n" % len(_PAID)

Arrival = tuple[bytes, bytes, float]  # The phone, the receipt, and the monotonic arrival time.


class _Desk:
    def __init__(self, *, is_slow: bool) -> None:
        self.arrivals: list[Arrival] = []
        self.distinct: set[tuple[bytes, bytes]] = set()
        self._is_slow, self._answers = is_slow, itertools.count(1)
        self._usual: deque[tuple[float, asyncio.Transport, bytes]] = deque()
        self._slow: deque[tuple[float, asyncio.Transport, bytes]] = deque()

    def take(self, phone: bytes, text: bytes, transport: asyncio.Transport, answer: bytes) -> None:
        """Record a message and schedule its answer. `text` is empty for the later parts of a multipart SMS."""
        now_s, receipt = time.monotonic(), text[:_RECEIPT_LENGTH]
        if text:
            self.arrivals.append((phone, receipt, now_s))
            self.distinct.add((phone, receipt))
        if self._is_slow and next(self._answers) % SLOW_ONE_IN == 0:
            self._slow.append((now_s + SLOW_ANSWER_S, transport, answer))
        else:
            self._usual.append((now_s + ANSWER_S, transport, answer))

    def answer_what_is_due(self) -> None:
        now_s, answers = time.monotonic(), dict[asyncio.Transport, list[bytes]]()
        for line in (self._usual, self._slow):
            while line and line[0][0] <= now_s:
                _, transport, answer = line.popleft()
                answers.setdefault(transport, []).append(answer)
        for transport, own in answers.items():
            if not transport.is_closing():
                transport.write(b"".join(own))


class _Wire(asyncio.Protocol):
    def __init__(self, desk: _Desk) -> None:
        self._desk, self._unread = desk, b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)


class _Smpp(_Wire):
    def data_received(self, data: bytes) -> None:
        data, at = self._unread + data, 0
        while len(data) - at >= _HEADER.size:
            size, command, _, sequence = _HEADER.unpack_from(data, at)
            if len(data) - at < size:
                break
            answer = _HEADER.pack(_HEADER.size + 2, command | _RESPONSE, 0, sequence) + b"1\0"
            if command == _SUBMIT_SM:
                begin = data.index(0, at + _HEADER.size + 3) + 3  # Skip the service type, sender and numbering plan.
                end = data.index(0, begin)
                text = data[end + 1 + _BEFORE_THE_MESSAGE : at + size]
                if data[end + 1] & _IS_A_PART:
                    text = text[_PART_HEADER_OCTETS:] if text[_PART_HEADER_OCTETS - 1] == 1 else b""
                self._desk.take(data[begin:end], text, self._transport, answer)
            elif not command & _RESPONSE:
                self._transport.write(answer)
            at += size
        self._unread = data[at:]


class _Http(_Wire):
    """Serves one HTTP connection. It assumes that the client does not pipeline requests."""

    def data_received(self, data: bytes) -> None:
        self._unread += data
        head, is_whole, body = self._unread.partition(b"\r\n\r\n")
        if is_whole and len(body) >= int(head.lower().partition(b"content-length:")[2].partition(b"\r")[0]):
            self._unread = b""
            self._take(body)

    def _take(self, body: bytes) -> None:
        phone = body.partition(b"to=%2B")[2].partition(b"&")[0]
        self._desk.take(phone, body.partition(b"message=")[2], self._transport, _CREATED + _TAKEN)


class _Bills(_Http):
    def _take(self, body: bytes) -> None:
        """Record the whole purchase in place of a phone number, because its request ID makes it unique."""
        self._desk.take(body, b"bill", self._transport, _OK + _PAID)


async def _serve(kind: str, pipe: Connection, *, is_slow: bool) -> None:
    desk, wire = _Desk(is_slow=is_slow), {SMPP: _Smpp, HTTP: _Http, BILLS: _Bills}[kind]
    server = await asyncio.get_running_loop().create_server(lambda: wire(desk), LOOPBACK, 0, backlog=_BACKLOG)
    pipe.send(server.sockets[0].getsockname()[1])
    while True:
        await asyncio.sleep(_TICK_S)
        desk.answer_what_is_due()
        if pipe.poll():  # Also true if the parent has died; reading then raises and ends this process.
            pipe.send(desk.arrivals if pipe.recv() == "arrivals" else len(desk.distinct))


def _main(kind: str, pipe: Connection, is_slow: bool) -> None:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    uvloop.run(_serve(kind, pipe, is_slow=is_slow))


@dataclass(frozen=True, slots=True)
class Gateway:
    kind: str
    port: int
    process: psutil.Process
    pipe: Connection

    def distinct(self) -> int:
        """Return the number of distinct messages received."""
        self.pipe.send("distinct")
        return int(self.pipe.recv())

    def arrivals(self) -> list[Arrival]:
        self.pipe.send("arrivals")
        return list(self.pipe.recv())


@contextmanager
def mock_gateway(kind: str, *, is_slow: bool) -> Iterator[Gateway]:
    context = multiprocessing.get_context("spawn")
    ours, theirs = context.Pipe()
    process = context.Process(target=_main, args=(kind, theirs, is_slow), daemon=True)
    process.start()
    theirs.close()
    try:
        yield Gateway(kind, ours.recv(), psutil.Process(process.pid), ours)
    finally:
        process.kill()
        process.join()
        ours.close()
