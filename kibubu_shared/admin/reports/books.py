"""Reads statements, past balances and trial balances from the ledger, page by page."""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from datetime import date, datetime

from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc

from kibubu_client.country_clock import Clock
from kibubu_client.currencies import clock_of_ledger, currency_of_ledger
from kibubu_shared.admin.calls import Caller, ask_leader
from kibubu_shared.admin.reports import display_names
from kibubu_shared.admin.vocabulary import OVERDRAFTS, SAVINGS_BANK, AccountKind

PAGE_SIZE = 500
# These kinds include the system account that offsets the customers' balances, so their totals are about zero.
COUNTERPARTS: dict[int, str] = {AccountKind.SAVINGS: SAVINGS_BANK, AccountKind.DEBT: OVERDRAFTS}
_PENDING, _POST, _VOID = 2, 4, 8


@dataclass(frozen=True, slots=True)
class BookLine:
    """One transfer on an account's statement.

    `amount_minor` is negative for a debit, and 0 if only reserved or released.
    """

    position: int
    offset: int
    time: datetime  # In the account's time zone.
    transfer_id: str
    amount_minor: int
    balance_minor: int
    other_account: int
    other_name: str
    code: int
    note: str
    receipt: str = ""  # The receipt of the payment that this transfer belongs to.
    other_handle: str = ""  # The other party's current handle.
    kind: str = ""

    @property
    def other_party(self) -> str:
        return f"{self.other_name} {self.other_handle}".strip()


@dataclass(frozen=True, slots=True)
class TrialRow:
    ledger: int
    kind: int
    debits_minor: int
    credits_minor: int
    span_debits_minor: int
    span_credits_minor: int

    @property
    def balance_minor(self) -> int:
        return self.credits_minor - self.debits_minor


def statement(
    caller: Caller, account: int, clock: Clock, from_ns: int = 0, to_ns: int = 0, rows_max: int | None = None
) -> Iterator[BookLine]:
    """Yield the account's statement lines, newest first."""
    token, count = "", 0
    while rows_max is None or count < rows_max:
        size = PAGE_SIZE if rows_max is None else min(PAGE_SIZE, rows_max - count)
        page = caller.report(
            lambda c: ledger_pb2_grpc.LedgerServiceStub(c).GetStatement,
            ledger_pb2.GetStatementRequest(
                account_number=account, page_size=size, page_token=token, from_time_ns=from_ns, to_time_ns=to_ns
            ),
        )
        others = display_names.accounts_numbered(caller, {_other(stored, account) for stored in page.transfers})
        kinds = page.payment_kinds or [0] * len(page.transfers)  # A node of release 0.1.0 returns no kinds.
        for stored, receipt, kind in zip(page.transfers, page.receipts, kinds, strict=True):
            yield _line(stored, account, others[_other(stored, account)], receipt, kind, clock)
        count += len(page.transfers)
        token = page.next_page_token
        if not token:
            return


def _other(stored: ledger_pb2.StoredTransfer, account: int) -> int:
    entry = stored.transfer
    return entry.credit_account if entry.debit_account == account else entry.debit_account


def _line(
    stored: ledger_pb2.StoredTransfer, account: int, other: ledger_pb2.Account, receipt: str, kind: int, clock: Clock
) -> BookLine:
    entry, result = stored.transfer, stored.result
    out = entry.debit_account == account
    notes = {_PENDING: "reserved", _POST: "posted", _VOID: "released"}
    texts = [text for flag, text in notes.items() if entry.flags & flag]
    moved = not entry.flags & (_PENDING | _VOID)
    return BookLine(
        position=result.position,
        offset=result.offset,
        time=clock.local(result.timestamp_ns),
        transfer_id=entry.id.hex(),
        amount_minor=(-entry.amount_minor if out else entry.amount_minor) if moved else 0,
        balance_minor=result.debit_balance_minor if out else result.credit_balance_minor,
        other_account=other.account_number,
        other_name=other.name,
        other_handle=display_names.handle_text(other),
        code=entry.code,
        note=" ".join([*texts, entry.narrative]).strip(),
        receipt=receipt,
        kind=display_names.kind_of(entry, kind),
    )


