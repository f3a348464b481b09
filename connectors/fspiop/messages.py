"""Defines the FSPIOP messages with their amounts, times, error codes and ILP version 1 packets.

Fields that Kibubu does not use are skipped. A fulfilment and its condition are derived from the packet.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import re
from datetime import UTC, datetime, timedelta
from enum import StrEnum
from typing import Annotated, Literal

import msgspec
from msgspec import Meta, Struct

from connectors.provider_http import read_json
from kibubu_client.currencies import CURRENCIES

_UUID, _ULID = "[0-9a-f]{8}-[0-9a-f]{4}-[1-7][0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}", "[0-9A-HJKMNP-TV-Z]{26}"
ID_PATTERN = f"(?:{_UUID}|{_ULID})"
FSP_ID_PATTERN = "[A-Za-z0-9][A-Za-z0-9._-]{0,31}"
TEXT_LENGTH_MAX = 128  # of a name, a note or an error's description
AMOUNT_MINOR_MAX = 10**15
_AMOUNT = re.compile(r"(0|[1-9][0-9]{0,17})(?:\.([0-9]{0,3}[1-9]))?")
_TIME = re.compile(r"[1-9]\d{3}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}(Z|[+-][01]\d:[0-5]\d)", re.ASCII)
_BASE64URL = re.compile(r"[A-Za-z0-9_-]*={0,2}")
_EPOCH, _MILLISECOND = datetime(1970, 1, 1, tzinfo=UTC), timedelta(milliseconds=1)

CorrelationId = Annotated[str, Meta(pattern=rf"\A{ID_PATTERN}\Z")]
FspId = Annotated[str, Meta(min_length=1, max_length=32)]
Text = Annotated[str, Meta(max_length=TEXT_LENGTH_MAX)]
Hash = Annotated[str, Meta(pattern=r"\A[A-Za-z0-9_-]{43}\Z")]  # a condition or a fulfilment
Packet = Annotated[str, Meta(min_length=1, max_length=32_768)]

# Mojaloop's programs check a signature after serialising the body again, so it must be compact and have sorted keys.
encode = msgspec.json.Encoder(order="sorted").encode

SEAL_BYTES = 20  # leaves 12 of the 32 bytes that the ledger stores with a credit for a hash of the request
_PAYMENT, _AMOUNT_BYTES, _LONG_FORM = b"\x01", 8, 0x80


class Code(StrEnum):
    UNAVAILABLE = "2003"
    UNACCEPTABLE_VERSION = "3001"
    INVALID = "3100"
    MALFORMED = "3101"
    MISSING_ELEMENT = "3102"
    INVALID_SIGNATURE = "3105"
    MODIFIED_REQUEST = "3106"
    ID_NOT_FOUND = "3200"
    PARTY_NOT_FOUND = "3204"
    QUOTE_NOT_FOUND = "3205"
    TRANSFER_NOT_FOUND = "3208"
    QUOTE_EXPIRED = "3302"
    TRANSFER_EXPIRED = "3303"
    PAYER_FSP_LACKS_LIQUIDITY = "4001"
    UNSUPPORTED_TYPE = "5102"
    REJECTED = "5105"
    UNSUPPORTED_CURRENCY = "5106"
    PAYEE_LIMIT = "5200"
    PAYEE_BLOCKED = "5400"


class Message(Struct, frozen=True, rename="camel", omit_defaults=True):
    pass


class Money(Message, frozen=True):
    amount: Text
    currency: Text

    @classmethod
    def of(cls, amount_minor: int, currency: str) -> Money:
        """Return the amount as FSPIOP writes it, which is without trailing zeros."""
        text = CURRENCIES[currency].decimal(amount_minor)
        return cls(text.rstrip("0").rstrip(".") if "." in text else text, currency)

    def minor_in(self, currency: str) -> int | None:
        """Return the minor units, or None if the amount is malformed, too precise, too large or in another currency."""
        found = _AMOUNT.fullmatch(self.amount)
        if found is None or currency != self.currency or currency not in CURRENCIES:
            return None
        decimals, exponent = found[2] or "", CURRENCIES[currency].exponent
        amount_minor = int(found[1] + decimals.ljust(exponent, "0"))
        return amount_minor if len(decimals) <= exponent and amount_minor <= AMOUNT_MINOR_MAX else None


class PartyId(Message, frozen=True):
    party_id_type: Text
    party_identifier: Text
    party_sub_id_or_type: Text | None = None
    fsp_id: FspId | None = None


class ComplexName(Message, frozen=True):
    first_name: Text | None = None
    middle_name: Text | None = None
    last_name: Text | None = None


class PersonalInfo(Message, frozen=True):
    complex_name: ComplexName | None = None


class Party(Message, frozen=True):
    party_id_info: PartyId
    name: Text | None = None
    personal_info: PersonalInfo | None = None

    @property
    def full_name(self) -> str:
        parts = (self.personal_info and self.personal_info.complex_name) or ComplexName()
        return " ".join(filter(None, (parts.first_name, parts.middle_name, parts.last_name))) or self.name or ""


class PartyResult(Message, frozen=True):
    party: Party


class TransactionType(Message, frozen=True):
    scenario: Text
    initiator: Text
    initiator_type: Text


class QuoteRequest(Message, frozen=True):
    quote_id: CorrelationId
    transaction_id: CorrelationId
    payee: Party
    payer: Party
    amount_type: Literal["SEND", "RECEIVE"]
    amount: Money
    transaction_type: TransactionType
    fees: Money | None = None
    note: Text | None = None
    expiration: Text | None = None


class Quote(Message, frozen=True):
    transfer_amount: Money
    expiration: Text
    ilp_packet: Packet
    condition: Hash
    payee_receive_amount: Money | None = None
    payee_fsp_fee: Money | None = None
    payee_fsp_commission: Money | None = None


class Transaction(Message, frozen=True):
    """The terms of a quote, as the payee's provider writes them into the ILP packet."""

    transaction_id: CorrelationId
    quote_id: CorrelationId
    payee: Party
    payer: Party
    amount: Money
    transaction_type: TransactionType
    expiration: Text
    note: Text | None = None


