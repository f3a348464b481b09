"""Sets a lender's overdraft limits from a table, and reads the report of debts, for the command and the console."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from kibubu.business.v1.common_pb2 import Credential
from kibubu.overdraft.v1 import overdraft_pb2 as pb

from kibubu_admin.tables import columns
from kibubu_client.errors import InvalidRequestError
from kibubu_tables.header import Column
from kibubu_tables.problems import TableError
from kibubu_tables.table import Line, ReadOptions, Table, read_table

LIMITS_IN_CALL = 1_000
_LIMIT = Column("limit", "overdraft limit, amount, kikomo, plafond, limite, iyaka, òpin", is_needed=True)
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
    request, found = pb.ListOverdraftsRequest(credential=credential, currency=currency, only_debts=only_debts), []
    while True:
        page = _accepted(ask(request))
        found += page.overdrafts
        request.after_account_number = page.next_after_account_number
        if not page.next_after_account_number:
            found.sort(key=lambda one: (not one.is_overdue, -one.owed_minor))
            return Report(found, page.lender_name, page.lender_available_minor, page.limit_max_minor)


def check_limits(
    ask: Ask, path: Path, saved: ReadOptions, currency: str, credential: Credential | None
) -> tuple[Table, Rows]:
    """Return a table and its valid lines, after the leader has checked them too. Raises TableError or a KibubuError."""
    table = read_table(path, (columns.PHONE, _LIMIT), saved)
    read = [
        (line, columns.phone(table, line, currency), table.amount_minor(line, _LIMIT, currency)) for line in table.lines
    ]
    columns.refuse_doubles(table, columns.PHONE, ((line, phone) for line, phone, _ in read))
    refused = table.refused()
    rows = [
        (line, pb.Limit(msisdn=phone or "", limit_minor=minor or 0))
        for line, phone, minor in read
        if line.number not in refused
    ]
    _send(ask, table, rows, pb.SetOverdraftLimitsRequest(credential=credential, currency=currency, validate_only=True))
    refused = table.refused()
    return table, [(line, limit) for line, limit in rows if line.number not in refused]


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
            table.refuse(part[problem.index][0], _LIMIT if problem.field == "limit" else columns.PHONE, problem.rule)
    return changed


def _accepted(response: Any) -> Any:
    if response.HasField("refusal"):
        raise InvalidRequestError(f"{response.refusal.field}: {response.refusal.sentence}")
    return response
