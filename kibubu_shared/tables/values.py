"""Parses the values in table cells.

No parser guesses. An invalid or ambiguous value raises ValueError, whose message shows the value and how to correct it.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterable
from contextlib import suppress
from datetime import date
from decimal import Decimal

from kibubu_client.amounts import AMOUNT_CHARACTERS_MAX, currencies_named, readings, whole_minor, without_currency
from kibubu_client.currencies import currency_of
from kibubu_client.operator import CURRENCY_RULE
from kibubu_shared.tables.header import folded
from kibubu_shared.tables.problems import quoted

AMOUNT_MINOR_MAX = 10**14
EXPONENT = re.compile(r"[0-9]+(?:[.,][0-9]+)?[Ee][+-]?[0-9]{1,2}")
_DIGITS = re.compile(r"[0-9](?:[0-9.,' ]*[0-9])?")
_INVISIBLE = re.compile(r"[\x00\xad\u200b-\u200f\u202a-\u202e\u2060\u2066-\u2069\ufeff]")
_CLEAN = re.compile(r"(?!['=])[!-~]+(?: [!-~]+)*")  # matches nearly every cell
_WHOLE = re.compile(r"[0-9]{1,9}")  # matches most amounts
_KEPT_AS_TEXT = re.compile(r"""'([=+@-].*|[0-9]+)|="([^"]*)\"""")
_DATE = re.compile(r"(\w+)[-/. ]+(\w+)[-/., ]+([0-9]{1,4})(?:[T ]0?0:00(?::00)?)?", re.ASCII)
_MONTHS = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")


class AmbiguousError(ValueError):
    """The text has two possible meanings."""


def cleaned(cell: str) -> str:
    """Normalise a cell's spaces and Unicode, and remove the escapes that make a spreadsheet treat it as text."""
    if _CLEAN.fullmatch(cell):
        return cell
    text = " ".join(unicodedata.normalize("NFC", _INVISIBLE.sub("", cell)).split())
    kept = _KEPT_AS_TEXT.fullmatch(text)
    return (kept[1] or kept[2]) if kept else text


def as_text(cell: str) -> str:
    """Escape a cell for CSV output so that it cannot run as a formula. `cleaned` removes the escape again."""
    return f"'{cell}" if cell.startswith(("=", "+", "-", "@")) else cell


def decimal_mark_of(cells: Iterable[str], separator: str) -> str:
    """Return the decimal mark on which a column's unambiguous numbers agree, or "" if it is unknown.

    If there are no such numbers, a comma separator implies a decimal point, because spreadsheets with decimal commas
    write semicolons.
    """
    marked = (cell for cell in cells if not cell.isdecimal())
    numbers = (found[0] for cell in marked if (found := _DIGITS.search(cell[:AMOUNT_CHARACTERS_MAX])))
    marks = {mark for found in map(readings, numbers) if len(found) == 1 for mark in found}
    if not marks and separator == ",":
        return "."
    return marks.pop() if len(marks) == 1 else ""


def number(text: str, decimal_mark: str) -> Decimal | None:
    """Parse a number, or return None if `text` is not one. Raise AmbiguousError if it has two readings."""
    if len(text) <= AMOUNT_CHARACTERS_MAX and EXPONENT.fullmatch(text):
        return Decimal(text.replace(",", "."))
    found = readings(text)
    if len(set(found.values())) < 2:
        return next(iter(found.values()), None)
    # No currency has three decimals, so 5.000 among amounts like 49.50 is reported as ambiguous, not read as five.
    if decimal_mark and decimal_mark not in text:
        return found[decimal_mark]
    small, large = sorted(found.values())
    raise AmbiguousError(f"{quoted(text)} may be {large} or about {small:.2f}: write one of these")


def amount_minor(text: str, letters: str, decimal_mark: str) -> int:
    exponent = currency_of(letters).exponent
    if _WHOLE.fullmatch(text):
        return int(text) * int(10**exponent)
    units = number(without_currency(text, letters), decimal_mark)
    minor = None if units is None else whole_minor(units, exponent)
    if minor is None:
        form = (
            f"with at most {exponent} decimals, such as 500 or 49.50" if exponent else "without decimals, such as 500"
        )
        raise ValueError(f"{quoted(text)} is not a valid amount: write {letters} {form}")
    if minor > AMOUNT_MINOR_MAX:
        raise ValueError(f"{quoted(text)} is more than the ledger can hold")
    return minor


def whole(text: str, least: int, most: int) -> int:
    found = number(text.removeprefix("-"), ".")
    if found is not None and text.startswith("-"):
        found = -found
    if found is None or not least <= found <= most or found != int(found):
        raise ValueError(f"must be a whole number from {least} to {most}, is {quoted(text)}")
    return int(found)


def currency(text: str) -> str:
    named = currencies_named(text)
    if len(named) != 1:
        rule = f"one of {', '.join(named)}" if named else CURRENCY_RULE
        raise ValueError(f"must be {rule}, is {quoted(text)}")
    return named[0]


def choice(text: str, choices: dict[str, frozenset[str]]) -> str:
    """Return the choice that `text` names, or raise ValueError. `choices` maps each choice to its other spellings."""
    word = folded(text)
    for name, others in choices.items():
        if word == folded(name) or word in others:
            return name
    raise ValueError(f"must be one of {', '.join(choices)}, is {quoted(text)}")


def day(text: str) -> date:
    found = _DATE.fullmatch(text)
    first, second, third = found.groups() if found else ("", "", "")
    is_year_first = len(third) < 4
    days = set()
    for year, month, of_month in (
        [(first, second, third)] if is_year_first else [(third, second, first), (third, first, second)]
    ):
        with suppress(ValueError, OverflowError):
            number = int(month) if month.isdecimal() else _MONTHS.index(month[:3].lower()) + 1
            days |= {date(int(year), number, int(of_month))} if len(year) == 4 else set()
    if len(days) > 1:
        raise AmbiguousError(f"{quoted(text)} may be {min(days)} or {max(days)}: write one of these")
    if not days:
        raise ValueError(f"must be a day such as 2027-01-31, is {quoted(text)}")
    return days.pop()
