"""This module reads SWIFT MT940 bank statements.

The mt-940 library parses the fields. It keeps only one pair of balances for each call, so this module gives it one page
at a time, and checks that no entry lies outside a page.
"""

from __future__ import annotations

import logging
import re
from datetime import date
from decimal import InvalidOperation
from typing import Any

import mt940

from console.finance.bank.statement import (
    STATEMENTS_MAX,
    TEXT_CHARACTERS_MAX,
    BankLine,
    Page,
    Statement,
    account_form,
    check_line_count,
)
from kibubu_client.amounts import whole_minor
from kibubu_client.bank_references import REVERSAL, kind_of_line
from kibubu_client.currencies import CURRENCIES
from kibubu_client.operator import CURRENCY_RULE
from kibubu_shared.process.saved_text import unicode_encoding
from kibubu_shared.tables.problems import TableError, quoted
from kibubu_shared.tables.text_files import HEAD_BYTES
from kibubu_shared.tables.values import AMOUNT_MINOR_MAX, cleaned

_ACCOUNT_FIELD = re.compile(rb"(?:^|[\r\n])[ \t]*:25[A-Z]?:")
_OTHER_FIELD = re.compile(rb"[\r\n][ \t]*:(?:60[FM]?|61|28C?):")
_FIELD = re.compile(r"[ \t]*:([0-9]{2}[A-Z]?|NS):[ \t]*(.*)")
# The standard demands a decimal comma. The library would silently drop the digits after a point.
_DECIMAL_POINT = re.compile(r"^([0-9 ]{0,10}R?[CD](?:[0-9]{6}[A-Z]{3}|[A-Z])?[0-9]+)\.", re.IGNORECASE)
_BALANCE = re.compile(r"[CD][0-9]{6}[A-Z]{3}[0-9]+(?:,[0-9]*)?(?![0-9.,])", re.IGNORECASE)
_SUBFIELD = re.compile(r"\?[0-9]{2}")  # German banks divide the description with ?20, ?21 and so on
_LINE_CHARACTERS = 65  # a description is wrapped at this length, even within a word
_NO_REFERENCE = ("", "NONREF", "NOREF", "NOTPROVIDED")
_OPTIONS = mt940.Options.all()  # among them, the right sign for a reversed credit
_TAGS: dict[int | str, mt940.tags.Tag] = {61: mt940.tags.StatementGLS()}  # allows references of any length
logging.getLogger("mt940").setLevel(logging.CRITICAL)  # it would log the contents of a faulty statement

Field = tuple[int, str, list[str]]  # the line number, the tag and the lines of the value


def is_mt940(content: bytes) -> bool:
    head = content[:HEAD_BYTES].replace(b"\0", b"")
    return bool(_ACCOUNT_FIELD.search(head) and _OTHER_FIELD.search(head))


def mt940_pages(content: bytes) -> list[Page]:
    """Return the file's pages, each checked against its balances. Raises TableError."""
    pages: list[Page] = []
    account, page = "", list[Field]()
    fields = _fields(content)
    check_line_count(sum(tag == "61" for _, tag, _ in fields))
    if sum(tag[:2] == "60" for _, tag, _ in fields) > STATEMENTS_MAX:
        raise TableError(f"a file has at most {STATEMENTS_MAX:,} statements")
    for field in fields:
        number, tag, value = field
        if page and tag[:2] in ("25", "60"):
            break
        if tag[:2] == "25":
            account = account_form(value[0])
        elif not page and tag[:2] in ("61", "62"):
            raise TableError(
                f"line {number}: there is no opening balance, :60F:, before it: it must be a statement, MT940, and "
                "not an intraday report, MT942"
            )
        elif page or tag[:2] == "60":
            page.append(field)
            if tag[:2] == "62":
                pages.append(_page(account, page))
                page = []
    if page:
        raise TableError(f"line {page[0][0]}: this statement has no closing balance, :62F:. Is the file incomplete?")
    if not pages:
        raise TableError("the file has no opening balance, :60F:, so it is not an MT940 statement")
    return pages


def _fields(content: bytes) -> list[Field]:
    try:
        text = content.decode(unicode_encoding(content))
    except UnicodeDecodeError:  # The figures and references are ASCII, so another code page can only garble a name.
        text = content.decode("cp1252", "replace")
    fields: list[Field] = []
    for number, line in enumerate(re.split(r"\r\n|\r|\n", text), 1):
        if found := _FIELD.fullmatch(line):
            fields.append((number, found[1], [found[2]]))
        elif fields and line.strip():
            fields[-1][2].append(line)
    return fields


