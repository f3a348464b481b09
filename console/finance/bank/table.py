"""This module reads a bank statement from a CSV file or a workbook.

The running balance verifies each line's sign, decimal mark and order, and that no line is missing.
"""

from __future__ import annotations

import re
from datetime import date
from functools import cache
from itertools import pairwise
from pathlib import Path

from console.finance.bank.statement import TEXT_CHARACTERS_MAX, BankLine, Statement, check_line_count
from kibubu_client.amounts import currencies_named
from kibubu_tables import values
from kibubu_tables.header import Column, folded, name_and_unit, spellings
from kibubu_tables.problems import TableError, quoted
from kibubu_tables.table import Line, ReadOptions, Table, read_table, says_total

DAY = Column(
    "date", "transaction date, trans date, tran date, txn date, booking date, posting date, post date, tarehe, "
    "date d'opération, date opération, date comptable", is_needed=True,
)  # fmt: skip
BALANCE = Column(
    "balance", "running balance, book balance, ledger balance, closing balance, salio, solde", is_needed=True
)
AMOUNT = Column("amount", "transaction amount, kiasi, montant")
CREDIT = Column("credit", "credits, credit amount, money in, paid in, deposit, deposits, amana")
DEBIT = Column("debit", "debits, debit amount, money out, paid out, withdrawal, withdrawals, withdrawn, kutoa")
REFERENCE = Column("reference", "ref, ref no, reference number, bank reference, transaction reference, kumbukumbu")
TEXT = Column(
    "description", "details, transaction details, narrative, narration, particulars, remarks, maelezo, libellé"
)
CURRENCY = Column("currency", "ccy, currency code, sarafu, devise")
_SIDES = dict.fromkeys(("c", "cr", "credit", "crdt"), 1) | dict.fromkeys(("d", "dr", "debit", "dbit"), -1)
_CARRIED = spellings(
    "opening balance, closing balance, balance brought forward, balance carried forward, brought forward, "
    "carried forward, balance b/f, balance c/f, b/f, c/f, salio anzia, solde initial, solde final, ancien solde, "
    "nouveau solde"
)
_SIGNED = (
    (-1, re.compile(r"([^0-9]*)[-−–] ?([^-−–]+(?:/-)?)")),
    (-1, re.compile(r"([^0-9]*)\((.+)\)(.*)")),
    (-1, re.compile(r"(.*[^/ ]) ?[-−–]")),
    (-1, re.compile(r"(.+?) ?dr\.?|dr\.? ?(.+)", re.IGNORECASE)),
    (1, re.compile(r"(.+?) ?cr\.?|cr\.? ?(.+)|([^0-9]*)\+ ?(.+)", re.IGNORECASE)),
)
_CELL_CHARACTERS_MAX = 60  # the patterns see at most this much of a date or an amount
_TIME = re.compile(
    r"[T ]+[0-9]{1,2}:[0-9]{2}(?::[0-9]{2}(?:\.[0-9]+)?)? ?(?:[ap]m|Z|[+-][0-9:]{4,5})?\Z", re.IGNORECASE
)
_SLASHED = re.compile(r"([0-9]{1,2})[-/.]([0-9]{1,2})[-/.]([0-9]{2}|[0-9]{4})")
_SHORT_YEAR = re.compile(r"([0-9]{1,2})[- /]?([A-Za-z]{3,9})[- /]?(?:20)?([0-9]{2})")
_COMPACT = re.compile(r"(20[0-9]{2})([01][0-9])([0-3][0-9])")
_NOTHING = ("", "-", "–")


