"""Reads statements and balances from the ledger, names their accounts and kinds, and writes statements as CSV."""

from __future__ import annotations

import csv
import time
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import date, datetime
from pathlib import Path
from typing import Any

from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc
from kibubu.payments.v1.payments_pb2 import Payment

from kibubu_client.country_clock import Clock
from kibubu_client.currencies import Currency, clock_of_ledger, currency_of, currency_of_ledger
from kibubu_shared.admin.atomic_file import atomic_path
from kibubu_shared.admin.calls import Caller, ask_leader, pages
from kibubu_shared.admin.money import plain
from kibubu_shared.admin.vocabulary import (
    CODE_BENCH,
    CODE_CHAOS,
    CODE_INTEREST,
    CODE_OPERATOR,
    OVERDRAFTS,
    SAVINGS_BANK,
    TAX_MARK,
    AccountKind,
)
from node.ledger.statuses import PaymentKind, TransferCode

_KINDS: dict[int, str] = {
    **{code: code.name.lower().replace("_", " ") for code in TransferCode},
    TransferCode.ISSUE: "e-money issue",
    TransferCode.PRINCIPAL: "payment",
    TransferCode.VERDICT: "end of hold",
    TransferCode.VOUCHER_END: "end of voucher",
    TransferCode.REVERSAL_END: "end of reversal",
    TransferCode.PROVIDER_END: "end of purchase",
    TransferCode.CONVERTED: "remittance",
    TransferCode.SAVINGS_RELEASED: "savings",
    TransferCode.STOP_END: "end of wait",
    CODE_OPERATOR: "manual transfer",
    CODE_BENCH: "benchmark",
    CODE_CHAOS: "chaos run",
    CODE_INTEREST: "interest",
}
_NAMED_TAXES: dict[int, str] = {
    TransferCode.EXCISE_DUTY: "tax",
    TransferCode.PAYEE_FEE: "tax",
    TransferCode.EXCISE_RETURNED: "tax returned",
}
_PAYMENT_KINDS: dict[int, str] = {kind: kind.name.lower().replace("_", " ") for kind in PaymentKind}
_HANDLES = ("till", "paybill", "agent", "msisdn", "walletid")  # In order of preference: a shop's till before its phone.


def kind_of(transfer: ledger_pb2.Transfer, payment_kind: int = 0) -> str:
    """Return the display name of a transfer's kind.

    Codes that ledger clients define themselves are shown as numbers.
    """
    code = transfer.code
    if transfer.reference == TAX_MARK and code in _NAMED_TAXES:
        return _NAMED_TAXES[code]
    if code == TransferCode.PRINCIPAL and payment_kind in _PAYMENT_KINDS:
        return _PAYMENT_KINDS[payment_kind]
    return _KINDS.get(code, f"transfer, code {code}")


def handle_text(account: ledger_pb2.Account) -> str:
    """Return the account's handle in the form that commands accept, or "" for a named system account."""
    values = {handle.key: handle.value for handle in account.handles}
    for key in filter(values.__contains__, _HANDLES):
        return f"{key}:{values[key]}".removeprefix("msisdn:")
    return "" if "system" in values and account.name else f"#{account.account_number}"


def party_text(account: ledger_pb2.Account) -> str:
    return f"{account.name} {handle_text(account)}".strip()


def party_fields(account: ledger_pb2.Account) -> dict[str, Any]:
    return {
        "account_number": account.account_number,
        "name": account.name,
        "currency": currency_of_ledger(account.ledger).letters,
    }


def accounts_numbered(caller: Caller, numbers: Collection[int]) -> dict[int, ledger_pb2.Account]:
    """Return these accounts by number.

    An account that does not exist, as in a refused transfer, has only its number.
    """
    found = {number: ledger_pb2.Account(account_number=number) for number in numbers}
    if any(numbers):
        answer = ask_leader(caller, ledger_pb2.LookupAccountsRequest(account_numbers=sorted(numbers)))
        found |= {account.account_number: account for account in answer.accounts}
    return found


