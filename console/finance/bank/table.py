"""This module reads a bank statement from a table, with a given layout.

The balances verify the signs, the decimal mark and the order of the lines, and that no line is missing. They come from
the table's balance column, from its opening and closing rows, or from the user. All that are given must agree.
"""

from __future__ import annotations

import re
from bisect import bisect
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from datetime import date
from functools import cache
from typing import NamedTuple, TypeVar

from console.finance.bank.layout import (
    AMOUNT,
    BALANCE,
    CREDIT,
    CURRENCY,
    DATE,
    DEBIT,
    DESCRIPTION,
    IGNORED,
    MONEY,
    REFERENCE,
    SIDE,
    Grid,
    Layout,
    cell,
)
from console.finance.bank.statement import TEXT_CHARACTERS_MAX, BankLine, Statement, check_line_count
from kibubu_client.amounts import currencies_named
from kibubu_shared.admin.money import money
from kibubu_shared.tables import values
from kibubu_shared.tables.header import folded, name_and_unit, spellings
from kibubu_shared.tables.problems import Problem, TableError, quoted
from kibubu_shared.tables.table import Line, says_total

Value = TypeVar("Value")
_OPENING, _CLOSING = "opening", "closing"
_LABELS = {
    _OPENING: tuple(spellings(
        "opening balance, opening bal, beginning balance, starting balance, previous balance, balance brought forward, "
        "brought forward, balance b/f, bal b/f, bal b/fwd, salio anzia, solde initial, ancien solde, solde précédent, "
        "saldo inicial, saldo anterior"
    )),
    _CLOSING: tuple(spellings(
        "closing balance, closing bal, ending balance, balance carried forward, carried forward, balance c/f, bal c/f, "
        "bal c/fwd, salio la mwisho, solde final, nouveau solde, saldo final"
    )),
}  # fmt: skip
_WHOLE_LABELS = {label: end for end, labels in _LABELS.items() for label in labels} | {"bf": _OPENING, "cf": _CLOSING}
_DIGIT = re.compile(r"[0-9]")


@dataclass(frozen=True, slots=True)
class Given:
    """What the user enters because the table does not show it."""

    opening_minor: int | None = None
    closing_minor: int | None = None
    first_day: date | None = None
    last_day: date | None = None


class _Row(NamedTuple):
    number: int
    line: BankLine  # its amount is 0 if the row only states a balance
    balance_minor: int | None


class _Stated(NamedTuple):
    """An opening or closing balance."""

    end: str
    number: int  # of its line, or 0 if the user entered it
    minor: int
    day: date | None = None