def read_bank_table(path: Path, bank_account: str, currency: str, saved: ReadOptions, order: str = "") -> Statement:
    """Return the statement in a table.

    `order` is "day" or "month", whichever comes first in 03/04/2027, or "" to detect it from the file. Raises
    TableError.
    """
    table = read_table(path, (DAY, BALANCE, AMOUNT, CREDIT, DEBIT, REFERENCE, TEXT, CURRENCY), saved)
    if AMOUNT not in table.places and not (CREDIT in table.places and DEBIT in table.places):
        raise TableError(f"line {table.header.line}: must have a column amount, or the two columns credit and debit")
    reader = _Reader(table, currency, saved, order)
    read = [one for line in reader.lines if (one := reader.read(line)) is not None]
    table.check()
    if not read:
        raise TableError("the file has no rows")
    broken, broken_backwards = _first_break(read), _first_break(read[::-1])
    if not (broken or broken_backwards) and read[0][1].day == read[-1][1].day and _ends(read) != _ends(read[::-1]):
        raise TableError(
            "the balances fit whether the newest line is the first or the last: export a statement that "
            "covers more days"
        )
    if (broken and not broken_backwards) or (not broken_backwards and read[0][1].day > read[-1][1].day):
        read.reverse()  # the file has the newest line first
    elif broken:
        number = broken_backwards if read[0][1].day > read[-1][1].day else broken
        raise TableError(
            f"line {number}, balance: does not equal the previous balance plus this line's amount: is a line missing?"
        )
    days, lines = [line.day for _, line, _ in read], [line for _, line, _ in read if line.amount_minor]
    return Statement(bank_account, currency, min(days), max(days), *_ends(read), lines)


def _ends(read: list[tuple[int, BankLine, int]]) -> tuple[int, int]:
    """Return the opening and the closing balance."""
    return read[0][2] - read[0][1].amount_minor, read[-1][2]


def _first_break(read: list[tuple[int, BankLine, int]]) -> int:
    """Return the number of the first line whose balance does not add up, or 0."""
    breaks = (number for (_, _, before), (number, line, after) in pairwise(read) if before + line.amount_minor != after)
    return next(breaks, 0)


