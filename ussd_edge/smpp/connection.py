"""This module implements one SMPP 3.4 session, from bind to unbind, and parses each deliver_sm (4.6.1).

The session reads continuously, so it answers the message centre even while idle.

smpplib packs the outgoing PDUs. Its own client is not used, because it blocks and can wait for only one response.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import struct
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from msgspec import Struct
from smpplib import consts, smpp

RECEIPTED_MESSAGE_ID, MESSAGE_PAYLOAD, MESSAGE_STATE, USSD_SERVICE_OP = 0x001E, 0x0424, 0x0427, 0x0501
_HAS_USER_DATA_HEADER = 0x40  # a bit of esm_class
_TAG_AND_LENGTH = struct.Struct(">HH")


ENQUIRE_S = 30.0
TIMEOUT_S = 10.0
ENQUIRIES_UNANSWERED_MAX = 2
PDU_BYTES_MAX = 1 << 17  # message_payload alone may have 64 KiB
UNSENT_BYTES_MAX = 1 << 20  # a larger backlog means that the centre has stopped reading
_SEQUENCE_MAX = 0x7FFF_FFFF
_HEADER = struct.Struct(">IIII")  # length, command, status, sequence
_GENERIC_NACK, _DELIVER_SM, _UNBIND, _ENQUIRE_LINK, _ALERT_NOTIFICATION = 0x00, 0x05, 0x06, 0x15, 0x102
_SUBMIT_SM, _RESPONSE = 0x04, 0x8000_0000
_log = logging.getLogger("kibubu.smpp")


@dataclass(frozen=True, slots=True)
class DeliverSm:
    service_type: str
    source: str
    destination: str
    esm_class: int
    data_coding: int
    message: bytes = field(repr=False)  # without a user data header; it may be a PIN
    optional: dict[int, bytes] = field(repr=False)  # by tag

    def number(self, tag: int) -> int | None:
        """Return the value of an optional parameter of one or two octets. An empty or longer one counts as absent."""
        value = self.optional.get(tag, b"")
        return int.from_bytes(value) if 1 <= len(value) <= 2 else None


class _Octets:
    def __init__(self, body: bytes) -> None:
        self._body, self._offset = body, 0

    def __bool__(self) -> bool:
        return self._offset < len(self._body)

    def take(self, count: int) -> bytes:
        start, self._offset = self._offset, self._offset + count
        if self._offset > len(self._body):
            raise ValueError("a field runs past the end of the PDU")
        return self._body[start : self._offset]

    def text(self) -> str:
        return self.take(self._body.index(0, self._offset) + 1 - self._offset)[:-1].decode("latin1")


def parse_deliver_sm(body: bytes) -> DeliverSm:
    """Return the fields of a deliver_sm (SMPP 3.4, 4.6.1). Raises ValueError if the body is truncated.

    A receiver must ignore optional parameters that it does not expect (3.3). smpplib's parser fails on standard
    parameters that its own table for deliver_sm lacks, so it is not used here.
    """
    octets = _Octets(body)
    service_type = octets.text()
    octets.take(2)  # TON and NPI
    source = octets.text()
    octets.take(2)
    destination = octets.text()
    esm_class, _protocol_id, _priority = octets.take(3)
    _schedule, _validity = octets.text(), octets.text()
    _registered_delivery, _replace_if_present, data_coding, _default_message_id, length = octets.take(5)
    message = octets.take(length)
    optional = {}
    while octets:
        tag, length = _TAG_AND_LENGTH.unpack(octets.take(_TAG_AND_LENGTH.size))
        optional[tag] = octets.take(length)
    message = message or optional.get(MESSAGE_PAYLOAD, b"")
    if message and esm_class & _HAS_USER_DATA_HEADER:
        message = message[1 + message[0] :]
    return DeliverSm(service_type, source, destination, esm_class, data_coding, message, optional)


class LinkError(Exception):
    """No response arrived, so it is unknown whether the centre accepted the request."""


class SmppResponse(Struct, frozen=True, gc=False):
    status: int
    message_id: str


class Connection:
    def __init__(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, take: Callable[[DeliverSm], None]
    ) -> None:
        """`take` is called with each deliver_sm."""
        self._reader, self._writer, self._take = reader, writer, take
        self._sequence = self._pdus_read = 0
        # Pending requests by sequence number, each with its deadline. A result of None means that the connection ended.
        self._awaited: dict[int, tuple[asyncio.Future[SmppResponse | None], float]] = {}
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._gathered: list[bytes] = []
        self.last_contact_s = 0.0  # Unix time
        self._reading = asyncio.create_task(self._read())

    @property
    def is_open(self) -> bool:
        return not self._writer.is_closing()

    def post(self, name: str, **fields: object) -> int:
        """Send a request without waiting for its response, and return its sequence number. Raises LinkError."""
        self._flush()
        pdu = smpp.make_pdu(name, need_sequence=False, **fields)
        pdu.sequence = self._next_sequence()
        self._write(pdu.generate())
        if not self.is_open:
            raise LinkError("the connection has ended")
        return self._sequence

    async def ask(self, name: str, **fields: object) -> SmppResponse:
        """Send a request, and return its response.

        Many may be pending, and be answered in any order. Raises LinkError.
        """
        return await self._answer(name, self.post(name, **fields))

    def submit(self, body: bytes) -> Awaitable[SmppResponse]:
        """Like `ask`, for a submit_sm that is already packed.

        All those of one event loop iteration are sent in one write.
        """
        if not self._gathered:
            self._loop.call_soon(self._flush)
        sequence = self._next_sequence()
        self._gathered.append(_HEADER.pack(_HEADER.size + len(body), _SUBMIT_SM, 0, sequence) + body)
        return self._answer("submit_sm", sequence)

    def _next_sequence(self) -> int:
        self._sequence = self._sequence % _SEQUENCE_MAX + 1
        return self._sequence

    def _flush(self) -> None:
        if self._gathered:
            self._write(b"".join(self._gathered))
            self._gathered.clear()

    async def _answer(self, name: str, sequence: int) -> SmppResponse:
        awaited: asyncio.Future[SmppResponse | None] = self._loop.create_future()
        self._awaited[sequence], pdus_read = (awaited, self._loop.time() + TIMEOUT_S), self._pdus_read
        if self._timer is None:
            self._timer = self._loop.call_later(TIMEOUT_S, self._time_out)
        try:
            response = await awaited
        except TimeoutError as error:
            if self._pdus_read == pdus_read:  # closing a live connection would lose the other requests' responses
                self._writer.transport.abort()
            raise LinkError(f"no answer to {name}") from error
        finally:
            del self._awaited[sequence]
        if response is None:
            raise LinkError("the connection has ended")
        return response

    def _time_out(self) -> None:
        """Fail the overdue requests.

        One timer is enough, because requests become due in the order in which they were made.
        """
        self._timer = None
        for awaited, due_s in self._awaited.values():
            if due_s > self._loop.time():
                self._timer = self._loop.call_at(due_s, self._time_out)
                return
            if not awaited.done():
                awaited.set_exception(TimeoutError())

    async def keep_alive(self) -> None:
        """Send enquire_link while idle, and return when the connection has ended or the centre has stopped
        responding.
        """
        unanswered = 0
        with contextlib.suppress(LinkError):
            while self.is_open and unanswered <= ENQUIRIES_UNANSWERED_MAX:
                if unanswered:
                    self.post("enquire_link")
                pdus_read = self._pdus_read
                await asyncio.wait([self._reading], timeout=ENQUIRE_S)
                unanswered = unanswered + 1 if self._pdus_read == pdus_read else 0

    async def close(self) -> None:
        self._writer.transport.abort()
        await asyncio.wait([self._reading])

    def _hang_up(self) -> None:
        if self.is_open:  # A TLS transport that was closed twice ignores `abort`.
            self._writer.close()

    def _write(self, octets: bytes) -> None:
        if self.is_open and self._writer.transport.get_write_buffer_size() + len(octets) > UNSENT_BYTES_MAX:
            self._writer.transport.abort()
        if self.is_open:
            self._writer.write(octets)

    async def _read(self) -> None:
        try:
            while self.is_open:
                header = await self._reader.readexactly(_HEADER.size)
                size, code, status, sequence = _HEADER.unpack(header)
                if not _HEADER.size <= size <= PDU_BYTES_MAX:
                    return  # the start of the next PDU cannot be found
                body = await self._reader.readexactly(size - _HEADER.size)
                self._pdus_read, self.last_contact_s = self._pdus_read + 1, time.time()
                if code & _RESPONSE:
                    self._on_response(code & ~_RESPONSE, status, sequence, body)
                else:
                    self._on_request(code, sequence, body)
        except asyncio.IncompleteReadError, OSError:
            pass  # the link binds again
        finally:
            self._hang_up()
            for awaited, _ in self._awaited.values():
                if not awaited.done():
                    awaited.set_result(None)

    def _on_response(self, code: int, status: int, sequence: int, body: bytes) -> None:
        if code == _GENERIC_NACK and status == consts.SMPP_ESME_ROK:
            status = consts.SMPP_ESME_RUNKNOWNERR  # a nack is a refusal even without a status
        awaited, _ = self._awaited.get(sequence, (None, 0))
        if awaited is not None and not awaited.done():
            awaited.set_result(SmppResponse(status, body.partition(b"\0")[0].decode("ascii", "replace")))
        if status == consts.SMPP_ESME_RINVBNDSTS:  # the centre no longer knows this bind
            self._hang_up()

    def _on_request(self, code: int, sequence: int, body: bytes) -> None:
        if code == _DELIVER_SM:
            self._respond(code, self._deliver(body), sequence, b"\0")
        elif code in (_ENQUIRE_LINK, _UNBIND):
            self._respond(code, consts.SMPP_ESME_ROK, sequence)
        elif code != _ALERT_NOTIFICATION:  # which has no response
            self._respond(_GENERIC_NACK, consts.SMPP_ESME_RINVCMDID, sequence)
        if code == _UNBIND:
            self._hang_up()

    def _deliver(self, body: bytes) -> int:
        """Handle a deliver_sm, and return the response's status.

        A malformed one is rejected permanently, or the centre would send it again after every bind.
        """
        try:
            pdu = parse_deliver_sm(body)
        except ValueError:
            _log.warning("a deliver_sm is truncated and was rejected")
            return int(consts.SMPP_ESME_RX_P_APPN)
        self._take(pdu)
        return int(consts.SMPP_ESME_ROK)

    def _respond(self, code: int, status: int, sequence: int, body: bytes = b"") -> None:
        self._write(_HEADER.pack(_HEADER.size + len(body), code | _RESPONSE, status, sequence) + body)
