"""A statement as the bank's own CSV or workbook. The running balance proves how each line was read: its sign, its
decimal mark, its place, and that none is missing."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import date
from itertools import pairwise
from pathlib import Path

from console.finance.bank.statement import TEXT_CHARACTERS_MAX, BankLine, Statement
from kibubu_client.amounts import currencies_named
from kibubu_tables import values
from kibubu_tables.header import Column, name_and_unit
from kibubu_tables.problems import TableError, quoted
from kibubu_tables.table import Line, Saved, Table, read_table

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
_SIGNED = re.compile(r"(?P<before>[-−+(]?) ?(?P<amount>.*?) ?(?P<after>\)|-|dr|cr)?", re.IGNORECASE)
_TIME = re.compile(
    r"[T ]+[0-9]{1,2}:[0-9]{2}(?::[0-9]{2}(?:\.[0-9]+)?)? ?(?:[ap]m|Z|[+-][0-9:]{4,5})?\Z", re.IGNORECASE
)
_SLASHED = re.compile(r"([0-9]{1,2})[-/.]([0-9]{1,2})[-/.]([0-9]{2}|[0-9]{4})")
_SHORT_YEAR = re.compile(r"([0-9]{1,2}[- /][A-Za-z]{3,9}[- /])([0-9]{2})")
_NOTHING = ("", "-", "–")


def read_bank_table(path: Path, bank_account: str, currency: str, saved: Saved, order: str = "") -> Statement:
    """`order`: "day" or "month", whichever stands first in 03/04/2027; empty = the file must show it. Raises
    TableError."""
    table = read_table(path, (DAY, BALANCE, AMOUNT, CREDIT, DEBIT, REFERENCE, TEXT), saved)
    if AMOUNT not in table.places and not (CREDIT in table.places and DEBIT in table.places):
        raise TableError(f"line {table.header.line}: must have a column amount, or the two columns credit and debit")
    reader = _Reader(table, currency, saved, order)
    read = [one for line in table.lines if (one := reader.read(line)) is not None]
    table.check()
    if not read:
        raise TableError("the file has no rows")
    broken, broken_backwards = _first_break(read), _first_break(read[::-1])
    if (broken and not broken_backwards) or (not broken_backwards and read[0][1].day > read[-1][1].day):
        read.reverse()  # the newest stood first
    elif broken:
        number = broken_backwards if read[0][1].day > read[-1][1].day else broken
        raise TableError(f"line {number}, balance: is not the one before with this line's amount: is a line missing?")
    days, opening_minor = [line.day for _, line, _ in read], read[0][2] - read[0][1].amount_minor
    lines = [line for _, line, _ in read if line.amount_minor]
    return Statement(bank_account, currency, min(days), max(days), opening_minor, read[-1][2], lines)


def _first_break(read: list[tuple[int, BankLine, int]]) -> int:
    """The line's number, 0 = none."""
    breaks = (number for (_, _, before), (number, line, after) in pairwise(read) if before + line.amount_minor != after)
    return next(breaks, 0)


class _Reader:
    def __init__(self, table: Table, currency: str, saved: Saved, order: str) -> None:
        self._table, self._currency = table, currency
        columns = [one for one in (BALANCE, AMOUNT, CREDIT, DEBIT) if one in table.places]
        for title in (table.header.titles[table.places[column]] for column in columns):
            if (unit := name_and_unit(title)[1]) and currency not in currencies_named(unit):
                raise TableError(f"line {table.header.line}: must be in {currency}, and a title is {quoted(title)}")
        cells = {table.text(line, column) for line in table.lines for column in columns}
        self._mark = saved.decimal_mark or values.decimal_mark_of(cells, table.separator)
        slashed = [found for line in table.lines if (found := _SLASHED.fullmatch(self._day_text(line)))]
        shown = {name for name, at in (("day", 1), ("month", 2)) if any(int(found[at]) > 12 for found in slashed)}
        self._order = order or (shown.pop() if len(shown) == 1 else "")

    def read(self, line: Line) -> tuple[int, BankLine, int] | None:
        """With its number and the balance after it. None: a problem, a total, or a balance that is brought forward."""
        table = self._table
        if not re.search("[0-9]", table.text(line, DAY)):
            return None  # were it a movement, the balance after it would not fit
        day = table.value(line, DAY, lambda _: self._day(self._day_text(line)))
        balance_minor = table.value(line, BALANCE, self._signed_minor)
        if CREDIT in table.places and DEBIT in table.places:
            amount_minor = self._minor(line, CREDIT) - abs(self._minor(line, DEBIT))
        else:
            amount_minor = self._minor(line, AMOUNT)
        if day is None or balance_minor is None:
            return None
        reference, text = (table.text(line, column)[:TEXT_CHARACTERS_MAX] for column in (REFERENCE, TEXT))
        return line.number, BankLine(day, amount_minor, reference, text), balance_minor

    def _minor(self, line: Line, column: Column) -> int:
        return (
            0
            if self._table.text(line, column) in _NOTHING
            else self._table.value(line, column, self._signed_minor) or 0
        )

    def _signed_minor(self, text: str) -> int:
        """-500, 500-, (500) and 500 DR are the same."""
        parts = _SIGNED.fullmatch(text[:100])
        assert parts is not None
        minor = values.amount_minor(re.sub("[-−]", "", parts["amount"], count=1), self._currency, self._mark)
        is_negative = parts["before"] in ("-", "−", "(") or (parts["after"] or "").lower() in ("-", "dr")
        return -minor if is_negative or re.search("[-−]", parts["amount"]) else minor

    def _day_text(self, line: Line) -> str:
        return _TIME.sub("", self._table.text(line, DAY))

    def _day(self, text: str) -> date:
        if found := _SLASHED.fullmatch(text):
            first, second, year = (
                int(found[1]),
                int(found[2]),
                int(found[3].rjust(4, "0").replace("00", "20", len(found[3]) == 2)),
            )
            with suppress(ValueError):
                if self._order:
                    return date(year, *((second, first) if self._order == "day" else (first, second)))
            text = f"{first}/{second}/{year}"
        try:
            return values.day(_SHORT_YEAR.sub(r"\g<1>20\2", text) if _SHORT_YEAR.fullmatch(text) else text)
        except values.AmbiguousError as error:
            raise ValueError(f"{str(error).partition(':')[0]}: say in the form whether the day comes first") from error
