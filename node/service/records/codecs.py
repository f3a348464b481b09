"""How the keys and bodies of records are encoded.

Stored bytes are permanent: a record type never changes its key or its codec. Three codecs mark the body with a format
version and refuse a body that a newer release wrote. Use `versioned_json` or `versioned_proto` for a new record type.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import msgspec
from google.protobuf.message import Message

TEXT_KEY: Callable[[str], str] = str
NUMBER_KEY: Callable[[int], str] = str  # an account number, for example
ID_KEY: Callable[[int], str] = "{:032x}".format  # a 128-bit ID
BYTES_KEY: Callable[[bytes], str] = bytes.hex


@dataclass(frozen=True, slots=True)
class Codec[V]:
    """The functions that encode and decode a record's body."""

    encode: Callable[[V], bytes]
    decode: Callable[[bytes], V]
    empty: Callable[[], V]  # makes the value that stands for a missing record
    format_version: int = 0  # 0 if the body carries none


class JsonRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The base of a versioned JSON record. Within one format, fields may only be added, each with a default."""

    format: int = 1


BYTES: Codec[bytes] = Codec(bytes, bytes, bytes)
TEXT: Codec[str] = Codec(str.encode, bytes.decode, str)
DECIMAL: Codec[int] = Codec(b"%d".__mod__, int, int)


def plain_json[V](value_type: type[V]) -> Codec[V]:
    """Return a codec for compact JSON without a format version."""
    return Codec(msgspec.json.encode, msgspec.json.Decoder(value_type).decode, value_type)


def plain_proto[M: Message](message_type: type[M]) -> Codec[M]:
    """Return a codec for a protobuf message without a format version."""
    return Codec(message_type.SerializeToString, message_type.FromString, message_type)


def versioned_json[J: JsonRecord](
    record_type: type[J], format_version: int = 1, *, indented: bool = False, sorts_maps: bool = False
) -> Codec[J]:
    """Return a codec for JSON with a `format` field. Indent records that an approver compares line by line."""
    compact = msgspec.json.Encoder(order="deterministic" if sorts_maps else None).encode
    parse = msgspec.json.Decoder(record_type).decode

    def encode(record: J) -> bytes:
        return msgspec.json.format(compact(record), indent=1) + b"\n"

    def decode(body: bytes) -> J:
        record = parse(body)
        if record.format != format_version:
            raise _newer_format(record_type, record.format)
        return record

    return Codec(encode if indented else compact, decode, record_type, format_version)


def versioned_proto[M: Message](message_type: type[M], format_version: int = 1) -> Codec[M]:
    """Return a codec for a protobuf message with a `format` field, which encoding sets."""

    def encode(message: Any) -> bytes:
        message.format = format_version
        body: bytes = message.SerializeToString()
        return body

    def decode(body: bytes) -> Any:
        message: Any = message_type.FromString(body)
        if message.format > format_version:
            raise _newer_format(message_type, message.format)
        return message

    return Codec(encode, decode, message_type, format_version)


def prefixed_proto[M: Message](message_type: type[M], format_version: int = 1) -> Codec[M]:
    """Return a codec that writes one byte for the format version, followed by a protobuf message."""
    prefix = bytes([format_version])

    def decode(body: bytes) -> M:
        if body[:1] != prefix:
            raise _newer_format(message_type, body[0])
        return message_type.FromString(body[1:])

    return Codec(lambda message: prefix + message.SerializeToString(), decode, message_type, format_version)


def _newer_format(value_type: type, found: int) -> ValueError:
    return ValueError(f"{value_type.__name__}: format {found} is that of a newer release")