class Transfer(Message, frozen=True):
    transfer_id: CorrelationId
    payee_fsp: FspId
    payer_fsp: FspId
    amount: Money
    ilp_packet: Packet
    condition: Hash
    expiration: Text


class TransferResult(Message, frozen=True):
    transfer_state: Literal["RECEIVED", "RESERVED", "COMMITTED", "ABORTED"]
    fulfilment: Hash | None = None
    completed_timestamp: Text | None = None


class ErrorInformation(Message, frozen=True):
    error_code: Annotated[str, Meta(pattern=r"\A[1-9][0-9]{3}\Z")]
    error_description: str = ""

    def __str__(self) -> str:
        return f"{self.error_code} {self.error_description[:TEXT_LENGTH_MAX]}"


class Error(Message, frozen=True):
    error_information: ErrorInformation

    @classmethod
    def of(cls, code: Code, description: str) -> Error:
        return cls(ErrorInformation(code.value, description[:TEXT_LENGTH_MAX]))


class Participant(Message, frozen=True):
    fsp_id: FspId


class Registration(Message, frozen=True):
    request_id: CorrelationId
    party_list: tuple[PartyId, ...]
    currency: Text


class Registered(Message, frozen=True):
    party_id: PartyId
    error_information: ErrorInformation | None = None


class RegistrationResult(Message, frozen=True):
    party_list: tuple[Registered, ...]


def time_text(time_ns: int) -> str:
    return (_EPOCH + time_ns // 10**6 * _MILLISECOND).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def time_ns_of(text: str) -> int | None:
    """Return an FSPIOP time, which has exactly three decimals, or None if it is malformed."""
    try:
        return (datetime.fromisoformat(text) - _EPOCH) // _MILLISECOND * 10**6 if _TIME.fullmatch(text) else None
    except ValueError:
        return None


def base64url(content: bytes) -> str:
    return base64.urlsafe_b64encode(content).decode().rstrip("=")


def from_base64url(text: str) -> bytes | None:
    """Return the bytes of base64url text with or without padding, or None if it is malformed."""
    digits = text.rstrip("=")
    return base64.urlsafe_b64decode(digits + "==") if _BASE64URL.fullmatch(text) and len(digits) % 4 != 1 else None


def pack_ilp(amount_minor: int, address: str, transaction: Transaction) -> bytes:
    """Return the ILP version 1 packet with a quote's terms.

    The payee's provider stores no quote. It puts the terms into the packet, and derives the condition from the packet
    and a secret. A transfer whose condition fits its packet therefore has terms that this provider has offered.
    """
    data = base64url(encode(transaction)).encode()
    amount = amount_minor.to_bytes(_AMOUNT_BYTES, "big")
    return _PAYMENT + _prefixed(amount + _prefixed(address.encode()) + _prefixed(data) + b"\x00")


def unpack_ilp(packet: bytes) -> tuple[int, Transaction] | None:
    """Return the amount and the terms, or None if the packet is malformed."""
    try:
        content, after = _split(packet[1:])
        _address, rest = _split(content[_AMOUNT_BYTES:])
        data, extensions = _split(rest)
    except ValueError:
        return None
    transaction = read_json(from_base64url(data.decode("latin-1")) or b"", Transaction)
    if transaction is None or not packet.startswith(_PAYMENT) or after or extensions != b"\x00":
        return None
    return int.from_bytes(content[:_AMOUNT_BYTES], "big"), transaction


def seal_of(secret: bytes, packet: bytes) -> bytes:
    """Return the packet's secret tag. It is stored with the credit, so that the fulfilment can be given again."""
    return hmac.digest(secret, packet, "sha256")[:SEAL_BYTES]


def fulfilment_of(seal: bytes) -> str:
    return base64url(hashlib.sha256(seal).digest())


def condition_of(fulfilment: str) -> str:
    return base64url(hashlib.sha256(from_base64url(fulfilment) or b"").digest())


def _prefixed(content: bytes) -> bytes:
    if len(content) < _LONG_FORM:
        return bytes([len(content)]) + content
    length = len(content).to_bytes((len(content).bit_length() + 7) // 8, "big")
    return bytes([_LONG_FORM + len(length)]) + length + content


def _split(content: bytes) -> tuple[bytes, bytes]:
    """Return the field that begins with its length, and the bytes after it. Raises ValueError."""
    if not content:
        raise ValueError("a length is missing")
    start = 1 + max(content[0] - _LONG_FORM, 0)
    end = start + (content[0] if content[0] < _LONG_FORM else int.from_bytes(content[1:start], "big"))
    if end > len(content):
        raise ValueError("a field is longer than the packet")
    return content[start:end], content[end:]
