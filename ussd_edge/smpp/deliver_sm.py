"""This module parses the body of a deliver_sm (SMPP 3.4, 4.6.1).

A receiver must ignore optional parameters that it does not expect (3.3). smpplib's parser fails on standard parameters
that its own table for deliver_sm lacks, so it is not used here.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass, field

RECEIPTED_MESSAGE_ID, MESSAGE_PAYLOAD, MESSAGE_STATE, USSD_SERVICE_OP = 0x001E, 0x0424, 0x0427, 0x0501
_HAS_USER_DATA_HEADER = 0x40  # a bit of esm_class
_TAG_AND_LENGTH = struct.Struct(">HH")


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
    """Return the fields of a deliver_sm. Raises ValueError if the body is truncated."""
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
