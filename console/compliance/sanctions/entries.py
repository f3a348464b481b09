"""This module defines an entry of a sanctions list, whichever format it came from, and reads dates of birth."""

from __future__ import annotations

import hashlib
import re
import unicodedata
from collections.abc import Iterable
from contextlib import suppress
from datetime import date
from typing import NamedTuple

import msgspec

_YEAR = r"(?<![0-9])(?:19|20)[0-9]{2}(?![0-9])"
_MONTHS = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
_YEAR_FIRST = re.compile(r"([0-9]{4})[-/.]([0-9]{1,2})[-/.]([0-9]{1,2})(?![0-9])")
_YEAR_LAST = re.compile(r"(\w+?)(?:st|nd|rd|th)?[-/. ]+(\w+?)(?:st|nd|rd|th)?[-/., ]+([0-9]{4})(?:[t ][0-9:]+)?")
_ROUGHLY = re.compile(r"\b(?:circa|ca?|approx\w*|about|around)\b|~")
ROUGH_YEARS = 2  # how far an approximate year of birth may be off
ID_CHARACTERS_MIN = 5  # shorter numbers would match by chance
_WHOLE_ID_CHARACTERS_MIN = 7  # A shorter group is only a part of a number.
_ANNOTATION = re.compile(r"(?i)^(?:(?:id|no|[a-z]{4,})[ .:#]+)+|\([a-z][^()]*\)")  # such as "ID No." or "(Kenya)"
PHONE_DIGITS_MIN, _PHONE_DIGITS_MAX = 8, 15
_PHONE = re.compile(r"[0-9][0-9 ().\u2010-\u2015-]*")
# A note such as "(2019)" or "(2017-2019)" follows a whole number, unlike an area code in brackets.
_WHOLE_PHONE = rf"(?:[0-9][ .)\u2010-\u2015-]{{0,3}}){{{PHONE_DIGITS_MIN}}}"
_PHONE_WITH_YEAR = re.compile(rf"({_WHOLE_PHONE})\({_YEAR}(?:(?:[^\w)+]+|\)[^\w+(]*\(){_YEAR})*")


class Born(msgspec.Struct, frozen=True, order=True):
    """The range in which a date of birth lies, as ISO dates. They are equal if the day is known."""

    first: str
    last: str

    def __str__(self) -> str:
        if self.first == self.last:
            return self.first
        return self.first[:4] if self.first[:4] == self.last[:4] else f"{self.first[:4]}–{self.last[:4]}"


class Entry(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One listed person or organisation. It holds only what decides a match, so that no other edit reopens a case."""

    reference: str  # unique within its list
    name: str
    is_person: bool = True
    aliases: tuple[str, ...] = ()
    weak_aliases: tuple[str, ...] = ()  # the list says that these are not enough to identify anybody
    born: tuple[Born, ...] = ()
    id_numbers: tuple[str, ...] = ()
    phones: tuple[str, ...] = ()  # digits without leading zeros, and with a country code only if the list gives one

    @property
    def digest(self) -> str:
        """A hash that changes whenever the entry does."""
        return hashlib.sha256(msgspec.json.encode(self)).hexdigest()[:16]

    @property
    def name_count(self) -> int:
        return 1 + len(self.aliases) + len(self.weak_aliases)


class SanctionsList(NamedTuple):
    """The content of a list's files."""

    usual_name: str  # empty for a table, which the user must name
    published: str  # an ISO date; empty if the files have none
    entries: list[Entry]


def make_entry(
    reference: str, name: str, *, is_person: bool, aliases: Iterable[str] = (), weak_aliases: Iterable[str] = (),
    born: Iterable[Born] = (), id_numbers: Iterable[str] = (), phones: Iterable[str] = (),
) -> Entry:  # fmt: skip
    """Return an entry whose repeated fields are sorted, because their order in the file means nothing."""
    name = " ".join(name.split())
    strong = {" ".join(one.split()) for one in aliases} - {"", name}
    weak = {" ".join(one.split()) for one in weak_aliases} - {"", name, *strong}
    return Entry(
        reference=reference, name=name, is_person=is_person, aliases=tuple(sorted(strong)),
        weak_aliases=tuple(sorted(weak)), born=tuple(sorted(set(born))),
        id_numbers=tuple(sorted({id_form(one) for text in id_numbers for one in _numbers_in(text)} - {""})),
        phones=tuple(sorted({one for text in phones for one in phones_in(text)})),
    )  # fmt: skip


def _numbers_in(text: str) -> list[str]:
    """Return a document's number, or each word if there are others beside it, as in "Kenyan passport A123456"."""
    has_words = any(word.isalpha() and len(word) > 3 for word in text.split())
    whole = [one for one in re.split(r"[\s/;,&:]", text) if len(id_form(one)) >= _WHOLE_ID_CHARACTERS_MIN]
    bare = [_ANNOTATION.sub("", text)] if len(whole) < 2 else []
    return [*whole, *bare, *(text.split() if has_words else [text] if len(whole) < 2 else [])]


def phones_in(text: str) -> list[str]:
    """Return the digits of each phone number in a text. A list does not say in which country a number is dialled."""
    found = []
    text = unicodedata.normalize("NFKC", text).replace("(0)", "")
    for run in _PHONE.findall(_PHONE_WITH_YEAR.sub(r"\1;", text)):
        groups = re.findall("[0-9]+", run)
        is_several = len("".join(groups).lstrip("0")) > _PHONE_DIGITS_MAX
        found.append("")
        for group in groups:
            begins = group[0] == "0" or len(group) >= PHONE_DIGITS_MIN
            if is_several and begins and len(found[-1]) >= PHONE_DIGITS_MIN:
                found.append("")
            found[-1] = (found[-1] + group).lstrip("0")
    return [one for one in found if PHONE_DIGITS_MIN <= len(one) <= _PHONE_DIGITS_MAX]


def id_form(number: str) -> str:
    """Return an ID number as the ledger stores it, or "" if it is too short or has no digit."""
    compact = re.sub(r"[^0-9A-Z]", "", unicodedata.normalize("NFKC", number).upper()).lstrip("0")
    return compact if len(compact) >= ID_CHARACTERS_MIN and not compact.isalpha() else ""


def years(first: int, last: int) -> Born:
    return Born(f"{min(first, last):04}-01-01", f"{max(first, last):04}-12-31")


def read_born(text: str) -> list[Born]:
    """Read a day, a year, "circa 1960" or "1960 to 1962". Return nothing if the text has no year with four digits.

    A day such as 01/02/1970 is returned in both of its readings, because missing a match is the greater harm.
    """
    text = unicodedata.normalize("NFKC", text).strip().lower()
    found = [int(one) for one in re.findall(_YEAR, text)]
    if not found:
        return []
    if _ROUGHLY.search(text):
        return [years(min(found) - ROUGH_YEARS, max(found) + ROUGH_YEARS)]
    readings: list[tuple[str, ...]] = []
    if len(found) == 1 and (parts := _YEAR_FIRST.match(text)):
        readings = [parts.groups()]
    elif len(found) == 1 and (parts := _YEAR_LAST.fullmatch(text)):
        readings = [(parts[3], parts[2], parts[1]), (parts[3], parts[1], parts[2])]
    days = set()
    for year, month, day in readings:
        with suppress(ValueError, OverflowError):
            number = int(month) if month.isdecimal() else _MONTHS.index(month[:3]) + 1
            days.add(date(int(year), number, int(day)).isoformat())
    return [Born(day, day) for day in sorted(days)] or [years(min(found), max(found))]
