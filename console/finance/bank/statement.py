"""A bank's statement, whatever form it came in."""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import date
from typing import NamedTuple

from cluster.money import money
from console.limits import BANK_LINES_MAX
from kibubu_tables.header import folded
from kibubu_tables.problems import TableError

TEXT_CHARACTERS_MAX = 500
_YEAR_MIN, _YEAR_MAX = 2000, 2200


class BankLine(NamedTuple):
    day: date
    amount_minor: int  # below zero: it has left the account
    reference: str
    text: str


@dataclass(frozen=True, slots=True)
class Statement:
    bank_account: str
    currency: str
    first_day: date
    last_day: date
    opening_minor: int
    closing_minor: int
    lines: list[BankLine]

    def check(self) -> None:
        """Raises TableError."""
        if len(self.lines) > BANK_LINES_MAX:
            raise TableError(f"a statement has at most {BANK_LINES_MAX:,} lines")
        if not _YEAR_MIN <= self.first_day.year <= self.last_day.year <= _YEAR_MAX:
            raise TableError(f"its days must lie in the years {_YEAR_MIN} to {_YEAR_MAX}")
        reached_minor = self.opening_minor + sum(line.amount_minor for line in self.lines)
        if reached_minor != self.closing_minor:
            reached, closing = money(self.currency, reached_minor), money(self.currency, self.closing_minor)
            raise TableError(f"its lines lead to {reached}, but it closes with {closing}: is a line missing?")

    def identified(self) -> Iterator[tuple[str, BankLine]]:
        """A line is the n-th of its amount on its day. Statements overlap, and a bank words the same line otherwise in
        each of its formats, so its words are no part of its id."""
        seen: Counter[tuple[date, int]] = Counter()
        for line in self.lines:
            seen[line.day, line.amount_minor] += 1
            content = (
                self.currency,
                self.bank_account,
                str(line.day),
                line.amount_minor,
                seen[line.day, line.amount_minor],
            )
            yield hashlib.blake2b(repr(content).encode(), digest_size=16).hexdigest(), line


def account_form(typed: str) -> str:
    """01-234 567 and 01234567 are one account."""
    return folded(typed).upper()