def payer_name(caller: Caller, payment: Payment) -> str:
    """Return the name of a looked-up payment's payer, or "" if the payer's current handles do not identify one."""
    value, ledger = payment.payer_msisdn or payment.payer, currency_of(payment.currency).number
    if not value:
        return ""
    keys = ("msisdn",) if payment.payer_msisdn else ("till", "paybill", "agent")
    handles = [ledger_pb2.Handle(key=key, value=value, ledger=ledger) for key in keys]
    answer = ask_leader(caller, ledger_pb2.LookupAccountsRequest(handles=handles))
    names = {account.name for account in answer.accounts if account.account_number}
    return names.pop() if len(names) == 1 else ""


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
    request = ledger_pb2.GetStatementRequest(account_number=account, from_time_ns=from_ns, to_time_ns=to_ns)
    count = 0
    while rows_max is None or count < rows_max:
        request.page_size = PAGE_SIZE if rows_max is None else min(PAGE_SIZE, rows_max - count)
        page = caller.report(lambda c: ledger_pb2_grpc.LedgerServiceStub(c).GetStatement, request)
        others = accounts_numbered(caller, {_other(stored, account) for stored in page.transfers})
        kinds = page.payment_kinds or [0] * len(page.transfers)  # A node of release 0.1.0 returns no kinds.
        for stored, receipt, kind in zip(page.transfers, page.receipts, kinds, strict=True):
            yield _line(stored, account, others[_other(stored, account)], receipt, kind, clock)
        count += len(page.transfers)
        request.page_token = page.next_page_token
        if not request.page_token:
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
        other_handle=handle_text(other),
        code=entry.code,
        note=" ".join([*texts, entry.narrative]).strip(),
        receipt=receipt,
        kind=kind_of(entry, kind),
    )


def balance_at(caller: Caller, account: int, time_ns: int) -> int:
    """Return the account's balance in minor units just before the given time."""
    *_, last = pages(caller.report, ledger_pb2.GetBalanceAtRequest(account_number=account, time_ns=time_ns))
    return int(last.balance_minor)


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
    for page in pages(caller.report, request):
        for row in page.rows:
            have = sums.setdefault((row.ledger, row.kind), [0, 0, 0, 0])
            more = (row.debits_minor, row.credits_minor, row.span_debits_minor, row.span_credits_minor)
            sums[row.ledger, row.kind] = [a + b for a, b in zip(have, more, strict=True)]
    return [TrialRow(*key, *row) for key, row in sums.items()]


PDF_LINES_MAX = 5_000
_CSV_TITLES = (
    "time", "position", "offset", "transfer_id", "amount", "balance", "other_account", "other_name", "code", "note",
    "receipt", "kind",
)  # fmt: skip


class TooLongError(Exception):
    """The statement has too many lines for a PDF."""


def write_csv(path: Path, lines: Iterable[BookLine], currency: Currency) -> int:
    """Stream the lines into a CSV file and return their number. Amounts are plain decimals, and times are local."""
    count = 0
    with atomic_path(path) as partial, partial.open("w", encoding="utf-8", newline="") as file:
        writer = csv.writer(file)
        writer.writerow(_CSV_TITLES)
        for count, line in enumerate(lines, 1):  # noqa: B007
            writer.writerow(
                (
                    line.time.replace(tzinfo=None).isoformat(sep=" "), line.position, line.offset, line.transfer_id,
                    plain(line.amount_minor, currency), plain(line.balance_minor, currency), line.other_account,
                    no_formula(line.other_name), line.code, no_formula(line.note),
                    line.receipt, line.kind,
                )
            )  # fmt: skip
    return count


def no_formula(text: str) -> str:
    """Prefix a quote to text that a spreadsheet would otherwise evaluate as a formula."""
    return f"'{text}" if text[:1] in ("=", "+", "-", "@", "\t", "\r") else text
