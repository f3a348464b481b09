"""A message centre with USSD: it sends deliver_sm, and keeps what comes back."""

from __future__ import annotations

import asyncio
import struct
from dataclasses import dataclass, field

from tests.ussd_edge.message_centre import DELIVER, HEADER, OK, RESPONSE, SERVICE_OP, MessageCentre, Submitted


@dataclass(slots=True, kw_only=True)
class Centre(MessageCentre):
    submitted: asyncio.Queue[Submitted] = field(default_factory=asyncio.Queue)
    acknowledged: asyncio.Queue[int] = field(default_factory=asyncio.Queue)  # sequence numbers of deliver_sm
    is_bound: asyncio.Event = field(default_factory=asyncio.Event)
    statuses: list[int] = field(default_factory=list)  # for the next submit_sm, instead of taking them
    _writer: asyncio.StreamWriter | None = None
    _sequence: int = 0

    def hang_up(self) -> None:
        assert self._writer is not None
        self.is_bound.clear()
        self._writer.close()

    async def deliver(
        self, op: int, text: str, *, source: str = "254712000001", code: str = "384", more: dict[int, bytes]
    ) -> int:
        assert self._writer is not None
        self._sequence += 1
        message = text.encode("ascii")
        body = b"\0\x01\x01" + source.encode() + b"\0\x01\x01" + code.encode() + b"\0\0\0\0\0\0\0\0\0\0"
        body += bytes([len(message)]) + message
        for tag, value in ({SERVICE_OP: bytes([op])} | more).items() if op else more.items():
            body += struct.pack(">HH", tag, len(value)) + value
        self._writer.write(HEADER.pack(16 + len(body), DELIVER, 0, self._sequence) + body)
        await self._writer.drain()
        return self._sequence

    def bound(self, writer: asyncio.StreamWriter) -> None:
        self._writer = writer
        self.is_bound.set()

    def responded(self, command: int, sequence: int) -> None:
        if command == DELIVER | RESPONSE:
            self.acknowledged.put_nowait(sequence)

    def submit(self, submitted: Submitted) -> tuple[int, bytes]:
        if self.statuses:
            return self.statuses.pop(0), b""
        self.submitted.put_nowait(submitted)
        return OK, b"id\0"
