"""This module turns pages of the change feed into index rows.

A page and its cursor are written in one transaction, so nothing is counted twice.
"""

from __future__ import annotations

import json
import sqlite3
from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from kibubu.feed.v1 import feed_pb2 as feed
from kibubu.ledger.v1 import ledger_pb2

from console.index.file import place_of
from console.index.names import words_of
from kibubu_admin.vocabulary import CODE_INTEREST, AccountKind
from kibubu_client.currencies import clock_of_ledger, currency_of
from node.ledger.records import TransferFlag
from node.ledger.statuses import PaymentKind

HOLDERS = (AccountKind.CUSTOMER, AccountKind.TILL, AccountKind.PAYBILL, AccountKind.AGENT)
PAID = (feed.PAYMENT_STATE_DONE, feed.PAYMENT_STATE_RELEASED)
RETURNS: tuple[int, ...] = (PaymentKind.REVERSAL, PaymentKind.REFUND)
_ENDS = (feed.PAYMENT_STATE_RELEASED, feed.PAYMENT_STATE_CANCELLED, feed.PAYMENT_STATE_EXPIRED)
_ABROAD = int(PaymentKind.REMITTANCE)
_MERCHANTS = (AccountKind.TILL, AccountKind.PAYBILL)
_MOVES_NOTHING = int(TransferFlag.PENDING | TransferFlag.VOID)
_HANDLES = ("till", "paybill", "agent", "msisdn", "system")
_COUNT, _AMOUNT, _FEE, _DUTY, _COMMISSION = range(5)  # indexes of the sums in a revenue row
_EARNED: dict[int, int] = {AccountKind.FEE_REVENUE: _FEE, AccountKind.EXCISE_DUTY: _DUTY}


class _Account(NamedTuple):
    kind: int = 0
    handle: str = ""


def handle_of(account: ledger_pb2.Account) -> str:
    values = {handle.key: handle.value for handle in account.handles}
    return next((values[key] for key in _HANDLES if key in values), "")


def take_accounts(db: sqlite3.Connection, accounts: Iterable[ledger_pb2.Account]) -> None:
    """Store the accounts that are new, or whose name or number has changed."""
    for account in accounts:
        if not has_account(db, account):
            _forget(db, account.account_number, account.account_number)
            name = " ".join(words_of(account.name))
            db.execute("INSERT INTO names (rowid, name) VALUES (?, ?)", (account.account_number, name))
            db.execute("INSERT INTO accounts VALUES (?, ?, ?, ?, ?)", _row_of(account))
            db.execute("INSERT OR IGNORE INTO ledgers VALUES (?)", (account.ledger,))


def has_account(db: sqlite3.Connection, account: ledger_pb2.Account) -> bool:
    """Return whether the index has the account with exactly these details."""
    row = db.execute("SELECT * FROM accounts WHERE number = ?", (account.account_number,)).fetchone()
    return bool(row == _row_of(account))


def forget_accounts_after(db: sqlite3.Connection, number: int) -> None:
    _forget(db, number + 1, (1 << 63) - 1)


def _forget(db: sqlite3.Connection, first: int, last: int) -> None:
    """Delete a range of accounts.

    The full-text table stores no content, so a deletion must supply the indexed words.
    """
    for number, name in db.execute("SELECT number, name FROM accounts WHERE number BETWEEN ? AND ?", (first, last)):
        db.execute("INSERT INTO names (names, rowid, name) VALUES ('delete', ?, ?)", (number, " ".join(words_of(name))))
    db.execute("DELETE FROM accounts WHERE number BETWEEN ? AND ?", (first, last))


def _row_of(account: ledger_pb2.Account) -> tuple[int, int, int, str, str]:
    return account.account_number, account.ledger, account.kind, account.name, handle_of(account)


def accounts_in(events: Iterable[feed.Event]) -> set[int]:
    numbers: set[int] = set()
    for event in events:
        if event.HasField("payment"):
            numbers |= {event.payment.payer_account, event.payment.payee_account}
        elif event.HasField("transfer") and not event.transfer.result.status:
            numbers |= {event.transfer.transfer.debit_account, event.transfer.transfer.credit_account}
    return numbers


def take_page(db: sqlite3.Connection, page: feed.FollowResponse, numbers: Sequence[int], as_of_ns: int) -> None:
    """Write a feed page and the cursor. `numbers` are the page's accounts, which the index must already have."""
    asked = "SELECT number, kind, handle FROM accounts WHERE number IN (SELECT value FROM json_each(?))"
    rows = _Rows({number: _Account(*rest) for number, *rest in db.execute(asked, (json.dumps(numbers),))})
    for event in page.events:
        if event.HasField("transfer"):
            rows.add_transfer(event)
        elif event.HasField("payment") and not event.payment.outcome.duplicate:
            rows.add_payment(event)
        elif event.HasField("copy"):
            original = place_of(event.copy.original.position, event.copy.original.offset)
            place = place_of(event.position, event.offset)
            rows.copies.append((original, place, event.copy.party, event.copy.author, event.timestamp_ns))
    rows.write(db)
    db.execute(
        "UPDATE cursor SET position = ?, offset = ?, as_of_ns = ?", (page.next_position, page.next_offset, as_of_ns)
    )


