"""This module decides which bank lines and ledger entries belong together. It reads no database.

A pair matches automatically only if it has the same amount and a whole, distinctive reference, lies within a few days,
and has no rival. Any other likely pair is a suggestion, which a person must confirm.
"""

from __future__ import annotations

import re
import unicodedata
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from datetime import date, timedelta
from typing import NamedTuple

from console.limits import MATCH_DAYS_MAX, SUGGESTION_DAYS_MAX
from kibubu_client.bank_references import normalise

FOR_INTEREST = "interest "  # begins the `used_for` of an interest line; no normalised reference has a space
_CHARACTERS_MIN, _DIGITS_MIN = 6, 3  # of a distinctive reference
_PARTS_MAX = 8  # how many of a text's parts a reference may span
# Hyphens, slashes and dots do not end a word, because DEP-4471-02 is not DEP-4471.
_WORD = re.compile(r"[^\s|:;,=()\[\]*]+")
_PART = re.compile(r"(?:[^\W_]|[\u0300-\u036f])+")
_NUMBER = re.compile(r"[0-9]+")
_DATE_FORMS = ("%d%m%Y", "%d%m%y", "%Y%m%d", "%y%m%d", "%m%d%Y", "%m%d%y", "%d%Y", "%m%Y", "%Y")


class Item(NamedTuple):
    """A bank line, or a ledger entry that issues or redeems e-money."""

    id: str
    day: date
    amount_minor: int
    reference: str
    text: str  # for a ledger entry, the name and number of the other account
    used_for: str = ""  # for a bank line, the normalised reference of the float that was requested from it

    @property
    def is_interest(self) -> bool:
        return self.used_for.startswith(FOR_INTEREST)


Pair = tuple[Item, Item]  # a bank line and a ledger entry


def is_distinctive(key: str, day: date, amount_minor: int) -> bool:
    """Return whether a normalised reference can identify one payment: not "Cash deposit", a date or the amount."""
    digits = "".join(filter(str.isdigit, key))
    if len(key) < _CHARACTERS_MIN or len(digits) < _DIGITS_MIN or not digits.strip("0"):
        return False
    is_labelled = len(key) - len(digits) > 4  # A bank's prefix, such as FT, is shorter than a word such as "Deposit".
    if is_labelled and digits.rstrip("0") == str(abs(amount_minor)).rstrip("0"):
        return False
    days = (day + timedelta(days=offset) for offset in range(-MATCH_DAYS_MAX, MATCH_DAYS_MAX + 1))
    return len(digits) > 8 or not any(digits == f"{one:{form}}" for one in days for form in _DATE_FORMS)


def whole_references(line: Item) -> set[str]:
    """Return the normal forms of the line's reference, of its whole text, and of each word of its text."""
    words = _WORD.findall(unicodedata.normalize("NFKC", line.text))
    return {normalise(one) for one in (line.reference, line.text, *words)} - {""}


def distinctive_references(item: Item) -> set[str]:
    return {key for key in whole_references(item) if is_distinctive(key, item.day, item.amount_minor)}


def reference_in_text(line: Item) -> str:
    """Return the only distinctive word of the line's text that has both letters and digits, or else ""."""
    words = {one for one in _WORD.findall(line.text) if any(map(str.isalpha, one))}
    found = [one for one in words if is_distinctive(normalise(one), line.day, line.amount_minor)]
    return found[0] if len(found) == 1 else ""


def mentioned(item: Item) -> set[str]:
    """Return every normalised reference that occurs in the item, even as a part of a longer one."""
    parts = _PART.findall(f"{item.reference} {item.text}")
    runs = (parts[first : first + count] for first in range(len(parts)) for count in range(1, _PARTS_MAX + 1))
    return {item.used_for, *whole_references(item), *(normalise("".join(run)) for run in runs)} - {""}


