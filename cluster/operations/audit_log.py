"""Reads the audit log and formats its records."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from kibubu.audit.v1 import audit_pb2, audit_pb2_grpc
from kibubu.ledger.v1 import ledger_pb2

from cluster.output import Report
from kibubu_client.country_clock import Clock
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.money import money
from kibubu_shared.admin.reports import display_names

_RECORDS_IN_CALL_MAX = _ACCOUNTS_IN_CALL_MAX = 1_000
_Accounts = Mapping[int, ledger_pb2.Account]


def listed(caller: Caller, request: audit_pb2.ListAuditRecordsRequest, limit: int, clock: Clock) -> Report:
    """Return one page of audit records. It exceeds `limit` only to keep the records of its last log entry together."""
    records: list[audit_pb2.AuditRecord] = []
    while len(records) < limit:
        request.page_size = min(limit - len(records), _RECORDS_IN_CALL_MAX)
        page = caller.report(lambda c: audit_pb2_grpc.AuditServiceStub(c).ListAuditRecords, request)
        records += page.records
        request.page_token = page.next_page_token
        if not request.page_token:
            break
    accounts = _accounts_in(caller, records)
    lines = [line for record in records for line in _lines(record, accounts, clock)] or ["No records match."]
    if request.page_token:
        lines.append(f"For older records, repeat the command with --page {request.page_token}.")
    return Report("\n".join(map(_printable, lines)), records=records, next_page_token=request.page_token or None)


def _accounts_in(caller: Caller, records: list[audit_pb2.AuditRecord]) -> _Accounts:
    changes = [change for record in records for change in record.changes]
    numbers = sorted({number for one in changes for number in (one.account_number, one.credit_account_number)})
    accounts: dict[int, ledger_pb2.Account] = {}
    for first in range(0, len(numbers), _ACCOUNTS_IN_CALL_MAX):
        accounts |= display_names.accounts_numbered(caller, numbers[first : first + _ACCOUNTS_IN_CALL_MAX])
    return accounts


def _lines(record: audit_pb2.AuditRecord, accounts: _Accounts, clock: Clock) -> Iterator[str]:
    yield (
        f"{clock.local(record.timestamp_ns):%Y-%m-%d %H:%M:%S}  {record.role}/{record.person}  {record.method}  "
        f"position {record.position}  {f'reason: {record.reason}' if record.reason else 'no reason given'}"
    )
    for change in record.changes:
        yield f"    {_described(change, accounts)}: {change.status_name}"
    if more := record.change_count - len(record.changes):
        yield f"    and {more:,} more"


def _described(change: audit_pb2.Change, accounts: _Accounts) -> str:
    account = display_names.party_text(accounts[change.account_number]) if change.account_number else ""
    if change.credit_account_number:
        amount = (
            money(change.currency, change.amount_minor) if change.currency else f"{change.amount_minor} minor units"
        )
        payee = display_names.party_text(accounts[change.credit_account_number])
        return f"{change.action} of {amount} from {account} to {payee}"
    return f"{change.action} {change.document or account}".strip()


def _printable(line: str) -> str:
    """Escape control characters. Audited people choose names and reasons, so these must not control the terminal."""
    return "".join(one if one.isprintable() else one.encode("unicode_escape").decode() for one in line)
