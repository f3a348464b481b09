"""This module defines a bank statement, independent of its file format."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from dataclasses import dataclass, replace
from datetime import date, timedelta
from typing import NamedTuple

from console.limits import BANK_LINES_MAX
from kibubu_shared.admin.money import money
from kibubu_shared.tables.header import folded
from kibubu_shared.tables.problems import TableError

TEXT_CHARACTERS_MAX = 500
STATEMENTS_MAX = 2_000  # in one file: enough for a year of daily statements of a few accounts
_YEAR_MIN, _YEAR_MAX = 2000, 2200


class BankLine(NamedTuple):
    day: date
    amount_minor: int  # negative for a debit
    reference: str
    text: str
    parts: tuple[BankLine, ...] = ()  # the single payments of a batch entry, which add up to its amount
    bank_reference: str = ""  # the bank's own reference, if the format tells it from the payer's
    is_iso: bool = False  # it is from camt.053, so notifications have the same `bank_reference`
    kind: str = ""  # CHEQUE or REVERSAL, if the bank's codes say so
    value_day: date | None = None  # if it is after the booking date


@dataclass(frozen=True, slots=True)
class Statement:
    bank_account: str
    currency: str
    first_day: date
    last_day: date
    opening_minor: int
    closing_minor: int
    lines: list[BankLine]
    is_partial: bool = False  # it ends at an interim balance, so another page follows

    @property
    def last_complete_day(self) -> date:
        """The last day whose lines are all here. The next page may continue the day of the newest line."""
        if not self.is_partial:
            return self.last_day
        return max((line.day for line in self.lines), default=self.first_day) - timedelta(days=1)

    def check(self) -> None:
        """Raise TableError unless the size and dates are valid and the lines add up to the closing balance."""
        check_line_count(sum(len(line.parts) or 1 for line in self.lines))
        if not _YEAR_MIN <= self.first_day.year <= self.last_day.year <= _YEAR_MAX:
            raise TableError(f"the statement's dates must lie in the years {_YEAR_MIN} to {_YEAR_MAX}")
        reached_minor = self.opening_minor + sum(line.amount_minor for line in self.lines)
        if reached_minor != self.closing_minor:
            reached, closing = money(self.currency, reached_minor), money(self.currency, self.closing_minor)
            raise TableError(
                f"the statement's lines lead to {reached}, but it closes with {closing}: is a line missing?"
            )

    def digest(self) -> bytes:
        """Return a hash that identifies the statement.

        It omits the lines' descriptions, which differ between formats.
        """
        lines = sorted((line.day.toordinal(), line.amount_minor) for line in self.lines)
        content = (self.currency, self.bank_account, self.first_day, self.last_day, self.opening_minor, lines)
        return hashlib.blake2b(repr(content).encode(), digest_size=16).digest()


class Page(NamedTuple):
    """A statement, or a part of one that is linked to the other parts by interim balances."""

    statement: Statement
    continues_earlier: bool
    is_continued: bool


def joined_pages(pages: Iterable[Page]) -> list[Statement]:
    """Join the pages of each statement. Raise TableError if a statement lacks its next page."""
    joined: list[Page] = []
    for page in pages:
        if page.continues_earlier and joined and _is_next_page(joined[-1].statement, page.statement):
            one, more = joined[-1].statement, page.statement
            one.lines.extend(more.lines)
            days = min(one.first_day, more.first_day), max(one.last_day, more.last_day)
            whole = replace(more, first_day=days[0], last_day=days[1], opening_minor=one.opening_minor, lines=one.lines)
            joined[-1] = Page(whole, joined[-1].continues_earlier, page.is_continued)
        else:
            joined.append(page)
    for statement, _, is_continued in joined:
        if is_continued:
            raise TableError(
                f"the statement of {statement.bank_account} stops at an interim balance on {statement.last_day}: "
                "its next page is missing"
            )
    return [page.statement for page in joined]


def _is_next_page(one: Statement, page: Statement) -> bool:
    return (one.bank_account, one.currency, one.closing_minor) == (page.bank_account, page.currency, page.opening_minor)


def check_line_count(count: int) -> None:
    if count > BANK_LINES_MAX:
        raise TableError(f"a file has at most {BANK_LINES_MAX:,} lines of a statement: ask the bank for fewer days")


def account_form(typed: str) -> str:
    """Normalise a bank account number, so that 01-234 567 equals 01234567."""
    return folded(typed).upper()