class TableReader:
    """Parses the rows of a table. `statement` then checks them against the balances."""

    def __init__(self, grid: Grid, layout: Layout, currency: str) -> None:
        """Raises TableError if the layout is incomplete or a cell is invalid."""
        self._grid, self._layout, self._currency = grid, layout, currency
        self._places = {role: at for at, role in enumerate(layout.roles)}
        self._check_layout()
        figures = {self._text(line, role) for line in grid.dated for role in (*MONEY, BALANCE)}
        if not grid.dated:
            figures = {text for line in (*grid.above, *grid.lines) for text in line.cells if values.is_number(text)}
        self._mark = layout.decimal_mark or values.decimal_mark_of(figures, grid.separator)
        self.date_order = layout.date_order or values.order_of({self._text(line, DATE) for line in grid.dated})
        self._day = cache(lambda text: values.day_of(text, self.date_order))
        debit_signs = Counter(
            values.split_sign(text)[0] for line in grid.dated if self._has_figure(text := self._text(line, DEBIT))
        )
        self._debit_sign = 1 if 2 * debit_signs[-1] > debit_signs.total() else -1
        self._problems: list[Problem] = []
        self._choices_asked: set[str] = set()
        self._rows: list[_Row] = []
        self._stated: list[_Stated] = []
        self.skipped: list[Line] = []  # the lines below the header that are neither movements nor balances
        self._read_all()
        if self._problems:
            raise TableError(sorted(self._problems))
        check_line_count(len(self.lines))

    @property
    def lines(self) -> list[BankLine]:
        """The movements, in the file's order."""
        return [row.line for row in self._rows if row.line.amount_minor]

    def _check_layout(self) -> None:
        grid, roles = self._grid, Counter(self._layout.roles)
        for role, count in roles.items():
            if count > 1 and role not in (DESCRIPTION, IGNORED):
                raise TableError(f"only one column can be the {role}")
        if any(any(map(values.is_number, line.cells)) for line in grid.lines) and not roles[DATE]:
            raise TableError("choose the column that has the date")
        if grid.dated and [roles[role] for role in MONEY] not in ([1, 0, 0], [0, 1, 1]):
            raise TableError("choose either one column for the amount, or one for money in and one for money out")
        if roles[SIDE] and not roles[AMOUNT]:
            raise TableError("a column that says in or out needs a single amount column")
        for title in map(grid.title, self._layout.places(*MONEY, BALANCE)):
            if (unit := name_and_unit(title)[1]) and self._currency not in currencies_named(unit):
                raise TableError(f"the amounts must be in {self._currency}, and a column's title is {quoted(title)}")

    def _read_all(self) -> None:
        lines, above = [*self._grid.above, *self._grid.lines], len(self._grid.above)
        dated = [line for line in self._grid.lines if self._is_dated(line)]
        last_number = dated[-1].number if dated else 0
        is_ragged = any(len(line.cells) <= len(self._grid.titles) for line in dated)
        used, continued = 0, 0  # the numbers of the last line that held a summary's figures, and of the last row's end
        for at, line in enumerate(lines):
            if line.number == used:
                continue
            below = lines[at + 1] if at + 1 < len(lines) else None
            if holder := self._read_stated(line, below, is_in_table=at >= above):
                used = holder.number
            elif at < above:
                has_amount = any(values.is_number(self._text(line, role)) for role in MONEY)
                if has_amount and values.is_date(self._text(line, DATE)):
                    self._refuse(line, DATE, "the line looks like a row, but is above the header: move it below")
            elif self._is_dated(line) and (self._has_amount(line) or self._text(line, BALANCE) not in values.NOTHING):
                if is_ragged and len(line.cells) > len(self._grid.titles) and self._grid.separator == ",":
                    self._refuse(line, AMOUNT, "the line has more fields than the header: are quotation marks missing?")
                self._read_row(line)
                continued = line.number
            elif line.number == continued + 1 and self._rows and self._is_only_text(line):
                row, continued = self._rows[-1], line.number
                text = " ".join(filter(None, (row.line.text, *line.cells)))[:TEXT_CHARACTERS_MAX]
                self._rows[-1] = row._replace(line=row.line._replace(text=text))
            elif self._has_lost_its_date(line, last_number):
                self._refuse(line, DATE, "is empty: each line must have a date")
            else:
                self.skipped.append(line)

    def _read_row(self, line: Line) -> None:
        day = self._value(line, DATE, self._day)
        balance_minor = None if self._text(line, BALANCE) in values.NOTHING else self._minor(line, BALANCE)
        if (named := self._text(line, CURRENCY)) and self._currency not in currencies_named(named):
            self._refuse(line, CURRENCY, f"must be {self._currency}, is {quoted(named)}")
        # The balances cannot reveal that the oldest line has lost its amount. A balance row has no reference.
        if not any(self._text(line, role) for role in MONEY) and _DIGIT.search(self._text(line, REFERENCE)):
            self._refuse(line, AMOUNT, "is empty")
        text = " ".join(filter(None, (cell(line, at) for at in self._layout.places(DESCRIPTION))))
        words = self._text(line, REFERENCE)[:TEXT_CHARACTERS_MAX], text[:TEXT_CHARACTERS_MAX]
        amount_minor = self._amount_minor(line)
        if day is not None:
            found = BankLine(day, amount_minor, *words, value_day=self._value_day(line, day))
            self._rows.append(_Row(line.number, found, balance_minor))

    def _value_day(self, line: Line, day: date) -> date | None:
        """Return the value date if it is after the booking date. Banks also leave it out, or omit its year."""
        with suppress(ValueError):
            if (at := self._grid.value_date_at) is not None and (found := self._day(cell(line, at))) > day:
                return found
        return None

    def _amount_minor(self, line: Line) -> int:
        if AMOUNT not in self._places:  # A debit whose sign differs from the rest of its column is a reversal.
            return self._minor(line, CREDIT) + self._debit_sign * self._minor(line, DEBIT)
        minor, word = self._minor(line, AMOUNT), self._text(line, SIDE)
        if SIDE not in self._places or not minor:
            is_inverted = self._layout.positive_means == DEBIT and not values.has_side(self._text(line, AMOUNT))
            return -minor if is_inverted else minor
        side = self._layout.side_of(word)
        if not side:
            self._refuse(line, SIDE, f"choose whether {quoted(word)} means money in or money out")
        elif side > 0 > minor:
            self._refuse(line, AMOUNT, f"is negative, but {quoted(word)} means money in")
        return side * abs(minor)

    def _read_stated(self, line: Line, below: Line | None, *, is_in_table: bool) -> Line | None:
        """Record the opening or closing balances that a line states, and return the last line that holds a figure."""
        is_dated = is_in_table and self._is_dated(line)
        if is_dated and self._has_amount(line):  # Some banks write the balance in the credit column too.
            ends = {at: _WHOLE_LABELS.get(folded(cell(line, at)), "") for at in self._layout.places(DESCRIPTION)}
        else:
            ends = {at: _end_named(text) for at, text in enumerate(line.cells)}
        ends, holder = {at: end for at, end in ends.items() if end}, None
        for at, end in ends.items():
            figures = [line.cells[at].rpartition(":")[2].strip(), *line.cells[at + 1 :]]
            if len(ends) == 1 and is_in_table and values.is_number(self._text(line, BALANCE)):
                figures = [self._text(line, BALANCE)]
            elif is_in_table and len(ends) == 1 and self._has_amount(line):
                self._state(end, line, self._amount_minor(line), is_dated)
                return line
            text, holder = next(filter(values.is_number, figures), ""), line
            if not text and below and not is_dated and not any(map(values.is_date, below.cells)):
                # This is a summary with titles above its figures.
                text, holder = cell(below, at), below
            if values.is_number(text):
                try:
                    self._state(end, line, values.signed_minor(text, self._currency, self._mark), is_dated)
                except ValueError as error:
                    self._refuse(line, f"{end} balance", str(error))
            else:
                holder = None
        return holder

    def _state(self, end: str, line: Line, minor: int, is_dated: bool) -> None:
        self._stated.append(_Stated(end, line.number, minor, self._value(line, DATE, self._day) if is_dated else None))

    def _text(self, line: Line, role: str) -> str:
        return cell(line, self._places.get(role, len(line.cells)))

    def _value(self, line: Line, role: str, read: Callable[[str], Value]) -> Value | None:
        try:
            return read(self._text(line, role))
        except ValueError as error:
            self._refuse(line, role, str(error))
            return None

    def _minor(self, line: Line, role: str) -> int:
        if self._text(line, role) in values.NOTHING:
            return 0
        return self._value(line, role, lambda text: values.signed_minor(text, self._currency, self._mark)) or 0

    def _refuse(self, line: Line, role: str, rule: str) -> None:
        choice = rule.partition(": choose ")[2]  # One choice in the preview answers all such lines.
        if not choice or choice not in self._choices_asked:
            self._problems.append(Problem(line.number, role, rule))
        self._choices_asked.add(choice)

    @staticmethod
    def _has_figure(text: str) -> bool:
        return any(digit in text for digit in "123456789")

    def _is_dated(self, line: Line) -> bool:
        text = self._text(line, DATE)
        return bool(_DIGIT.search(text)) and not (text[0].isalpha() and (says_total(text) or _end_named(text)))

    def _has_amount(self, line: Line) -> bool:
        return any(self._text(line, role) not in values.NOTHING for role in MONEY)

    def _is_only_text(self, line: Line) -> bool:
        """Return whether the line continues the description of the line above."""
        places = self._layout.places(DESCRIPTION, REFERENCE)
        return all(at in places for at, text in enumerate(line.cells) if text)

    def _has_lost_its_date(self, line: Line, last_number: int) -> bool:
        """Return whether a movement has no date. Below the last row, a line of amounts without a balance is a total."""
        is_among_rows = line.number < last_number or bool(self._text(line, BALANCE))
        is_total = any(map(says_total, line.cells))
        has_figure = any(_DIGIT.search(self._text(line, role)) for role in MONEY)
        return is_among_rows and has_figure and not self._text(line, DATE) and not is_total

    def statement(self, bank_account: str, given: Given) -> Statement:
        """Return the checked statement. Raises TableError."""
        rows, stated = self._with_page_balances()
        typed = {_OPENING: given.opening_minor, _CLOSING: given.closing_minor}
        stated += [_Stated(end, 0, minor) for end, minor in typed.items() if minor is not None]
        rows = _oldest_first(rows, stated)
        self._check_dates()
        total_minor = sum(row.line.amount_minor for row in rows)
        ends = {one.end: one.minor for one in stated}
        opening_minor = _opening_minor(rows)
        if opening_minor is None:
            if len(ends) < 2 and not rows:
                raise TableError(
                    "the file has no line with a date and an amount: if its period has no movements, enter both "
                    "balances and both days"
                )
            if len(ends) < 2:
                raise TableError("the file does not show both the opening and the closing balance: enter them")
            opening_minor = ends[_OPENING]
        elif rows[-1].balance_minor is None and _CLOSING not in ends:
            raise TableError(f"line {rows[-1].number}: the newest line has no balance: enter the closing balance")
        self._check_signs(rows, is_opening_known=_OPENING in ends)
        for one in stated:
            reached_minor = opening_minor + (total_minor if one.end == _CLOSING else 0)
            if one.minor != reached_minor:
                source = f"line {one.number}: the file's" if one.number else "the entered"
                raise TableError(
                    f"{source} {one.end} balance is {money(self._currency, one.minor)}, but the lines "
                    f"{'start from' if one.end == _OPENING else 'lead to'} {money(self._currency, reached_minor)}: "
                    "is a line missing, or a sign wrong?"
                )
        days = _period([*(row.line.day for row in rows), *(one.day for one in stated if one.day)], given)
        lines = [row.line for row in rows if row.line.amount_minor]
        statement = Statement(bank_account, self._currency, *days, opening_minor, opening_minor + total_minor, lines)
        statement.check()
        return statement

    def _with_page_balances(self) -> tuple[list[_Row], list[_Stated]]:
        """Return the rows, with the balances that are carried from page to page among them, and the other balances."""
        rows, stated = list(self._rows), []
        for one in self._stated:
            if self._rows and self._rows[0].number < one.number < self._rows[-1].number:
                day = self._rows[bisect(self._rows, one.number, key=lambda row: row.number)].line.day
                rows.append(_Row(one.number, BankLine(day, 0, "", ""), one.minor))
            else:
                stated.append(one)
        return sorted(rows, key=lambda row: row.number), stated

    def _check_dates(self) -> None:
        """Refuse a file in which a spreadsheet of another country has swapped day and month wherever it could."""
        texts = {self._text(line, DATE) for line in self._grid.dated}
        forms = {values.depends_on_order(text) for text in texts if values.is_date(text)}
        days = [row.line.day for row in self._rows]
        if len(forms) > 1 and days not in (sorted(days), sorted(days, reverse=True)):
            raise TableError(
                "the dates are written in two formats and are out of order: a spreadsheet may have swapped days and "
                "months. Import the file as the bank sent it"
            )

    def _check_signs(self, rows: list[_Row], *, is_opening_known: bool) -> None:
        """Refuse unsigned amounts unless a balance proves the oldest line's sign, or the user has explained them."""
        if AMOUNT not in self._places or SIDE in self._places or self._layout.positive_means or is_opening_known:
            return
        signs = {line.number: values.split_sign(self._text(line, AMOUNT))[0] for line in self._grid.dated}
        # If only credits have a mark, an unmarked amount is probably a debit.
        if rows and rows[0].line.amount_minor and not signs.get(rows[0].number) and -1 not in signs.values():
            raise TableError(
                f"line {rows[0].number}: nothing shows whether this amount is money in or money out: choose the "
                "column that says so, or what a positive amount means"
            )


