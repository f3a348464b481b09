"""Validates and normalises the names, ID numbers and dates of birth that people type."""

from __future__ import annotations

import re
import unicodedata
from datetime import date

from node.service.limits import AGE_YEARS_MAX, ID_CHARACTERS_MAX, ID_CHARACTERS_MIN, NAME_BYTES_MAX

# Screens and SMS show Hausa's hooked letters as plain ones. Unicode does not decompose them, nor the dotless i.
_LOOKALIKES = str.maketrans("lvɓɗƙƴø\u0131", "iubdkyoi")

ID_KINDS = ("national_id", "passport", "alien_id", "refugee_id", "voter_card", "driving_licence")
_BETWEEN = re.compile(r"[\s./-]")
_ID_NUMBER = re.compile(rf"(?=.*[0-9])[0-9A-Za-z]{{{ID_CHARACTERS_MIN},{ID_CHARACTERS_MAX}}}")
_DATES = (
    re.compile(r"(?P<day>[0-9]{2})(?P<month>[0-9]{2})(?P<year>[0-9]{4})"),
    re.compile(r"(?P<day>[0-9]{1,2})[ ./-](?P<month>[0-9]{1,2})[ ./-](?P<year>[0-9]{4})"),
    re.compile(r"(?P<year>[0-9]{4})-(?P<month>[0-9]{2})-(?P<day>[0-9]{2})"),
)


def read_id_number(text: str) -> str:
    """Return the normalised ID number, or "" if it is invalid.

    Leading zeros are removed, because cards print them but people often omit them.
    """
    compact = _BETWEEN.sub("", text).lstrip("0")
    return compact.upper() if _ID_NUMBER.fullmatch(compact) else ""


def read_name(text: str) -> str:
    """Return the normalised full name, or "" unless it consists of two or more valid names.

    Other customers see the name in their SMS messages, so it must not contain an amount, a phone number or a link.
    """
    names = unicodedata.normalize("NFC", text).replace("\u2019", "'").split()
    whole = " ".join(names)
    return whole if len(names) > 1 and len(whole.encode()) <= NAME_BYTES_MAX and all(map(_is_name, names)) else ""


def _is_name(word: str) -> bool:
    rest = word.removesuffix(".")  # An initial may end with a full stop.
    return word[0].isalpha() and all(one in "'-" or unicodedata.category(one)[0] in "LM" for one in rest)


def read_birth_date(text: str, today: date) -> date | None:
    """Parse a date of birth. Return None if it is malformed, in the future, or implausibly long ago."""
    parts = next((found for form in _DATES if (found := form.fullmatch(text.strip()))), None)
    if parts is None:
        return None
    try:
        born = date(int(parts["year"]), int(parts["month"]), int(parts["day"]))
    except ValueError:
        return None
    return born if 0 <= age_years(born, today) <= AGE_YEARS_MAX else None


def age_years(born: date, today: date) -> int:
    return today.year - born.year - ((today.month, today.day) < (born.month, born.day))


def skeleton(name: str) -> str:
    """Return the form in which names are compared: only letters, without case, accents or lookalikes."""
    return "".join(filter(str.isalpha, unicodedata.normalize("NFKD", name))).casefold().translate(_LOOKALIKES)