class _Rows:
    def __init__(self, accounts: dict[int, _Account]) -> None:
        self._accounts = defaultdict(_Account, accounts)
        self.copies: list[tuple[Any, ...]] = []
        self._payments: list[tuple[Any, ...]] = []
        self._ends: list[tuple[Any, ...]] = []
        self._issues: list[tuple[Any, ...]] = []
        self._revenue: dict[tuple[int, int, int], list[int]] = defaultdict(lambda: [0] * 5)
        self._takings: dict[tuple[int, int], list[int]] = defaultdict(lambda: [0] * 3)
        self._balances: dict[tuple[int, int], int] = {}

    def add_payment(self, event: feed.Event) -> None:
        details, place = event.payment, place_of(event.position, event.offset)
        payment, outcome, state = details.payment, details.outcome, details.state
        ledger = currency_of(payment.currency).number
        if state in _ENDS:
            first, last = place_of(outcome.position, 0), place_of(outcome.position + 1, 0)
            self._ends.append((state, place, event.timestamp_ns, first, last, payment.payment_id))
        else:
            self._payments.append((
                place, payment.payment_id, event.timestamp_ns, ledger, payment.kind, details.payer_account,
                details.payee_account, payment.amount_minor, state, outcome.status, outcome.receipt, payment.reference,
                payment.original_payment_id or None, details.payee_amount_minor if payment.kind == _ABROAD else None,
            ))  # fmt: skip
        if state in PAID:
            day = clock_of_ledger(ledger).day_number(event.timestamp_ns)
            sums = self._revenue[ledger, day, payment.kind]
            sums[_COUNT] += 1
            sums[_AMOUNT] += payment.amount_minor
            self._add_takings(event, day)

    def _add_takings(self, event: feed.Event, day: int) -> None:
        details, payment = event.payment, event.payment.payment
        if payment.kind in RETURNS:
            if self._accounts[details.payer_account].kind in _MERCHANTS:
                self._takings[details.payer_account, day][2] += payment.amount_minor
        elif self._accounts[details.payee_account].kind in _MERCHANTS:
            is_abroad = payment.kind == _ABROAD
            own_day = currency_of(details.payee_currency).clock.day_number(event.timestamp_ns) if is_abroad else day
            sums = self._takings[details.payee_account, own_day]
            sums[0] += 1
            sums[1] += details.payee_amount_minor if is_abroad else payment.amount_minor

    def add_transfer(self, event: feed.Event) -> None:
        transfer, result = event.transfer.transfer, event.transfer.result
        if result.status or result.duplicate or transfer.flags & _MOVES_NOTHING:
            return
        ledger, amount_minor = transfer.ledger, transfer.amount_minor
        day = clock_of_ledger(ledger).day_number(event.timestamp_ns)
        debit, credit = transfer.debit_account, transfer.credit_account
        for number, other, change_minor, balance_minor in (
            (debit, credit, -amount_minor, result.debit_balance_minor),
            (credit, debit, amount_minor, result.credit_balance_minor),
        ):
            kind, handle = self._accounts[number]
            if kind in HOLDERS:
                self._balances[number, day] = balance_minor
            elif kind == AccountKind.ISSUANCE:
                is_interest = transfer.code == CODE_INTEREST  # all shares of a day form one entry
                key = f"{ledger}-{day}-{transfer.narrative}" if is_interest else transfer.id.hex()
                self._issues.append((key, ledger, day, -change_minor, 0 if is_interest else other, transfer.narrative))
            elif not event.payment_kind:
                continue  # a manual sweep of the accounts below does not reduce revenue
            elif kind in _EARNED:
                self._revenue[ledger, day, event.payment_kind][_EARNED[kind]] += change_minor
            elif handle.endswith("/commissions"):
                self._revenue[ledger, day, event.payment_kind][_COMMISSION] -= change_minor

    def write(self, db: sqlite3.Connection) -> None:
        db.executemany(f"INSERT INTO payments VALUES ({'?, ' * 14}NULL, NULL)", self._payments)
        db.executemany(
            "UPDATE payments SET state = ?, end_place = ?, end_ns = ? WHERE place >= ? AND place < ? AND id = ? "
            f"AND state = {feed.PAYMENT_STATE_HELD}",
            self._ends,
        )
        db.executemany("INSERT INTO copies VALUES (?, ?, ?, ?, ?)", self.copies)
        db.executemany("REPLACE INTO balances VALUES (?, ?, ?)", ((*key, one) for key, one in self._balances.items()))
        db.executemany(_adding("issues", 6, "amount_minor"), self._issues)
        revenue = _adding("revenue", 8, "payments", "amount_minor", "fee_minor", "duty_minor", "commission_minor")
        db.executemany(revenue, ((*key, *sums) for key, sums in self._revenue.items()))
        takings = _adding("takings", 5, "payments", "in_minor", "back_minor")
        db.executemany(takings, ((*key, *sums) for key, sums in self._takings.items()))


def _adding(table: str, columns: int, *sums: str) -> str:
    added = ", ".join(f"{name} = {name} + excluded.{name}" for name in sums)
    return f"INSERT INTO {table} VALUES ({', '.join('?' * columns)}) ON CONFLICT DO UPDATE SET {added}"
