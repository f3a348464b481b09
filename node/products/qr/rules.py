"""Converts between what a code means and its EMVCo text. docs/integrate/qr-codes.md lists the tags.

The text is a list of objects. Each has a two-digit tag, a two-digit length in characters, and a value. The value of a
template is such a list again. The last object is a CRC, which detects damage but is no signature.
"""

from __future__ import annotations

import binascii
import hmac
import re
import unicodedata
from collections.abc import Mapping
from typing import NamedTuple

from kibubu_client.currencies import CURRENCIES
from node.products.qr.terms import Terms

CODE_CHARACTERS_MAX, VALUE_CHARACTERS_MAX = 512, 99
_VERSION, _CRC_HEAD, _CRC_CHARACTERS = "000201", "6304", 4
_HEAD = re.compile(r"([0-9]{2})([0-9]{2})")
REFERENCE_CHARACTERS_MAX, NAME_CHARACTERS_MAX, SERIAL_BYTES = 25, 25, 8
ASK_PAYER = "***"
_STATIC, _DYNAMIC = "11", "12"
_ACCOUNT_TAGS = [str(tag) for tag in range(26, 52)]
_KINDS = {"03": "till", "04": "paybill", "05": "agent"}
_KIND_DIGITS = {kind: digits for digits, kind in _KINDS.items()}
_EXPIRY = re.compile(r"[0-9]{1,10}")
_SIGNATURE_BYTES = 8


class CodeError(ValueError):
    """The text is no usable code. The message completes a sentence that begins with the name of the field."""


def write_template(objects: Mapping[str, str]) -> str:
    """Join the objects that have a value."""
    if any(len(value) > VALUE_CHARACTERS_MAX for value in objects.values()):
        raise CodeError(f"must not have a value of more than {VALUE_CHARACTERS_MAX} characters")
    return "".join(f"{tag}{len(value):02d}{value}" for tag, value in objects.items() if value)


def write_objects(objects: Mapping[str, str]) -> str:
    """Return a whole code: the version, these objects and the CRC."""
    text = _VERSION + write_template(objects) + _CRC_HEAD
    return text + _crc(text)


def read_objects(code: str) -> dict[str, str]:
    """Return the objects between the version and the CRC, by tag. Raises CodeError.

    Scanners add line ends, and some issuers write the CRC in lower case, so both are accepted.
    """
    code = code.strip()
    if len(code) > CODE_CHARACTERS_MAX:
        raise CodeError(f"must have at most {CODE_CHARACTERS_MAX} characters")
    text, crc = code[:-_CRC_CHARACTERS], code[-_CRC_CHARACTERS:]
    if not text.startswith(_VERSION):
        raise CodeError("is not an EMVCo merchant-presented QR code")
    if not text.endswith(_CRC_HEAD) or not crc.isascii() or crc.upper() != _crc(text):
        raise CodeError("is damaged, because its CRC does not match; scan it again")
    return read_template(text[len(_VERSION) : -len(_CRC_HEAD)])


def read_template(text: str) -> dict[str, str]:
    """Return a template's objects by tag. A repeated tag is refused, because two readers might choose differently."""
    objects: dict[str, str] = {}
    start = 0
    while start < len(text):
        head = _HEAD.match(text, start)
        if head is None or (start := head.end() + int(head[2])) > len(text):
            raise CodeError("has an object with a wrong tag or length")
        if head[1] in objects:
            raise CodeError(f"has the tag {head[1]} twice")
        objects[head[1]] = text[head.end() : start]
    return objects


def _crc(text: str) -> str:
    return f"{binascii.crc_hqx(text.encode(errors='surrogatepass'), 0xFFFF):04X}"


class Code(NamedTuple):
    """The meaning of a code. It has no name, because anybody can write any name into a code."""

    currency: str
    kind: str
    number: str
    reference: str = ""
    # Only a dynamic code has the following fields.
    amount_minor: int = 0
    serial: str = ""
    expire_time_s: int = 0
    signature: str = ""


def signature_of(code: Code, account_number: int, pin_key: bytes) -> str:
    """Sign a dynamic code, so that a payer cannot change its amount, its reference, its serial or its expiry."""
    key = hmac.digest(pin_key, b"kibubu qr codes", "sha256")
    signed = f"{account_number} {code.amount_minor} {code.expire_time_s} {len(code.serial)} {code.serial}"
    return hmac.digest(key, (signed + code.reference).encode(), "sha256")[:_SIGNATURE_BYTES].hex()


def write_code(code: Code, name: str, terms: Terms) -> str:
    currency, is_dynamic = CURRENCIES[code.currency], bool(code.amount_minor)
    own = {"00": terms.operator_id, "01": _KIND_DIGITS[code.kind]}
    if is_dynamic:
        own |= {"02": code.serial, "03": str(code.expire_time_s), "04": code.signature}
    return write_objects({
        "01": _DYNAMIC if is_dynamic else _STATIC,
        "28": write_template({"00": terms.scheme, "01": code.number}),
        "52": terms.merchant_category,
        "53": f"{currency.number:03d}",
        "54": currency.decimal(code.amount_minor) if is_dynamic else "",
        "58": terms.country,
        "59": _in_ascii(name)[:NAME_CHARACTERS_MAX].strip() or code.number,
        "60": terms.city,
        "62": write_template({"01": code.reference or (ASK_PAYER if code.kind == "paybill" else "")}),
        "83": write_template(own),
    })  # fmt: skip


def _in_ascii(name: str) -> str:
    return " ".join("".join(one for one in unicodedata.normalize("NFKD", name) if " " <= one <= "~").split())


def read_code(text: str, terms: Terms) -> Code:
    """Return the meaning of one of this operator's codes, or raise CodeError. Objects that it does not need may be
    missing or irregular.
    """
    objects = read_objects(text)
    own = _template_of(objects.get("83", ""), terms.operator_id)
    if not own:
        raise CodeError("belongs to another operator, so it cannot be paid here")
    accounts = (_template_of(objects.get(tag, ""), terms.scheme) for tag in _ACCOUNT_TAGS)
    numbers = {account["01"] for account in accounts if account.get("01")}
    if len(numbers) != 1 or own.get("01") not in _KINDS:
        raise CodeError("must name exactly one till, paybill or agent")
    currency = CURRENCIES[terms.currency]
    if objects.get("53") != f"{currency.number:03d}":
        raise CodeError(f"is not for a payment in {terms.currency}")
    extras = read_template(objects.get("62", ""))
    reference = next((extras[tag] for tag in ("01", "05") if extras.get(tag, "") not in ("", ASK_PAYER)), "")
    code = Code(currency.letters, _KINDS[own["01"]], numbers.pop(), reference)
    if "54" not in objects and "02" not in own:
        return code
    amount_minor = currency.minor_of(objects.get("54", ""))
    if not amount_minor or not _EXPIRY.fullmatch(own.get("03", "")):
        raise CodeError("is a dynamic code without a valid amount and expiry")
    return code._replace(
        amount_minor=amount_minor, serial=own.get("02", ""), expire_time_s=int(own["03"]), signature=own.get("04", "")
    )


def _template_of(value: str, owner: str) -> dict[str, str]:
    """Return a template's objects if its tag 00 names this owner. Templates of other owners may be malformed."""
    try:
        objects = read_template(value)
    except CodeError:
        return {}
    return objects if objects.get("00", "").lower() == owner.lower() else {}
