"""This module converts between text and the octets of an SMPP message, by its `data_coding` (SMPP 3.4, 5.2.19).

`data_coding` 0 means the message centre's default alphabet, which is agreed with the operator. GSM characters are not
packed: each takes one octet, or two if it is in the extension table (3GPP TS 23.038, 6.2.1).
"""

from __future__ import annotations

import re

from ussd_edge.septets import BASIC_IN_ORDER

GSM = "gsm"
ALPHABETS = (GSM, "ascii", "latin1")
DEFAULT_CODING, UCS2_CODING = 0, 8
UCS2 = "utf-16-be"
_ESCAPE = 0x1B
_EXTENSION = {
    0x0A: "\f", 0x14: "^", 0x28: "{", 0x29: "}", 0x2F: "\\", 0x3C: "[", 0x3D: "~", 0x3E: "]", 0x40: "|", 0x65: "€",
}  # fmt: skip
_BASIC = dict(zip((code for code in range(0x80) if code != _ESCAPE), BASIC_IN_ORDER, strict=True))
GSM_OCTETS = {
    **{character: bytes([code]) for code, character in _BASIC.items()},
    **{character: bytes([_ESCAPE, code]) for code, character in _EXTENSION.items()},
}
_GSM_CHARACTER = re.compile(rb"\x1b?.", re.DOTALL)
_UNKNOWN = "\N{REPLACEMENT CHARACTER}"
_CODECS = {
    0x01: "ascii", 0x02: "latin1", 0x03: "latin1", 0x04: "latin1", 0x05: "shift_jis", 0x06: "iso8859_5",
    0x07: "iso8859_8", 0x08: UCS2, 0x0A: "iso2022_jp", 0x0D: "euc_jp", 0x0E: "euc_kr",
}  # fmt: skip
_CODECS_OF_BITS = {1: "latin1", 2: UCS2}


def encode(text: str, alphabet: str) -> bytes:
    """Return the text's octets. Raises UnicodeError if the alphabet lacks one of its characters."""
    if alphabet != GSM:
        return text.encode(alphabet)
    try:
        return b"".join([GSM_OCTETS[character] for character in text])
    except KeyError:
        raise UnicodeError("a character is not in the GSM alphabet") from None


def decode(octets: bytes, data_coding: int, alphabet: str) -> str:
    """Return the text of a message. `alphabet` is the centre's default. Invalid octets become U+FFFD."""
    codec = _codec_of(data_coding) or alphabet
    if codec != GSM:
        return octets.decode(codec, "replace")
    return "".join(map(_gsm_character, _GSM_CHARACTER.findall(octets)))


def _gsm_character(octets: bytes) -> str:
    """Decode one character.

    An escape before a code that the extension table lacks is ignored, as TS 23.038 requires.
    """
    extended = _EXTENSION.get(octets[-1]) if len(octets) > 1 else None
    return extended or _BASIC.get(octets[-1], _UNKNOWN)


def _codec_of(data_coding: int) -> str | None:
    """Return the codec of a `data_coding`, or None for the default alphabet.

    For values that SMPP reserves, centres pass on the network's own coding scheme (TS 23.038, chapters 4 and 5), such
    as 0x0F for GSM text and 0x48 for UCS-2.
    """
    match data_coding >> 4:
        case 0x0:
            return _CODECS.get(data_coding)
        case 0x1 | 0x4 | 0x5 | 0x9:
            return _CODECS_OF_BITS.get(data_coding >> 2 & 0b11)
        case 0xE:
            return UCS2
        case 0xF:
            return _CODECS_OF_BITS.get(data_coding >> 2 & 0b1)
        case _:
            return None
