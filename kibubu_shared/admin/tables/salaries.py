"""Reads a table of bulk payments from one business. A totals row is checked and never paid."""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path

from kibubu.bulk.v1 import bulk_pb2

from kibubu_client.amounts import currencies_named
from kibubu_shared.admin.money import money
from kibubu_shared.admin.tables.columns import CURRENCY, PHONE, phone, refuse_doubles
from kibubu_shared.admin.vocabulary import BATCH_ROWS_MAX
from kibubu_shared.tables import values
from kibubu_shared.tables.header import Column
from kibubu_shared.tables.problems import TableError, quoted
from kibubu_shared.tables.table import AS_FOUND, Line, ReadOptions, Table, read_table, says_total

ROWS_MAX = BATCH_ROWS_MAX
REFERENCE_CHARACTERS_MAX = 140
AMOUNT = Column(
    "amount",
    "salary, net pay, net salary, net amount, kiasi, mshahara, montant, salaire, net à payer, adadi, adadin kuɗi, kuɗi,"
    "albashi, iye, iye owó, owó oṣù, valor, montante, quantia, salário",
    is_needed=True,
)
REFERENCE = Column(
    "reference",
    "ref, narration, description, kumbukumbu, maelezo, motif, libellé, bayani, ìtọ́kasí, referência, descrição",
)
CORRECTS = Column("corrects")
_TORN_OFF = re.compile(r"[0-9]{1,3},(?:[0-9]{3}\.[0-9]{1,2}|000)")  # 2,000.50 without quotes is two cells
_PHONE_DIGITS_MIN = 8
_SURELY_TOTAL = ("total", "totals", "subtotal", "grand total", "total général", "total geral", "jumla", "jumla kuu")


@dataclass(frozen=True, slots=True)
class Salaries:
    table: Table
    read: list[tuple[Line, bulk_pb2.Row]]  # All lines except totals.
    notes: list[str]

    def good(self) -> list[tuple[Line, bulk_pb2.Row]]:
        """Return the valid lines, and number their rows from 1."""
        refused = self.table.refused()
        found = [(line, row) for line, row in self.read if line.number not in refused]
        for number, (_, row) in enumerate(found, 1):
            row.row = number
        return found


def read_salaries(path: Path, currency: str, saved: ReadOptions = AS_FOUND, *, allow_duplicates: bool) -> Salaries:
    """Read a table of payments.

    Raises TableError if the whole file is unusable; line errors go into `table.problems`.
    """
    table = read_table(path, (PHONE, AMOUNT, REFERENCE, CURRENCY, CORRECTS), saved)
    found, sums = Salaries(table, [], []), _Sums(currency)
    for line in table.lines:
        amount_minor = table.amount_minor(line, AMOUNT, currency)
        if amount_minor is not None and _is_total(table, line, fits=sums.fits(amount_minor)):
            found.notes.append(sums.checked(line, amount_minor))
            continue
        if len(found.read) >= ROWS_MAX:
            raise TableError(f"line {line.number}: a batch has at most {ROWS_MAX:,} rows")
        sums.add(amount_minor)
        found.read.append((line, _row(table, line, amount_minor, currency, saved)))
    if not allow_duplicates:
        payees = ((line, row.payee) for line, row in found.read)
        refuse_doubles(table, PHONE, payees, " (--allow-duplicates lets it pass)" if saved.names_flags else "")
    refuse_doubles(table, CORRECTS, ((line, row.corrects) for line, row in found.read))
    table.problems.sort(key=lambda problem: problem.column != PHONE.name)
    if any(values.EXPONENT.fullmatch(table.text(line, AMOUNT)) for line in table.lines):
        found.notes.append("a spreadsheet may have rounded amounts like 1.25E+04: compare the sum with your own")
    return found


def _row(table: Table, line: Line, amount_minor: int | None, currency: str, saved: ReadOptions) -> bulk_pb2.Row:
    reference, named, at = table.text(line, REFERENCE), table.text(line, CURRENCY), table.places[AMOUNT]
    if amount_minor == 0:
        table.refuse(line, AMOUNT, "the amount must be more than zero")
    if len(line.cells) > at + 1 and _TORN_OFF.fullmatch(both := ",".join(line.cells[at : at + 2])):
        table.refuse(line, AMOUNT, f"{both} may be one amount or two cells: put it in quotes, or add .00 to the first")
    if len(reference) > REFERENCE_CHARACTERS_MAX or not reference.isprintable():
        rule = f"at most {REFERENCE_CHARACTERS_MAX} characters that can be printed, is {quoted(reference)}"
        table.refuse(line, REFERENCE, rule)
    if named and currency not in currencies_named(named):
        flag = " (--currency)" if saved.names_flags else ""
        table.refuse(line, CURRENCY, f"must be the batch's, {currency}{flag}, is {quoted(named)}")
    return bulk_pb2.Row(
        payee=phone(table, line, currency) or "", amount_minor=amount_minor or 0, reference=reference,
        corrects=table.text(line, CORRECTS).lower(),
    )  # fmt: skip


def _is_total(table: Table, line: Line, *, fits: bool) -> bool:
    """Return whether a line is a totals row. `fits` says that its amount is the sum of several lines above it."""
    # A phone number may have been filled down too far.
    if sum(map(str.isdigit, table.text(line, PHONE))) >= _PHONE_DIGITS_MIN:
        if any(cell.lower().rstrip(" :") in _SURELY_TOTAL for cell in line.cells):
            return True
        if fits and any(map(says_total, line.cells)):  # "Sum" is also a family name.
            advice = "if it is a total, remove its phone number; if it is a payment, move it up"
            table.refuse(line, AMOUNT, f"is the sum of the lines above: {advice}")
        return False
    is_bare = sum(map(bool, line.cells)) == 1
    return (is_bare and fits) or any(map(says_total, line.cells))


@dataclass(slots=True)
class _Sums:
    currency: str
    lines: int = 0
    all_minor: int = 0
    section_minor: int = 0  # since the last subtotal
    is_complete: bool = True

    def add(self, amount_minor: int | None) -> None:
        self.lines += 1
        self.all_minor += amount_minor or 0
        self.section_minor += amount_minor or 0
        self.is_complete &= amount_minor is not None

    def fits(self, total_minor: int) -> bool:
        return self.lines > 1 and total_minor in (self.all_minor, self.section_minor)

    def checked(self, line: Line, total_minor: int) -> str:
        """Check a totals row against the lines above it, and return a note for the submitter. Raises TableError."""
        subject = f"line {line.number}: the total of {money(self.currency, total_minor)}"
        section_minor = self.section_minor
        self.section_minor = 0
        if total_minor in (self.all_minor, section_minor):
            return f"{subject} is right; it is not a payment"
        if not self.is_complete and total_minor > section_minor:
            return f"{subject} cannot be checked, because an amount above it cannot be read; it is not a payment"
        added = money(self.currency, section_minor or self.all_minor)
        raise TableError(f"{subject} is not the sum of the lines above it, {added}: is a line missing, or changed?")