class _Reader:
    def __init__(self, table: Table, currency: str, saved: ReadOptions, order: str) -> None:
        self._table, self._currency = table, currency
        columns = [one for one in (BALANCE, AMOUNT, CREDIT, DEBIT) if one in table.places]
        for title in (table.header.titles[table.places[column]] for column in columns):
            if (unit := name_and_unit(title)[1]) and currency not in currencies_named(unit):
                raise TableError(f"line {table.header.line}: must be in {currency}, and a title is {quoted(title)}")
        # Footers and continuation lines of long descriptions have no figures.
        self.lines = [line for line in table.lines if any(table.text(line, one) not in _NOTHING for one in columns)]
        check_line_count(sum(self._is_movement(line) and self._is_dated(line) for line in self.lines))
        cells = {table.text(line, column) for line in self.lines for column in columns}
        self._mark = saved.decimal_mark or values.decimal_mark_of(cells, table.separator)
        self._side_at = self._place_of_side()
        days = {_without_time(text) for text in {table.text(line, DAY) for line in self.lines}}
        slashed = [found for text in days if (found := _SLASHED.fullmatch(text))]
        _check_years(slashed)
        shown = {name for name, at in (("day", 1), ("month", 2)) if any(int(found[at]) > 12 for found in slashed)}
        first = order or (shown.pop() if len(shown) == 1 else "")
        self._day = cache(lambda text: _day(text, first))

    def read(self, line: Line) -> tuple[int, BankLine, int] | None:
        """Return a line's number, its content and the balance after it.

        Returns None for an invalid line, a total, or a balance without a date.
        """
        table = self._table
        if not self._is_dated(line):
            is_row = self._is_movement(line) and table.text(line, BALANCE) and not table.text(line, DAY)
            if is_row and not any(map(says_total, line.cells)):
                table.refuse(line, DAY, "is empty: each line must have a date")
            return None
        day = table.value(line, DAY, lambda text: self._day(_without_time(text)))
        balance_minor = table.value(line, BALANCE, self._signed_minor)
        amount_minor = self._amount_minor(line) if self._is_movement(line) else 0
        if (named := table.text(line, CURRENCY)) and self._currency not in currencies_named(named):
            table.refuse(line, CURRENCY, f"must be {self._currency}, is {quoted(named)}")
        if not amount_minor and self._has_lost_its_amount(line):
            table.refuse(line, AMOUNT, "is empty")
        if day is None or balance_minor is None:
            return None
        reference, text = (table.text(line, column)[:TEXT_CHARACTERS_MAX] for column in (REFERENCE, TEXT))
        return line.number, BankLine(day, amount_minor, reference, text), balance_minor

    def _is_dated(self, line: Line) -> bool:
        text = self._table.text(line, DAY)
        return any(map(str.isdigit, text)) and not (text[0].isalpha() and says_total(text))

    def _is_movement(self, line: Line) -> bool:
        """Return whether the line moves money.

        Some banks also write the balance brought forward in the credit column.
        """
        text = self._table.text(line, TEXT)
        has_amount = any(self._table.text(line, column) not in _NOTHING for column in (AMOUNT, CREDIT, DEBIT))
        return has_amount and folded(text) not in _CARRIED

    def _has_lost_its_amount(self, line: Line) -> bool:
        """Return whether a transaction's amount is missing, which the balances cannot reveal for the oldest line.

        A balance brought forward has no amount either, but also no reference.
        """
        if any(self._table.text(line, column) for column in (AMOUNT, CREDIT, DEBIT)):
            return False
        return (
            any(map(str.isdigit, self._table.text(line, REFERENCE)))
            and folded(self._table.text(line, TEXT)) not in _CARRIED
        )

    def _place_of_side(self) -> int | None:
        """Return the index of the column that says CR or DR beside an unsigned amount.

        It is found by content, because its title varies.
        """
        movements = [line for line in self.lines if self._is_movement(line) and self._is_dated(line)]
        for at in self._table.unread():
            if all(at < len(line.cells) and folded(line.cells[at]) in _SIDES for line in movements):
                return at
        return None

    def _amount_minor(self, line: Line) -> int:
        if CREDIT in self._table.places and DEBIT in self._table.places:
            return self._minor(line, CREDIT) - abs(self._minor(line, DEBIT))
        minor = self._minor(line, AMOUNT)
        return minor if self._side_at is None else abs(minor) * _SIDES[folded(line.cells[self._side_at])]

    def _minor(self, line: Line, column: Column) -> int:
        is_empty = self._table.text(line, column) in _NOTHING
        return 0 if is_empty else self._table.value(line, column, self._signed_minor) or 0

    def _signed_minor(self, text: str) -> int:
        """Parse a signed amount. -500, 500-, (500) and 500 DR are the same, and 500/- is five hundred shillings."""
        sign = 1
        if not (text[:1].isdigit() and text[-1].isdigit()) and len(text) <= _CELL_CHARACTERS_MAX:
            for its_sign, form in _SIGNED:
                if parts := form.fullmatch(text):
                    sign, text = its_sign, "".join(parts.groups("")).strip()
                    break
        try:
            return sign * values.amount_minor(text, self._currency, self._mark)
        except values.AmbiguousError as error:
            raise ValueError(f"{str(error).rpartition(':')[0]}: choose the decimal mark in the form") from error


def _without_time(text: str) -> str:
    return _TIME.sub("", text[:_CELL_CHARACTERS_MAX])


def _check_years(slashed: list[re.Match[str]]) -> None:
    """Raise TableError if the year may come first: 26-12-01 and 26-12-02 are more likely two days of December than the
    26th in two years.
    """
    short = [found for found in slashed if len(found[3]) == 2]
    if len({found[3] for found in short}) > 1 and len({found[1] for found in short}) == 1:
        raise TableError(
            f"in {quoted(min(found[0] for found in short))} the year may be first or last: write it in full"
        )


def _day(text: str, order: str) -> date:
    if found := _SLASHED.fullmatch(text):
        first, second, year = int(found[1]), int(found[2]), int(found[3]) + 2000 * (len(found[3]) == 2)
        if order:
            try:
                return date(year, *((second, first) if order == "day" else (first, second)))
            except ValueError:
                raise ValueError(f"{quoted(text)} is not a valid date if the {order} comes first") from None
        text = f"{first}/{second}/{year}"
    elif found := _SHORT_YEAR.fullmatch(text):
        text = found.expand(r"\1 \2 20\3")
    elif found := _COMPACT.fullmatch(text):
        text = "-".join(found.groups())
    try:
        return values.day(text)
    except values.AmbiguousError as error:
        raise ValueError(f"{str(error).partition(':')[0]}: choose in the form whether the day comes first") from error