def balance_at(caller: Caller, account: int, time_ns: int) -> int:
    """Return the account's balance in minor units just before the given time."""
    token = ""
    while True:
        answer = caller.report(
            lambda c: ledger_pb2_grpc.LedgerServiceStub(c).GetBalanceAt,
            ledger_pb2.GetBalanceAtRequest(account_number=account, time_ns=time_ns, page_token=token),
        )
        token = answer.next_page_token
        if not token:
            return answer.balance_minor


def ends_of(caller: Caller, account: int, lines: Sequence[BookLine], from_ns: int) -> tuple[int, int]:
    """Return a statement's opening and closing balance.

    Both are derived from its lines (newest first), because a separate balance query could include later payments.
    """
    if lines:
        first = lines[-1]
        return first.balance_minor - first.amount_minor, lines[0].balance_minor
    unchanged_minor = balance_at(caller, account, from_ns) if from_ns else 0
    return unchanged_minor, unchanged_minor


def trial_balance(
    caller: Caller, day: date | None, ledgers: Collection[int] = (), *, first_day: date | None = None
) -> list[TrialRow]:
    """Return the trial balance at the end of a local day, with the debits and credits of that day or since `first_day`.

    Without a `day`, it covers today up to now. Empty `ledgers` means all, which costs the node one more pass over its
    accounts.
    """
    ledgers = ledgers or {row.ledger for row in _trial_rows(caller, ledger_pb2.GetTrialBalanceRequest())}
    found: list[TrialRow] = []
    for clock in sorted({clock_of_ledger(ledger) for ledger in ledgers}):
        chosen = day or clock.date_of(time.time_ns())
        request = ledger_pb2.GetTrialBalanceRequest(
            from_time_ns=clock.start_ns(first_day or chosen),
            to_time_ns=clock.end_ns(chosen) if day else 0,
            ledgers=[ledger for ledger in sorted(ledgers) if clock_of_ledger(ledger) == clock],
        )
        rows = _trial_rows(caller, request)
        found += [row for row in rows if row.ledger in request.ledgers]  # An older node ignores the filter.
    return sorted(found, key=lambda row: (row.ledger, row.kind))


def sides_minor(caller: Caller, row: TrialRow, day: date | None) -> dict[str, int]:
    """Split the balance of savings or debts into the customers' and their counterpart's. Other kinds have no sides."""
    if row.kind not in COUNTERPARTS:
        return {}
    currency, name = currency_of_ledger(row.ledger), COUNTERPARTS[row.kind]
    handle = ledger_pb2.Handle(key="system", value=f"{currency.letters}/{name}", ledger=row.ledger)
    (account,) = ask_leader(caller, ledger_pb2.LookupAccountsRequest(handles=[handle])).accounts
    if account.kind != row.kind:
        return {}
    minor = balance_at(caller, account.account_number, currency.clock.end_ns(day)) if day else account.balance_minor
    return {"customers": row.balance_minor - minor, name: minor}


def _trial_rows(caller: Caller, request: ledger_pb2.GetTrialBalanceRequest) -> list[TrialRow]:
    """Read all pages of a trial balance and return their sums."""
    sums: dict[tuple[int, int], list[int]] = {}
    while True:
        page = caller.report(lambda c: ledger_pb2_grpc.LedgerServiceStub(c).GetTrialBalance, request)
        for row in page.rows:
            have = sums.setdefault((row.ledger, row.kind), [0, 0, 0, 0])
            more = (row.debits_minor, row.credits_minor, row.span_debits_minor, row.span_credits_minor)
            sums[row.ledger, row.kind] = [a + b for a, b in zip(have, more, strict=True)]
        if not page.next_page_token:
            return [TrialRow(*key, *row) for key, row in sums.items()]
        request.page_token = page.next_page_token
