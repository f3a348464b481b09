"""This module calculates each holder's share of the trust account's interest, in proportion to their end-of-day
balances.

The holders' total is rounded up, and its last minor units go to the largest remainders, so all of it is paid. The
result is deterministic, which lets the checker verify it.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from datetime import date

import numpy as np
import numpy.typing as npt
import sqlalchemy as sa
import tomli_w

from console.errors import RefusedError
from console.index.writer import HOLDERS
from console.languages import N_
from console.limits import INTEREST_PAGE_ROWS, INTEREST_PAGES_MAX
from kibubu_client.country_clock import day_of_date
from kibubu_client.currencies import Currency

_BALANCE_DAYS = sa.text("""
SELECT account, CAST(sum(balance_minor * (until - CASE WHEN day > :first THEN day ELSE :first END)) AS BIGINT) FROM (
    SELECT account, day, balance_minor, coalesce(lead(day) OVER (PARTITION BY account ORDER BY day), :end) AS until
    FROM balances WHERE day < :end
) spans JOIN account_details ON number = account
WHERE ledger = :ledger AND kind IN :kinds AND balance_minor > 0 AND until > :first GROUP BY account ORDER BY account
""").bindparams(sa.bindparam("kinds", [*map(int, HOLDERS)], expanding=True))  # Savings are not e-money.


@dataclass(frozen=True, slots=True)
class Terms:
    currency: Currency
    first_day: date
    last_day: date
    earned_minor: int
    holders_percent: int

    @property
    def key(self) -> str:
        """The key of the period's document."""
        return f"{self.currency.letters}/{self.first_day}"

    @property
    def holders_minor(self) -> int:
        return -(-self.earned_minor * self.holders_percent // 100)


@dataclass(frozen=True, slots=True)
class Shares:
    terms: Terms
    rows: npt.NDArray[np.int64]  # account and amount, in order of account, without zero amounts

    def pages(self) -> list[npt.NDArray[np.int64]]:
        return [self.rows[at : at + INTEREST_PAGE_ROWS] for at in range(0, len(self.rows), INTEREST_PAGE_ROWS)]

    def document(self) -> str:
        """Return the document that describes the shares, in the form that the node validates."""
        head = {name: getattr(self.terms, name) for name in ("last_day", "earned_minor", "holders_percent")}
        pages = (
            f'["{hashlib.sha256(page.tobytes()).hexdigest()[:16]}",{page[:, 1].sum()}],\n' for page in self.pages()
        )
        return f"{tomli_w.dumps(head)}holders = {len(self.rows)}\npages = [\n{''.join(pages)}]\n"

    def largest(self, count: int) -> list[list[int]]:
        found: list[list[int]] = self.rows[np.argsort(-self.rows[:, 1], kind="stable")[:count]].tolist()
        return found


def shares_of(db: sa.Connection, terms: Terms) -> Shares:
    days = {"first": day_of_date(terms.first_day), "end": day_of_date(terms.last_day) + 1}
    found = db.execute(_BALANCE_DAYS, days | {"ledger": terms.currency.number}, execution_options={"yield_per": 10_000})
    rows = np.fromiter((value for row in found for value in row), "<i8").reshape(-1, 2)
    if not len(rows):
        raise RefusedError(N_("No account had a balance in this period."))
    rows[:, 1] = shared(terms.holders_minor, rows[:, 1].tolist())
    rows = rows[rows[:, 1] > 0]
    if len(rows) > (holders_max := INTEREST_PAGE_ROWS * INTEREST_PAGES_MAX):
        raise RefusedError(N_("At most {count} holders can be paid at once."), count=f"{holders_max:,}")
    return Shares(terms, rows)


def shared(total_minor: int, weights: list[int]) -> list[int]:
    """Split a total by weight. It uses Python's integers, because an amount times a weight needs more than 64 bits."""
    whole = sum(weights)
    shares = [total_minor * weight // whole for weight in weights]
    by_remainder = sorted(range(len(weights)), key=lambda at: -(total_minor * weights[at] % whole))
    for at in by_remainder[: total_minor - sum(shares)]:
        shares[at] += 1
    return shares
