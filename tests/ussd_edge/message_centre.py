"""A message centre over TCP, written from SMPP 3.4's own tables and not from the library under test: binds, unbinds,
reads whole PDUs. What it does with a submit_sm, each test's own centre says."""

from __future__ import annotations

import asyncio
import struct
from abc import ABC, abstractmethod
from dataclasses import dataclass

HEADER = struct.Struct(">IIII")
BIND, SUBMIT, DELIVER, UNBIND, ENQUIRE, RESPONSE = 0x09, 0x04, 0x05, 0x06, 0x15, 0x80000000
OK, BAD_PASSWORD = 0x00, 0x0E
SILENT, HANGS_UP = -1, -2  # instead of a status
SERVICE_OP, MESSAGE_REFERENCE, SESSION_INFO = 0x0501, 0x0204, 0x1383


@dataclass(frozen=True, slots=True)
class Submitted:
    source: str
    destination: str
    esm_class: int
    data_coding: int
    message: bytes
    more: dict[int, bytes]  # optional parameters by tag
    registered_delivery: int = 0

    @property
    def op(self) -> int:
        return self.more[SERVICE_OP][0]


@dataclass(slots=True, kw_only=True)
class MessageCentre(ABC):
    password: str = "secret"
    binds: int = 0
    unbinds: int = 0
    port: int = 0

    async def start(self) -> asyncio.Server:
        server = await asyncio.start_server(self._serve, "127.0.0.1", self.port)
        self.port = server.sockets[0].getsockname()[1]
        return server

    @abstractmethod
    def submit(self, submitted: Submitted) -> tuple[int, bytes]:
        """Status and body of the answer."""

    def bound(self, writer: asyncio.StreamWriter) -> None:  # noqa: B027 - most have nothing to do
        """Somebody has bound with the right password."""

    def responded(self, command: int, sequence: int) -> None:  # noqa: B027 - nor here
        """An answer to what the centre has sent."""

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while True:
                size, command, _, sequence = HEADER.unpack(await reader.readexactly(16))
                body = await reader.readexactly(size - 16)
                if command & RESPONSE:
                    self.responded(command, sequence)
                    continue
                status, answer = self._answer(command, body)
                if status == HANGS_UP:
                    return
                if status == SILENT:
                    continue
                writer.write(HEADER.pack(16 + len(answer), command | RESPONSE, status, sequence) + answer)
                await writer.drain()
                if command == BIND and status == OK:
                    self.bound(writer)
                if command == UNBIND or (command == BIND and status):
                    return
        except asyncio.IncompleteReadError, ConnectionError:
            return
        finally:
            writer.close()

    def _answer(self, command: int, body: bytes) -> tuple[int, bytes]:
        if command == BIND:
            self.binds += 1
            _, rest = _string(body)
            password, _ = _string(rest)
            return (OK if password == self.password else BAD_PASSWORD), b"kibubu\0"
        self.unbinds += command == UNBIND
        return self.submit(_submitted(body)) if command == SUBMIT else (OK, b"")


def _string(body: bytes) -> tuple[str, bytes]:
    text, _, rest = body.partition(b"\0")
    return text.decode("ascii"), rest


def _submitted(body: bytes) -> Submitted:
    _, rest = _string(body)  # service type
    source, rest = _string(rest[2:])
    destination, rest = _string(rest[2:])
    esm_class, rest = rest[0], rest[3:]  # and protocol id, priority
    _, rest = _string(rest)  # schedule
    _, rest = _string(rest)  # validity
    registered_delivery, _, data_coding, _, size = rest[:5]  # between them: replace, default message
    message, rest = rest[5 : 5 + size], rest[5 + size :]
    more = {}
    while rest:
        tag, length = struct.unpack_from(">HH", rest)
        more[tag], rest = rest[4 : 4 + length], rest[4 + length :]
    return Submitted(source, destination, esm_class, data_coding, message, more, registered_delivery)
