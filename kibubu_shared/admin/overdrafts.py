"""Sets a lender's overdraft limits from a table, and reads the report of debts, for the command and the console."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from datetime import date
from pathlib import Path
from typing import Any, NamedTuple

from kibubu.business.v1.common_pb2 import Credential
from kibubu.overdraft.v1 import overdraft_pb2 as pb

from kibubu_client.country_clock import clock_of
from kibubu_client.errors import InvalidRequestError
from kibubu_client.overdrafts import LOAN_BOOK_AMOUNTS
from kibubu_shared.admin.tables import columns
from kibubu_shared.tables.header import Column
from kibubu_shared.tables.problems import TableError
from kibubu_shared.tables.table import Line, ReadOptions, Table, read_table

LIMITS_IN_CALL = 1_000
_LIMIT = Column("limit", "overdraft limit, amount, kikomo, plafond, limite, iyaka, òpin", is_needed=True)
# A plain "customer ID" in a lender's table is usually the lender's own.
_CUSTOMER_ID = Column("wallet customer ID", "nambari ya mteja wa pochi, identifiant du client du portefeuille")
_COLUMNS = {"limit": _LIMIT, "msisdn": columns.PHONE, "account_number": _CUSTOMER_ID}
_AGES = {"1-30": range(1, 31), "31-60": range(31, 61), "61-90": range(61, 91), "91+": range(91, 1 << 32)}
Ask = Callable[[Any], Any]  # sends a request to the leader
Rows = Sequence[tuple[Line, pb.Limit]]


class Report(NamedTuple):
    overdrafts: list[pb.Overdraft]
    lender_name: str  # empty if no overdraft is offered
    lender_available_minor: int
    limit_max_minor: int

    @property
    def owed_minor(self) -> int:
        return sum(one.owed_minor for one in self.overdrafts)

    @property
    def overdue_minor(self) -> int:
        return sum(one.owed_minor for one in self.overdrafts if one.is_overdue)


def report(ask: Ask, currency: str, credential: Credential | None = None, *, only_debts: bool = False) -> Report:
    """Return the customers who have opted in or owe money, overdue debts first. Raises a KibubuError."""
    pages = _pages(ask, pb.ListOverdraftsRequest(credential=credential, currency=currency, only_debts=only_debts))
    found = [one for page in pages for one in page.overdrafts]
    found.sort(key=lambda one: (not one.is_overdue, -one.owed_minor))
    return Report(found, pages[-1].lender_name, pages[-1].lender_available_minor, pages[-1].limit_max_minor)


class Arrears(NamedTuple):
    days: str  # overdue, such as 31-60
    debts: int
    owed_minor: int


class LoanBook(NamedTuple):
    lines: list[pb.LoanBookLine]

    @property
    def totals_minor(self) -> dict[str, int]:
        return {name: sum(getattr(one, f"{name}_minor") for one in self.lines) for name in LOAN_BOOK_AMOUNTS}

    @property
    def arrears(self) -> list[Arrears]:
        owed = ([one.closing_minor for one in self.lines if one.days_overdue in days] for days in _AGES.values())
        return [Arrears(days, len(amounts), sum(amounts)) for days, amounts in zip(_AGES, owed, strict=True)]


def loan_book(ask: Ask, currency: str, first: date, last: date, credential: Credential | None = None) -> LoanBook:
    """Return how the debts changed from the start of one local day to the end of another. Raises a KibubuError."""
    clock = clock_of(currency)
    request = pb.GetLoanBookRequest(
        credential=credential, currency=currency, from_time_ns=clock.start_ns(first), to_time_ns=clock.end_ns(last)
    )
    return LoanBook([line for page in _pages(ask, request) for line in page.lines])


def _pages(ask: Ask, request: pb.ListOverdraftsRequest | pb.GetLoanBookRequest) -> list[Any]:
    pages = [_accepted(ask(request))]
    while after := pages[-1].next_after_account_number:
        request.after_account_number = after
        pages.append(_accepted(ask(request)))
    return pages


def check_limits(
    ask: Ask, path: Path, saved: ReadOptions, currency: str, credential: Credential | None
) -> tuple[Table, Rows]:
    """Return a table and its valid lines, after the leader has checked them too. Raises TableError or a KibubuError."""
    table = read_table(path, (columns.PHONE, _LIMIT, _CUSTOMER_ID), saved)
    read = [(line, _limit_in(table, line, currency)) for line in table.lines]
    columns.refuse_doubles(table, columns.PHONE, ((line, limit.msisdn) for line, limit in read))
    columns.refuse_doubles(table, _CUSTOMER_ID, ((line, limit.account_number) for line, limit in read))
    refused = table.refused()
    rows = [(line, limit) for line, limit in read if line.number not in refused]
    _send(ask, table, rows, pb.SetOverdraftLimitsRequest(credential=credential, currency=currency, validate_only=True))
    refused = table.refused()
    return table, [(line, limit) for line, limit in rows if line.number not in refused]


def _limit_in(table: Table, line: Line, currency: str) -> pb.Limit:
    needs_phone = table.text(line, columns.PHONE) or not table.text(line, _CUSTOMER_ID)
    return pb.Limit(
        msisdn=(columns.phone(table, line, currency) if needs_phone else None) or "",
        account_number=table.value(line, _CUSTOMER_ID, _customer_id) or 0,
        limit_minor=table.amount_minor(line, _LIMIT, currency) or 0,
    )


def _customer_id(text: str) -> int:
    text = text.removesuffix(".0")  # as a spreadsheet may write a whole number
    if not (text.isdecimal() and len(text) <= 18 and int(text)):
        raise ValueError("must be a number from the report of overdrafts")
    return int(text)


def set_limits(ask: Ask, table: Table, rows: Rows, currency: str, credential: Credential | None) -> int:
    """Set checked limits, and return how many have changed. Repeating it after an error is harmless."""
    known = len(table.problems)
    changed = _send(ask, table, rows, pb.SetOverdraftLimitsRequest(credential=credential, currency=currency))
    if late := table.problems[known:]:
        raise TableError([f"only {changed:,} limits were changed; correct these lines and repeat the file:", *late])
    return changed


def _send(ask: Ask, table: Table, rows: Rows, request: pb.SetOverdraftLimitsRequest) -> int:
    changed = 0
    for first in range(0, len(rows), LIMITS_IN_CALL):
        part = rows[first : first + LIMITS_IN_CALL]
        request.ClearField("limits")
        request.limits.extend(limit for _, limit in part)
        response = _accepted(ask(request))
        changed += response.changed
        for problem in response.problems:
            table.refuse(part[problem.index][0], _COLUMNS[problem.field], problem.rule)
    return changed


def _accepted(response: Any) -> Any:
    if response.HasField("refusal"):
        raise InvalidRequestError(f"{response.refusal.field}: {response.refusal.sentence}")
    return response
