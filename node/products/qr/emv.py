"""Writes and reads the text of an EMVCo merchant-presented QR code.

The text is a list of objects. Each has a two-digit tag, a two-digit length in characters, and a value. The value of a
template is such a list again. The last object is a CRC, which detects damage but is no signature.
"""

from __future__ import annotations

import binascii
import re
from collections.abc import Mapping

CODE_CHARACTERS_MAX, VALUE_CHARACTERS_MAX = 512, 99
_VERSION, _CRC_HEAD, _CRC_CHARACTERS = "000201", "6304", 4
_HEAD = re.compile(r"([0-9]{2})([0-9]{2})")


class CodeError(ValueError):
    """The text is no usable code. The message completes a sentence that begins with the name of the field."""


def template(objects: Mapping[str, str]) -> str:
    """Join the objects that have a value."""
    if any(len(value) > VALUE_CHARACTERS_MAX for value in objects.values()):
        raise CodeError(f"must not have a value of more than {VALUE_CHARACTERS_MAX} characters")
    return "".join(f"{tag}{len(value):02d}{value}" for tag, value in objects.items() if value)


def write(objects: Mapping[str, str]) -> str:
    """Return a whole code: the version, these objects and the CRC."""
    text = _VERSION + template(objects) + _CRC_HEAD
    return text + _crc(text)


def read(code: str) -> dict[str, str]:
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
