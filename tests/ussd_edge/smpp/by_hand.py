"""A message centre whose every PDU the test writes and reads itself, in the order that it wants."""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from collections.abc import AsyncIterator

from tests.ussd_edge.message_centre import BIND, ENQUIRE, HEADER, OK, RESPONSE
from ussd_edge.smpp.link import Login


class Line:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer

    def write(self, command: int, sequence: int, body: bytes = b"", status: int = OK) -> None:
        self.writer.write(HEADER.pack(HEADER.size + len(body), command, status, sequence) + body)

    async def read(self, command: int, status: int = OK) -> int:
        """The sequence number of the next PDU, which must be such a one."""
        size, *found, sequence = HEADER.unpack(await self.reader.readexactly(HEADER.size))
        await self.reader.readexactly(size - HEADER.size)
        assert found == [command, status]
        return int(sequence)

    async def is_idle(self) -> bool:
        """The other side lives, and has sent nothing that was not read."""
        self.write(ENQUIRE, 777)
        return await self.read(ENQUIRE | RESPONSE) == 777


class ByHand:
    def __init__(self) -> None:
        self.port = 0
        self.lines: list[Line] = []
        self._new: asyncio.Queue[Line] = asyncio.Queue()

    @property
    def login(self) -> Login:
        return Login("127.0.0.1", self.port, "kibubu", "secret")

    def connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.lines.append(Line(reader, writer))
        self._new.put_nowait(self.lines[-1])

    async def bound(self, bind: int = BIND, status: int = OK) -> Line:
        line = await self._new.get()
        line.write(bind | RESPONSE, await line.read(bind), b"centre\0", status)
        return line


@contextlib.asynccontextmanager
async def by_hand(tls: ssl.SSLContext | None = None) -> AsyncIterator[ByHand]:
    centre = ByHand()
    async with await asyncio.start_server(centre.connected, "127.0.0.1", 0, ssl=tls) as server:
        centre.port = server.sockets[0].getsockname()[1]
        try:
            yield centre
        finally:
            for line in centre.lines:
                line.writer.close()


def deliver_sm(text: bytes, esm_class: int = 0, optional: bytes = b"") -> bytes:
    addresses = b"\0\1\1" + b"254712000001\0" + b"\5\0KIBUBU\0"
    return addresses + bytes([esm_class]) + bytes(8) + bytes([len(text)]) + text + optional
