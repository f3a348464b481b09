"""This module measures, converts and shortens text in the GSM 7-bit alphabet (3GPP TS 23.038).

A USSD screen holds 182 septets, and some characters take two.
"""

from __future__ import annotations

import re
import unicodedata

SCREEN_SEPTETS_MAX = 182
SCREEN_UCS2_CHARACTERS_MAX = 80  # the limit if any character is outside the GSM alphabet
BASIC_IN_ORDER = (  # by their codes, without the escape at 0x1B
    "@£$¥èéùìòÇ\nØø\rÅåΔ_ΦΓΛΩΠΨΣΘΞÆæßÉ !\"#¤%&'()*+,-./0123456789:;<=>?"
    "¡ABCDEFGHIJKLMNOPQRSTUVWXYZÄÖÑÜ§¿abcdefghijklmnopqrstuvwxyzäöñüà"
)
BASIC = frozenset(BASIC_IN_ORDER)
EXTENSION = frozenset("^{}\\[~]|€\f")  # each takes two septets
_SHOWN = BASIC | EXTENSION
is_basic = re.compile(f"[{re.escape(''.join(sorted(BASIC)))}]*+").fullmatch  # faster than a set for whole screens
_OTHERWISE = {
    "`": "'", "’": "'", "‘": "'", "“": '"', "”": '"', "–": "-", "—": "-", "…": "...",
    "ɓ": "b", "ɗ": "d", "ƙ": "k", "ƴ": "y", "Ɓ": "B", "Ɗ": "D", "Ƙ": "K", "Ƴ": "Y",
}  # fmt: skip


def length(text: str) -> int:
    """Return the text's length in septets. Raises ValueError for a character outside the GSM alphabet."""
    if is_basic(text):
        return len(text)
    total = 0
    for character in text:
        if character in BASIC:
            total += 1
        elif character in EXTENSION:
            total += 2
        else:
            raise ValueError(f"{character!r} is not in the GSM 7-bit alphabet")
    return total


def fits(text: str) -> bool:
    """Return whether the text fits one screen without conversion."""
    if _SHOWN.issuperset(text):
        return length(text) <= SCREEN_SEPTETS_MAX
    return len(text.encode("utf-16-be")) // 2 <= SCREEN_UCS2_CHARACTERS_MAX


def to_gsm(text: str) -> str:
    """Return the nearest text in the GSM alphabet.

    Accents that it lacks are dropped, and other characters become `?`.
    """
    if _SHOWN.issuperset(text):
        return text
    return "".join(_nearest(character) for character in unicodedata.normalize("NFC", text))


def _nearest(character: str) -> str:
    if character in _SHOWN:
        return character
    if character in _OTHERWISE:
        return _OTHERWISE[character]
    if unicodedata.combining(character):
        return ""  # a combining accent that has no precomposed form with its letter
    plain = without_marks(character)
    return plain if plain and all(c in BASIC for c in plain) else "?"


def without_marks(text: str) -> str:
    """Return the text without accents, tones and dots, including those that the GSM alphabet has."""
    return "".join(c for c in unicodedata.normalize("NFKD", text) if not unicodedata.combining(c))


def abridged(text: str, septets_max: int) -> str:
    """Return GSM text of at most `septets_max`, with its middle cut out, because account numbers differ at the end."""
    gsm = to_gsm(text)
    if length(gsm) <= septets_max:
        return gsm
    head = shortened(gsm, septets_max // 2 + 1)
    return head + shortened(gsm[::-1], septets_max - length(head) + 2)[-3::-1]


def shortened(text: str, septets_max: int) -> str:
    """Return GSM text of at most `septets_max`. A text that was cut ends in two dots."""
    if len(text) <= septets_max and is_basic(text):
        return text
    gsm = to_gsm(text)
    if length(gsm) <= septets_max:
        return gsm
    kept = ""
    for character in gsm:
        if length(kept + character) > septets_max - 2:
            break
        kept += character
    return kept + ".."