def _end_named(text: str) -> str:
    """Return which balance a label such as "Opening balance on 1 March" names, or ""."""
    name = folded(text)
    return _WHOLE_LABELS.get(name) or next((end for end, labels in _LABELS.items() if name.startswith(labels)), "")


def _oldest_first(rows: list[_Row], stated: list[_Stated]) -> list[_Row]:
    """Return the rows in the order in which their balances add up.

    Raise TableError if no order fits, or if the orders that fit leave the opening balance in doubt.
    """
    by_day = sorted(rows, key=lambda row: row.line.day)
    if _opening_minor(rows) is None:
        return by_day
    first_day, last_day = rows[0].line.day, rows[-1].line.day
    # Some banks list the newest day first, but each day's lines from the oldest.
    orders = [rows[::-1], by_day, rows] if first_day > last_day else [rows, rows[::-1]]
    fitting = [order for order in orders if not _first_break(order)]
    if not fitting:
        raise TableError(
            f"line {_first_break(orders[0])}, balance: does not equal the previous balance plus this line's amount: "
            "is a line missing?"
        )
    if first_day == last_day and len({_opening_minor(order) for order in fitting}) > 1:
        total_minor = sum(row.line.amount_minor for row in rows)
        openings = {one.minor - (total_minor if one.end == _CLOSING else 0) for one in stated}
        if not openings:
            raise TableError(
                "the balances fit whether the newest line is the first or the last: enter the opening balance"
            )
        return next((order for order in fitting if _opening_minor(order) in openings), fitting[0])
    return fitting[0]


def _opening_minor(rows: list[_Row]) -> int | None:
    """Return the opening balance that the first known balance implies."""
    moved_minor = 0
    for row in rows:
        moved_minor += row.line.amount_minor
        if row.balance_minor is not None:
            return row.balance_minor - moved_minor
    return None


def _first_break(rows: list[_Row]) -> int:
    """Return the number of the first line whose balance does not add up, or 0."""
    balance_minor = _opening_minor(rows) or 0
    for row in rows:
        balance_minor += row.line.amount_minor
        if row.balance_minor not in (None, balance_minor):
            return row.number
    return 0


def _period(days: list[date], given: Given) -> tuple[date, date]:
    first_day, last_day = given.first_day or min(days, default=None), given.last_day or max(days, default=None)
    if first_day is None or last_day is None:
        raise TableError("the file has no movements: enter the first and the last day of its period")
    if first_day > last_day or not all(first_day <= day <= last_day for day in days):
        lines = f" and include all lines, from {min(days)} to {max(days)}" if days else ""
        raise TableError(f"the period must start before it ends{lines}")
    return first_day, last_day