def related(line: Item, entries: Iterable[Item]) -> list[Item]:
    """Return the entries of any amount that share a distinctive reference with the line."""
    in_line, whole, found = mentioned(line), distinctive_references(line), []
    for entry in entries:
        key, parts = normalise(entry.reference), _PART.findall(entry.reference)
        is_in_line = key in in_line and _identifies(key, entry)
        extends_line = any(own in key for own in whole) and any(
            normalise("".join(parts[:count])) in whole for count in range(1, len(parts))
        )
        if (entry.amount_minor > 0) == (line.amount_minor > 0) and (is_in_line or extends_line):
            found.append(entry)
    return found


def linked(lines: Iterable[Item], entries: Iterable[Item]) -> list[Pair]:
    """Return the pairs in which the float was requested from that very line."""
    by_key = {(line.used_for, line.amount_minor): line for line in lines if line.used_for}
    found = ((by_key.get((normalise(entry.reference), entry.amount_minor)), entry) for entry in entries if by_key)
    pairs = [(line, entry) for line, entry in found if line and not only_resembles(line, entry.reference)]
    return _without_rivals(pairs)


def matches(lines: Sequence[Item], entries: Sequence[Item]) -> list[Pair]:
    """Return the pairs that match automatically by their reference."""
    by_key = defaultdict(list)
    for entry in entries:
        by_key[normalise(entry.reference), entry.amount_minor].append(entry)
    amounts_minor = {entry.amount_minor for entry in entries}
    pairs = [
        (line, entry)
        for line in lines if line.amount_minor in amounts_minor
        for key in whole_references(line)
        for entry in by_key.get((key, line.amount_minor), ())[:2]
        if _identifies(key, entry) and not only_resembles(line, entry.reference)
    ]  # fmt: skip
    return [pair for pair in _without_rivals(pairs) if not pair[0].used_for and _days_apart(*pair) <= MATCH_DAYS_MAX]


def only_resembles(line: Item, reference: str) -> bool:
    """Return whether the line has a reference with the same normal form but other numbers, as 1/23 and 12/3 have."""
    key, numbers = normalise(reference), _NUMBER.findall(reference)
    own = [_NUMBER.findall(one) for one in (line.reference, *_WORD.findall(line.text)) if normalise(one) == key]
    return numbers not in own and any(len(one) == len(numbers) for one in own)


def _identifies(key: str, entry: Item) -> bool:
    """An account's own number, as in "Agent 20001", is on all of its deposits and identifies none."""
    is_account = "".join(filter(str.isdigit, key)) in entry.text.split()
    return not is_account and is_distinctive(key, entry.day, entry.amount_minor)


def suggestions(lines: Sequence[Item], entries: Sequence[Item]) -> list[Pair]:
    """Return the likeliest entry of the same amount for each line: by a similar reference, or else by a near day."""
    by_amount = defaultdict(list)
    for entry in entries:
        by_amount[entry.amount_minor].append((entry, normalise(entry.reference)))
    ranked = sorted(
        (key not in keys, _days_apart(line, entry), line, entry)
        for line, keys in ((one, mentioned(one)) for one in lines if one.amount_minor in by_amount)
        for entry, key in by_amount[line.amount_minor]
        if _days_apart(line, entry) <= SUGGESTION_DAYS_MAX
    )
    pairs, taken = list[Pair](), set[tuple[str, str]]()
    for is_unnamed, days, line, entry in ranked:
        both = {("line", line.id), ("entry", entry.id)}
        if not taken & both and (days <= MATCH_DAYS_MAX or not is_unnamed):
            pairs.append((line, entry))
            taken |= both
    return pairs


def _days_apart(line: Item, entry: Item) -> int:
    return abs((line.day - entry.day).days)


def _without_rivals(pairs: list[Pair]) -> list[Pair]:
    lines, entries = Counter(line.id for line, _ in pairs), Counter(entry.id for _, entry in pairs)
    return [(line, entry) for line, entry in pairs if lines[line.id] == entries[entry.id] == 1]
