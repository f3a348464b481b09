"""Where an outgoing payment goes: the stored destination, the form of account numbers, and the signed quote."""

from __future__ import annotations

import hmac
import re
from itertools import cycle

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.products.rails.kinds import TO_INSTITUTIONS
from node.products.rails.plan import Bank, Institution
from node.service.payments.history import id_of
from node.service.payments.outside import OutsideParty
from node.service.records.codecs import ID_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, always
from node.storage.books.ledger_store import LedgerStore, StoredPayment
from node.storage.books.personal_data import Fields

HOLDER_LENGTH_MAX = 60
QUOTE_VALID_S = 600
_ACCOUNT = re.compile(r"[0-9A-Z]{1,34}", re.ASCII)  # An IBAN has up to 34 characters.
_SEAL_BYTES, _SEALED_BYTES_MAX = 16, 512


class Destination(JsonRecord, frozen=True, kw_only=True):
    """Written with the reservation. It copies the institution's details, which the operator may change later."""

    institution: str = ""
    institution_name: str = ""
    code: str = ""
    account: str = ""
    name: str = ""
    receive_minor: int = 0  # 0 if no quote promised an amount
    receive_currency: str = ""
    note: str = ""
    payer_account: int = 0  # its key encrypts `name`, because customers often pay their own accounts elsewhere

    @property
    def party(self) -> OutsideParty:
        return OutsideParty(
            self.name, self.account, self.institution, self.institution_name, self.note, self.receive_minor,
            self.receive_currency if self.receive_minor else "",
        )  # fmt: skip


def _personal(fields: Fields, _: str, destination: Destination) -> Destination:
    return replace(destination, name=fields.of_account(destination.payer_account, destination.name))


# By the payment's stored ID.
DESTINATION = RecordType(
    "outgoing-destination", ID_KEY, versioned_json(Destination), personal=_personal, is_finished=always
)


def party_of(store: LedgerStore, stored: StoredPayment) -> OutsideParty | None:
    destination = DESTINATION.read(store, id_of(stored))
    return destination.party if destination is not None else None


def whole_account(store: LedgerStore, stored: StoredPayment) -> str:
    """Return the destination's account number, of which the payment's record holds only the beginning."""
    is_outgoing = int(stored.record["kind"]) in TO_INSTITUTIONS
    return DESTINATION.read_or_empty(store, id_of(stored)).account if is_outgoing else ""


def account_number(typed: str, institution: Institution) -> str:
    """Return a meter or bank account number without blanks and hyphens, or "" if it cannot be one."""
    number = re.sub(r"[\s-]", "", typed[:100])
    if not number.isascii() or not _ACCOUNT.fullmatch(number := number.upper()):
        return ""
    nuban_code = institution.nuban_code if isinstance(institution, Bank) else ""
    return "" if nuban_code and not is_nuban(number, nuban_code) else number


def is_nuban(number: str, institution_code: str) -> bool:
    """Return whether a Nigerian account number has the right check digit.

    The Central Bank of Nigeria pads a bank's code of three digits with zeros, and another institution's five with a 9.
    """
    if len(number) != 10 or not number.isdecimal():
        return False
    code = institution_code.rjust(6, "9" if len(institution_code) == 5 else "0")
    total = sum(int(digit) * weight for digit, weight in zip(code + number[:9], cycle((3, 7, 3))))
    return -total % 10 == int(number[9])


class PartnerQuote(Struct, frozen=True, array_like=True):
    """What a partner answered to a look-up. The payer's edge carries it, signed, from the quote to the payment."""

    name: str
    receive_minor: int
    code: str
    expire_time_ns: int

    def sealed(self, key: bytes, subject: bytes) -> bytes:
        """`subject` describes the payment, so that the quote is valid for no other."""
        packed = msgspec.msgpack.encode(self)
        return _seal(key, subject, packed) + packed


def verified_quote(keys: tuple[bytes, ...], subject: bytes, sealed: bytes) -> PartnerQuote | None:
    seal, packed = sealed[:_SEAL_BYTES], sealed[_SEAL_BYTES:_SEALED_BYTES_MAX]
    if not any(hmac.compare_digest(seal, _seal(key, subject, packed)) for key in keys):
        return None
    return msgspec.msgpack.decode(packed, type=PartnerQuote)


def _seal(key: bytes, subject: bytes, packed: bytes) -> bytes:
    return hmac.digest(key, b"partner-quote" + msgspec.msgpack.encode((subject, packed)), "sha256")[:_SEAL_BYTES]
