"""This module splits a long SMS into concatenated parts (3GPP TS 23.040, 9.2.3.24.1)."""

from __future__ import annotations

import zlib

from smpplib import consts, gsm

from ussd_edge.smpp import alphabets
from ussd_edge.sms.interface import Sms

_CONCATENATED = b"\x05\x00\x03"  # reference, count and number of the part follow
# 0xFF stands for a character that takes two septets, or that the alphabet lacks.
_SEPTET_OF_ASCII = bytes(
    septets[0] if len(septets := alphabets.GSM_OCTETS.get(chr(octet), b"")) == 1 else 0xFF for octet in range(256)
)


def parts_of(sms: Sms, alphabet: str = alphabets.GSM) -> tuple[list[bytes], int]:
    """Return the parts and their data_coding.

    The concatenation reference is derived from the message's ID, so every attempt uses the same one, even after a
    restart.
    """
    if alphabet == alphabets.GSM and len(sms.text) <= consts.SEVENBIT_LENGTH and sms.text.isascii():
        octets = sms.text.encode().translate(_SEPTET_OF_ASCII)
        if octets.isascii():
            return [octets], consts.SMPP_ENCODING_DEFAULT
    characters, coding = _encoded(sms.text, alphabet)
    _, whole_octets_max, part_octets_max = gsm.ENCODINGS[coding]
    if sum(size for _, size in characters) <= whole_octets_max:
        return [b"".join(octets for octets, _ in characters)], coding
    bodies, filled = [b""], 0
    for octets, size in characters:  # a character of several octets must not be split
        if filled + size > part_octets_max:
            bodies.append(b"")
            filled = 0
        bodies[-1] += octets
        filled += size
    header = _CONCATENATED + bytes([zlib.crc32(sms.id.encode()) & 0xFF, len(bodies)])
    return [header + bytes([number]) + body for number, body in enumerate(bodies, 1)], coding


def _encoded(text: str, alphabet: str) -> tuple[list[tuple[bytes, int]], int]:
    """Return each character's octets and size over the air, and the data_coding.

    The centre converts its default alphabet to GSM, so the size is the GSM size.
    """
    try:
        sized = [(alphabets.encode(one, alphabet), len(alphabets.GSM_OCTETS[one])) for one in text]
    except (UnicodeError, KeyError):
        return [(octets := one.encode(alphabets.UCS2), len(octets)) for one in text], alphabets.UCS2_CODING
    return sized, alphabets.DEFAULT_CODING
