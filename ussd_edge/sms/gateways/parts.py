"""A text as the parts that a phone joins again (3GPP TS 23.040, 9.2.3.24.1)."""

from __future__ import annotations

import zlib

from smpplib import consts, gsm

from ussd_edge.sms.seam import Sms

_CONCATENATED = b"\x05\x00\x03"  # reference, count and number of the part follow
# 0xFF stands for a character that takes two septets, or that the alphabet lacks.
_SEPTET_OF_ASCII = bytes(gsm.GSM_CHARACTER_TABLE.find(chr(octet), 0, 0x80) & 0xFF for octet in range(256))


def parts_of(sms: Sms) -> tuple[list[bytes], int]:
    """The parts and their data_coding. The reference follows from the text's id, so that every try has the same one,
    also after a restart."""
    if len(sms.text) <= consts.SEVENBIT_LENGTH and sms.text.isascii():
        octets = sms.text.encode().translate(_SEPTET_OF_ASCII)
        if octets.isascii():
            return [octets], consts.SMPP_ENCODING_DEFAULT
    characters, coding = _encoded(sms.text)
    _, whole_octets_max, part_octets_max = gsm.ENCODINGS[coding]
    if sum(map(len, characters)) <= whole_octets_max:
        return [b"".join(characters)], coding
    bodies = [b""]
    for character in characters:  # one of several octets must not be cut in two
        if len(bodies[-1]) + len(character) > part_octets_max:
            bodies.append(b"")
        bodies[-1] += character
    header = _CONCATENATED + bytes([zlib.crc32(sms.id.encode()) & 0xFF, len(bodies)])
    return [header + bytes([number]) + body for number, body in enumerate(bodies, 1)], coding


def _encoded(text: str) -> tuple[list[bytes], int]:
    try:
        return [gsm.gsm_encode(character) for character in text], consts.SMPP_ENCODING_DEFAULT
    except UnicodeError:
        return [character.encode("utf-16-be") for character in text], consts.SMPP_ENCODING_ISO10646