def _page(account: str, fields: list[Field]) -> Page:
    if not account:
        raise TableError(f"line {fields[0][0]}: the statement must name its account in :25:")
    first_day, currency, opening_minor = _balance(fields[0])
    last_day, closing_currency, closing_minor = _balance(fields[-1])
    if closing_currency != currency:
        raise TableError(f"line {fields[-1][0]}: must be in {currency}, is in {closing_currency}")
    entries: list[tuple[Field, list[str]]] = []
    for field in fields[1:-1]:
        if field[1] == "61":
            entries.append((field, []))
        elif entries:
            entries[-1][1].extend(field[2])
    lines = [line for entry, words in entries if (line := _line(entry, words, currency, last_day)).amount_minor]
    days = [first_day, last_day, *(line.day for line in lines)]
    statement = Statement(account, currency, min(days), max(days), opening_minor, closing_minor, lines)
    try:
        statement.check()
    except TableError as error:
        raise TableError(f"line {fields[-1][0]}: {error}") from None
    return Page(statement, continues_earlier=fields[0][1] == "60M", is_continued=fields[-1][1] == "62M")


def _balance(field: Field) -> tuple[date, str, int]:
    number, _, value = field
    text = _DECIMAL_POINT.sub(r"\1,", value[0].strip())
    if not _BALANCE.match(text):
        raise TableError(f"line {number}: must be a balance such as C270131KES1500,00, is {quoted(text)}")
    balance = _parsed(number, "60F", text).data["final_opening_balance"]
    currency = balance.amount.currency.upper()
    if currency not in CURRENCIES:
        raise TableError(f"line {number}: is in {quoted(currency)}, which must be {CURRENCY_RULE}")
    return date.fromordinal(balance.date.toordinal()), currency, _minor(number, balance.amount, currency)


def _line(entry: Field, description: list[str], currency: str, closing_day: date) -> BankLine:
    number, _, (first, *more) = entry
    if more and first.rstrip()[-1:].isalpha() and "," not in first and len(first) < 15:  # wrapped before its amount
        first = first.rstrip() + more.pop(0)
    data = _parsed(number, "61", _DECIMAL_POINT.sub(r"\1,", first.strip()))[0].data
    # Without a booking date there is only the value date, which may lie after the statement's end.
    day = data.get("entry_date") or min(data["date"], closing_day)
    own_reference, _, name = (data["customer_reference"] or "").strip().partition("  ")  # some banks append a name
    named = [cleaned(one or "") for one in (own_reference, data["bank_reference"])]
    references = [one for one in named if one.upper() not in _NO_REFERENCE] or [""]
    unwrapped = "".join(line if len(line) == _LINE_CHARACTERS else f"{line} " for line in description)
    text = cleaned(" ".join((*references[1:], name, _SUBFIELD.sub(" ", unwrapped), *more)))
    return BankLine(
        date.fromordinal(day.toordinal()),
        _minor(number, data["amount"], currency),
        references[0][:TEXT_CHARACTERS_MAX],
        text[:TEXT_CHARACTERS_MAX],
        bank_reference="" if named[1].upper() in _NO_REFERENCE else named[1],
        kind=REVERSAL if data["status"].upper().startswith("R") else kind_of_line(data["id"] or ""),
        value_day=date.fromordinal(data["date"].toordinal()) if data["date"] > day else None,
    )


def _parsed(number: int, tag: str, value: str) -> mt940.models.Transactions:
    """Parse one field. `mt940.parse` is not used, because it opens a file if the text happens to be a path."""
    parsed = mt940.models.Transactions(tags=_TAGS, options=_OPTIONS)
    try:
        parsed.parse(f":{tag}:{value}")
    except RuntimeError, ValueError, InvalidOperation:
        raise TableError(f"line {number}: has no valid date, C or D, and amount: {quoted(value)}") from None
    return parsed


def _minor(number: int, amount: Any, currency: str) -> int:
    minor = whole_minor(amount.amount, CURRENCIES[currency].exponent)
    if minor is None or abs(minor) > AMOUNT_MINOR_MAX:
        raise TableError(f"line {number}: must be an amount in {currency}, is {amount.amount}")
    return minor
