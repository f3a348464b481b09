"""This module merges a statement with the stored lines of its bank account.

A bank describes the same line differently in each format, so lines are counted by date and amount, and the balances
prove that none is lost or counted twice. Among lines of one date and amount, only their words tell which are new.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import date
from itertools import chain, product
from typing import Any

import sqlalchemy as sa

from console.finance.bank.matching import Item, distinctive_references
from console.finance.bank.statement import BankLine, Statement
from kibubu_client.bank_references import bank_key
from kibubu_shared.admin.money import money
from kibubu_shared.tables.problems import TableError

Movements = Counter[tuple[date, int]]  # the number of lines for each date and amount


@dataclass(frozen=True, slots=True)
class BankAccount:
    """The merged statements of a bank account. The first and the last day may be incomplete."""

    name: str
    first_day: date
    last_day: date
    opening_minor: int
    closing_minor: int
    closed_day: date | None = None

    @property
    def is_closed(self) -> bool:
        return self.closed_day is not None


def joined(
    account: BankAccount, known: Movements, moved_minor: int, statement: Statement
) -> tuple[BankAccount, list[BankLine]]:
    """Return the account merged with the statement, and the new lines.

    `known` holds the account's lines within the statement's dates, and `moved_minor` is the sum of its lines up to the
    end of the statement's first day. Raises TableError.
    """
    own: Movements = Counter(line[:2] for line in statement.lines)
    days = min(account.first_day, statement.first_day), max(account.last_day, statement.last_day)
    if _follows(account, known, statement, own):
        return BankAccount(account.name, *days, account.opening_minor, statement.closing_minor), statement.lines
    if _precedes(account, known, statement, own):
        return BankAccount(account.name, *days, statement.opening_minor, account.closing_minor), statement.lines
    lacking, new = known - own, _beyond(known, statement.lines)
    for day, amount_minor in sorted(lacking):
        if statement.first_day < day < statement.last_day:
            raise TableError(
                f"the imported statements of {account.name} have a line of "
                f"{money(statement.currency, amount_minor)} on {day}, and this one does not: is it for "
                "another account?"
            )
    both: tuple[BankAccount | Statement, ...] = (account, statement)
    total_minor = account.closing_minor - account.opening_minor + _sum_minor(new, days[1])
    for first, last in product(both, both):
        if (first.first_day, last.last_day) != days or last.closing_minor - first.opening_minor != total_minor:
            continue
        # Each must agree on the balance at the end of its first day, unless it covers only part of that day.
        is_own_piece = statement.first_day == statement.last_day and bool(lacking)
        is_known_piece = account.first_day == account.last_day and any(one.day == account.first_day for one in new)
        reached_minor = first.opening_minor + moved_minor + _sum_minor(new, statement.first_day)
        if (
            is_own_piece or reached_minor == statement.opening_minor + _sum_minor(statement.lines, statement.first_day)
        ) and (is_known_piece or first.opening_minor + _sum_minor(new, account.first_day) == account.opening_minor):
            return BankAccount(account.name, *days, first.opening_minor, last.closing_minor), new
    raise TableError(_why_not(account, statement))


def recognised(stored: Mapping[int, BankLine], lines: Sequence[BankLine]) -> dict[int, int]:
    """Return the place in `lines` of each stored line that is certainly there. All have one date and amount."""
    by_words, found = defaultdict(list), {}
    for at, line in enumerate(lines):
        by_words[line.reference, line.text, line.bank_reference].append(at)
    for number, line in stored.items():
        if places := by_words[line.reference, line.text, line.bank_reference]:
            found[number] = places.pop()
    by_key = defaultdict(list)
    for at in chain.from_iterable(by_words.values()):
        for key in references_of(lines[at]):
            by_key[key].append(at)
    named = {
        number: {by_key[key][0] for key in references_of(line) if len(by_key[key]) == 1}
        for number, line in stored.items() if number not in found
    }  # fmt: skip
    claims = Counter(chain.from_iterable(named.values()))
    return found | {number: at for number, own in named.items() for at in own if len(own) == claims[at] == 1}


def references_of(line: BankLine | sa.Row[Any]) -> set[str]:
    """Return the normalised references that can identify a line."""
    keys = distinctive_references(Item("", line.day, line.amount_minor, line.reference, line.text))
    return keys | {bank_key(line.bank_reference)} - {""}


def _follows(account: BankAccount, known: Movements, statement: Statement, own: Movements) -> bool:
    """Return whether the statement continues the account, possibly in the middle of a day or with a backdated line."""
    if statement.opening_minor != account.closing_minor or statement.last_day < account.last_day:
        return False
    if statement.first_day < account.last_day:
        return statement.last_day > account.last_day and not known & own and _is_dated_back(account, statement)
    return not _may_be_the_same(known, own, account.last_day)


def _is_dated_back(account: BankAccount, statement: Statement) -> bool:
    """Return whether the statement starts early because of a backdated line.

    Otherwise it is a longer statement that happens to have the same opening balance.
    """
    return statement.lines != [] and account.first_day < statement.first_day == min(one.day for one in statement.lines)


def _precedes(account: BankAccount, known: Movements, statement: Statement, own: Movements) -> bool:
    if statement.closing_minor != account.opening_minor or statement.last_day > account.first_day:
        return False
    return not _may_be_the_same(known, own, account.first_day)


def _may_be_the_same(known: Movements, own: Movements, day: date) -> bool:
    """Return whether a day's lines may be a repeat of the stored ones.

    If they cancel each other out, the balance cannot tell. A repeat is assumed, because missing lines are noticed with
    the next statement, but duplicates never are. Different references do not prove that lines are new, because some
    banks number the lines of each download again.
    """
    one, other = (Counter({key: count for key, count in side.items() if key[0] == day}) for side in (known, own))
    sums_minor = [sum(amount_minor * count for (_, amount_minor), count in side.items()) for side in (one, other)]
    return bool(one and other) and (one <= other or other <= one) and 0 in sums_minor


def _beyond(known: Movements, lines: Iterable[BankLine]) -> list[BankLine]:
    left, new = known.copy(), []
    for line in lines:
        left[line[:2]] -= 1
        if left[line[:2]] < 0:
            new.append(line)
    return new


def _sum_minor(lines: Iterable[BankLine], last_day: date) -> int:
    return sum(line.amount_minor for line in lines if line.day <= last_day)


def _why_not(account: BankAccount, statement: Statement) -> str:
    here, this = (
        f"from {money(statement.currency, one.opening_minor)} on {one.first_day} "
        f"to {money(statement.currency, one.closing_minor)} on {one.last_day}"
        for one in (account, statement)
    )
    is_apart = statement.first_day >= account.last_day or statement.last_day <= account.first_day
    question = "Is a statement missing between them?" if is_apart else "Is it for another account?"
    return (
        f"the statement does not join the imported statements of {account.name}: they run {here}, and it "
        f"runs {this}. {question}"
    )
