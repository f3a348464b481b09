"""This module turns pages of the change feed into index rows, and writes many rows at once.

Pages and their cursor are written in one transaction, so nothing is counted twice.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import cache
from itertools import chain
from typing import Any, NamedTuple

import sqlalchemy as sa
from kibubu.feed.v1 import feed_pb2 as feed
from kibubu.ledger.v1 import ledger_pb2
from kibubu.payments.v1.payments_pb2 import PAYMENT_KIND_OVERDRAFT_REPAYMENT

from console.database.columns import among, storable, upsert
from console.database.engine import is_postgres
from console.feed_rows import PaymentRow, TransferRow, payments_in, transfers_in
from console.index import name_search, tables
from console.index.name_search import KEYS, EncryptedName
from console.index.tables import HOUR_NS, accounts, payments, place_of
from kibubu_client.country_clock import clock_of
from kibubu_client.currencies import clock_of_ledger, currency_of
from kibubu_shared.admin.vocabulary import CODE_INTEREST, AccountKind
from node.ledger.records import TransferFlag
from node.ledger.statuses import PaymentKind, TransferCode

# Any other column holds text.
_COPY_TYPES = {
    sa.BigInteger: "int8",
    sa.Integer: "int4",
    sa.LargeBinary: "bytea",
    EncryptedName: "bytea",
    sa.Boolean: "bool",
}
HOLDERS = (AccountKind.CUSTOMER, AccountKind.TILL, AccountKind.PAYBILL, AccountKind.AGENT)
SAVINGS = (AccountKind.SAVINGS, AccountKind.LOCKED_SAVINGS)
PAID = (feed.PAYMENT_STATE_DONE, feed.PAYMENT_STATE_RELEASED)
RETURNS: tuple[int, ...] = (PaymentKind.REVERSAL, PaymentKind.REFUND)
_ENDS = (feed.PAYMENT_STATE_RELEASED, feed.PAYMENT_STATE_CANCELLED, feed.PAYMENT_STATE_EXPIRED)
_ABROAD = int(PaymentKind.REMITTANCE)
_HOLDERS = frozenset(map(int, HOLDERS))
_SAVINGS = frozenset(map(int, SAVINGS))
_PAYEE_FEE, _AGENT = int(TransferCode.PAYEE_FEE), int(AccountKind.AGENT)
# The payer of these kinds need not have done anything.
_NOT_BY_PAYER = frozenset(map(int, (
    PaymentKind.REVERSAL, PaymentKind.REDEEM_VOUCHER, PaymentKind.RECEIVE_FROM_PARTNER,
    PAYMENT_KIND_OVERDRAFT_REPAYMENT,
)))  # fmt: skip
_CASH_FROM_PAYEE = frozenset({int(PaymentKind.CASH_OUT), int(PaymentKind.REDEEM_VOUCHER)})
_MERCHANTS = frozenset({int(AccountKind.TILL), int(AccountKind.PAYBILL)})
_MOVES_NOTHING = int(TransferFlag.PENDING | TransferFlag.VOID)
_HANDLES = ("till", "paybill", "agent", "msisdn", "system")
_COUNT, _AMOUNT, _FEE, _DUTY, _COMMISSION = range(5)  # indexes of the sums in a revenue row
_DEBITS, _CREDITS = 1, 2  # indexes of the sums in a postings row
_EARNED: dict[int, int] = {AccountKind.FEE_REVENUE: _FEE, AccountKind.EXCISE_DUTY: _DUTY}
REFUSED_MINOR_MAX = 10**10  # a refused payment adds at most this to the totals of attempted amounts
_IDS_AT_ONCE = 5_000  # below SQLite's limit on the parameters of a statement
ROWS_IN_STATEMENT = 50
_Sums = dict[tuple[int, ...], list[int]]


def bulk_insert(db: sa.Connection, table: sa.Table, rows: Sequence[Sequence[Any]]) -> None:
    """Insert rows that have a value for each column, with names already encrypted. PostgreSQL receives them by COPY.

    Like `bulk_merge`, it passes tuples to the driver, which is several times as fast as SQLAlchemy's own inserts.
    """
    if not rows:
        return
    if not is_postgres(db):
        _insert_in_sqlite(db, table, rows)
        return
    statement, driver_error = f"COPY {table.name} FROM STDIN (FORMAT BINARY)", db.dialect.loaded_dbapi.Error
    connection: Any = db.connection.driver_connection
    try:
        with connection.cursor() as cursor, cursor.copy(statement) as copy:
            copy.set_types([_COPY_TYPES.get(type(column.type), "text") for column in table.c])
            for row in rows:
                copy.write_row(row)
    except driver_error as error:
        raise sa.exc.DBAPIError(statement, None, error) from error


def bulk_merge(db: sa.Connection, table: sa.Table, rows: Mapping[Any, Sequence[int]], *, adds: bool = True) -> None:
    """Add to a table of integers, or replace its values. `rows` maps a primary key to the other columns."""
    if not rows:
        return
    keys = table.primary_key.columns.keys()
    others = [column.name for column in table.c if column.name not in keys]
    changes = ", ".join(f"{name} = {f'{table.name}.{name} + ' * adds}excluded.{name}" for name in others)
    conflict = f"ON CONFLICT ({', '.join(keys)}) DO UPDATE SET {changes}"
    whole = [(*key, *values) for key, values in rows.items()]
    if is_postgres(db):
        arrays = tuple(f"{{{','.join(map(str, column))}}}" for column in zip(*whole, strict=True))
        source = f"SELECT * FROM unnest({', '.join(['%s::bigint[]'] * len(arrays))})"
        db.exec_driver_sql(f"INSERT INTO {table.name} {source} {conflict}", arrays)
    else:
        _insert_in_sqlite(db, table, whole, conflict)


def _insert_in_sqlite(db: sa.Connection, table: sa.Table, rows: Sequence[Sequence[Any]], conflict: str = "") -> None:
    """Insert many rows with each statement, because a statement opens every index and releases the GIL.

    OR FAIL saves the journal that could undo a single statement. An error rolls the whole transaction back anyway.
    """
    marks, split = f"({', '.join('?' * len(table.c))})", len(rows) - len(rows) % ROWS_IN_STATEMENT
    for some, count in ((rows[:split], ROWS_IN_STATEMENT), (rows[split:], 1)):
        if values := [tuple(chain.from_iterable(some[at : at + count])) for at in range(0, len(some), count)]:
            statement = f"INSERT OR FAIL INTO {table.name} VALUES {', '.join([marks] * count)} {conflict}"
            db.exec_driver_sql(statement, values)


class _Payment(NamedTuple):
    """A row of the table `payments`."""

    place: int
    time_ns: int
    payer: int
    payee: int
    amount_minor: int
    ledger: int
    kind: int
    state: int
    status: int
    id: bytes
    receipt: str
    reference: str
    original: bytes | None
    payee_minor: int | None
    end_place: int | None = None
    end_ns: int | None = None


def handle_of(account: ledger_pb2.Account) -> str:
    values = {handle.key: handle.value for handle in account.handles}
    return next((values[key] for key in _HANDLES if key in values), "")


def take_accounts(db: sa.Connection, found: Iterable[ledger_pb2.Account]) -> None:
    """Store the accounts that are new, or whose name or number has changed."""
    by_number = {account.account_number: account for account in found}
    rows = {number: _row_of(account) for number, account in by_number.items()}
    for stored in db.execute(accounts.select().where(among(db, accounts.c.number, rows))).all():
        if tuple(stored) == rows[stored.number]:
            del rows[stored.number]
    if rows:
        _forget(db, among(db, accounts.c.number, rows))
        encrypt = KEYS[db.dialect].encrypt
        bulk_insert(db, accounts, [(*numbers, encrypt(name), handle) for *numbers, name, handle in rows.values()])
        bulk_merge(db, tables.openings, {(number,): _opening_of(by_number[number]) for number in rows}, adds=False)
        name_search.add(db, {number: name for number, _, _, name, _ in rows.values()})
        upsert(db, tables.ledgers, [{"ledger": ledger} for ledger in {row[1] for row in rows.values()}])


def has_account(db: sa.Connection, account: ledger_pb2.Account) -> bool:
    """Return whether the index has the account with exactly these details."""
    row = db.execute(accounts.select().where(accounts.c.number == account.account_number)).first()
    return row is not None and tuple(row) == _row_of(account)


def forget_accounts_after(db: sa.Connection, number: int) -> None:
    _forget(db, accounts.c.number > number)


def _forget(db: sa.Connection, which: sa.ColumnElement[bool]) -> None:
    deleted = db.execute(accounts.delete().where(which).returning(accounts.c.number, accounts.c.name))
    name_search.remove(db, {row.number: row.name for row in deleted})


def _remove_names(db: sa.Connection, numbers: Collection[int]) -> None:
    which = among(db, accounts.c.number, numbers)
    names = {row.number: row.name for row in db.execute(accounts.select().where(which))}
    name_search.remove(db, names)
    name_search.add(db, dict.fromkeys(names, ""))
    db.execute(accounts.update().where(which).values(name=""))


def _row_of(account: ledger_pb2.Account) -> tuple[int, int, int, str, str]:
    return account.account_number, account.ledger, account.kind, storable(account.name), storable(handle_of(account))


def _opening_of(account: ledger_pb2.Account) -> tuple[int, int]:
    day = clock_of_ledger(account.ledger).day_number(account.create_time_ns)
    return day, account.owner_account or account.account_number


def accounts_in(events: Iterable[feed.Event]) -> set[int]:
    numbers: set[int] = set()
    for event in events:
        if (what := event.WhichOneof("what")) == "payment":
            payment = event.payment
            numbers.update((payment.payer_account, payment.payee_account))
        elif what == "transfer" and not (stored := event.transfer).result.status:
            transfer = stored.transfer
            numbers.update((transfer.debit_account, transfer.credit_account))
    return numbers


def accounts_of(pages: Sequence[feed.FollowResponse]) -> set[int]:
    """Return the accounts in the pages' events and columns."""
    numbers = accounts_in(event for page in pages for event in page.events)
    for page in pages:
        paid, moved = page.brief_payments, page.brief_transfers
        numbers.update(paid.payer_account[:], paid.payee_account[:], moved.debit_account[:], moved.credit_account[:])
    return numbers


def prepare(db: sa.Connection, pages: Sequence[feed.FollowResponse], numbers: Collection[int]) -> Batch:
    """Turn consecutive pages into rows. `numbers` are the pages' accounts, which the index must already have.

    It only reads accounts, so it can run while the previous batch is being written.
    """
    known = sa.select(accounts.c.number, accounts.c.kind, accounts.c.handle)
    found = db.execute(known.where(among(db, accounts.c.number, numbers))).all() if numbers else []
    batch = Batch({number: (kind, handle) for number, kind, handle in found}, pages[-1])
    for payment in payments_in(pages):
        batch.add_payment(payment)
    for transfer in transfers_in(pages):
        batch.add_transfer(transfer)
    for page in pages:
        for event in page.events:
            if (what := event.WhichOneof("what")) == "erasure":
                batch.erasures.append((event.erasure.account_number, place_of(event.position, event.offset), False))
            elif what == "copy":
                batch.add_copy(event)
            elif what == "account" and event.account.change == feed.ACCOUNT_CHANGE_PIN_CHANGED:
                batch.add_pin_change(event)
    return batch


def _sums(count: int) -> _Sums:
    return defaultdict(lambda: [0] * count)


class Batch:
    """The rows of some pages, which are written once."""

    def __init__(self, kinds_and_handles: dict[int, tuple[int, str]], last_page: feed.FollowResponse) -> None:
        self.end = last_page.next_position, last_page.next_offset
        self._accounts = defaultdict(lambda: (0, ""), kinds_and_handles)
        self._day = cache(lambda ledger, time_ns: clock_of_ledger(ledger).day_number(time_ns))
        self._ledger = cache(lambda letters: currency_of(letters).number)
        self.erasures: list[tuple[int, int, bool]] = []
        self._copies: list[tuple[Any, ...]] = []
        self._payments: list[_Payment] = []
        self._ends: dict[bytes, dict[str, Any]] = {}  # the new values of held payments, by ID
        self._issues: dict[str, dict[str, Any]] = {}
        self._revenue, self._takings, self._commissions, self._postings = _sums(5), _sums(3), _sums(2), _sums(3)
        self._uses, self._deductions = _sums(1), _sums(1)
        self._activity = _sums(2)  # by ledger, time, kind, state and status
        self._balances: dict[tuple[int, int], tuple[int]] = {}

    def add_copy(self, event: feed.Event) -> None:
        copy, place = event.copy, place_of(event.position, event.offset)
        original = place_of(copy.original.position, copy.original.offset)
        self._copies.append((original, place, copy.party, storable(copy.author), event.timestamp_ns))

    def add_pin_change(self, event: feed.Event) -> None:
        day = clock_of(event.account.currency).day_number(event.timestamp_ns)
        self._uses.setdefault((day, event.account.account_number), [0])

    def add_payment(self, payment: PaymentRow) -> None:
        place, time_ns, state = place_of(payment.position, payment.offset), payment.timestamp_ns, payment.state
        ledger = self._ledger(payment.currency)
        kind, amount_minor = payment.kind, payment.amount_minor
        if state in _ENDS:
            self._ends.setdefault(payment.payment_id, {"state": state, "end_place": place, "end_ns": time_ns})
        else:
            self._payments.append(_Payment(
                place, time_ns, payment.payer_account, payment.payee_account, amount_minor, ledger, kind, state,
                payment.status, payment.payment_id, payment.receipt, storable(payment.reference),
                payment.original_payment_id or None, payment.payee_amount_minor if kind == _ABROAD else None,
            ))  # fmt: skip
        if state == feed.PAYMENT_STATE_HELD and kind not in _NOT_BY_PAYER:
            self._uses.setdefault((self._day(ledger, time_ns), payment.payer_account), [0])
        elif state in PAID:
            day = self._day(ledger, time_ns)
            if kind not in _NOT_BY_PAYER:
                self._uses[day, payment.payer_account][0] += 1
            if kind in _CASH_FROM_PAYEE and self._accounts[payment.payee_account][0] == _AGENT:
                self._uses[day, payment.payee_account][0] += 1
            if state == feed.PAYMENT_STATE_RELEASED and payment.payee_fee_minor:  # its transfers have another code
                self._deductions[ledger, day, kind][0] += payment.payee_fee_minor
            sums = self._revenue[ledger, day, kind]
            sums[_COUNT] += 1
            sums[_AMOUNT] += amount_minor
            if kind in RETURNS:
                if self._accounts[payment.payer_account][0] in _MERCHANTS:
                    self._takings[payment.payer_account, day][2] += amount_minor
            elif self._accounts[payment.payee_account][0] in _MERCHANTS:
                if kind == _ABROAD:
                    day = self._day(self._ledger(payment.payee_currency), time_ns)
                sums = self._takings[payment.payee_account, day]
                sums[0] += 1
                sums[1] += payment.payee_amount_minor if kind == _ABROAD else amount_minor

    def add_transfer(self, transfer: TransferRow) -> None:
        if transfer.flags & _MOVES_NOTHING:
            return
        ledger, amount_minor, code = transfer.ledger, transfer.amount_minor, transfer.code
        day, payment_kind = self._day(ledger, transfer.timestamp_ns), transfer.payment_kind
        debit, credit = transfer.debit_account, transfer.credit_account
        if code == _PAYEE_FEE and payment_kind:
            self._deductions[ledger, day, payment_kind][0] += amount_minor
        for number, other, side, change_minor, balance_minor in (
            (debit, credit, _DEBITS, -amount_minor, transfer.debit_balance_minor),
            (credit, debit, _CREDITS, amount_minor, transfer.credit_balance_minor),
        ):
            kind, handle = self._accounts[number]
            is_holder = kind in _HOLDERS
            system_account = number if not is_holder and "/" in handle else 0
            sums = self._postings[ledger, day, kind, system_account, code, payment_kind]
            sums[0] += 1
            sums[side] += amount_minor
            if is_holder or (kind in _SAVINGS and not handle):
                self._balances[number, day] = (balance_minor,)
            elif kind == AccountKind.ISSUANCE:
                self._add_issue(transfer, day, -change_minor, other)
            elif not payment_kind:
                continue  # a manual sweep of the accounts below does not reduce revenue
            elif kind in _EARNED:
                self._revenue[ledger, day, payment_kind][_EARNED[kind]] += change_minor
            elif handle.endswith("/commissions"):
                self._revenue[ledger, day, payment_kind][_COMMISSION] -= change_minor
                sums = self._commissions[ledger, other, day]
                sums[0] += side == _DEBITS
                sums[1] -= change_minor

    def _add_issue(self, transfer: TransferRow, day: int, amount_minor: int, account: int) -> None:
        is_interest = transfer.code == CODE_INTEREST  # all shares of a day form one entry
        key = f"{transfer.ledger}-{day}-{transfer.narrative}" if is_interest else transfer.id.hex()
        first = {
            "id": key, "ledger": transfer.ledger, "day": day, "amount_minor": 0, "text": transfer.narrative,
            "account": 0 if is_interest else account, "place": place_of(transfer.position, transfer.offset),
        }  # fmt: skip
        self._issues.setdefault(key, first)["amount_minor"] += amount_minor

    def write(self, db: sa.Connection, as_of_ns: int) -> None:
        db.execute(tables.cursor.update(), {"position": self.end[0], "offset": self.end[1], "as_of_ns": as_of_ns})
        self._write_payments(db)
        bulk_insert(db, tables.copies, self._copies)
        if self.erasures:
            bulk_insert(db, tables.erasures, self.erasures)
            _remove_names(db, [account for account, _, _ in self.erasures])
        bulk_merge(db, tables.balances, self._balances, adds=False)
        upsert(db, tables.issues, list(self._issues.values()), adding=["amount_minor"], keeping=["place"])
        hourly, daily = _sums(2), _sums(2)
        for (ledger, time_ns, *rest), (count, amount_minor) in self._activity.items():
            for sums in (hourly[ledger, time_ns // HOUR_NS, *rest], daily[ledger, self._day(ledger, time_ns), *rest]):
                sums[0] += count
                sums[1] += amount_minor
        for table, rows in (
            (tables.revenue, self._revenue), (tables.takings, self._takings), (tables.commissions, self._commissions),
            (tables.postings, self._postings), (tables.hourly, hourly), (tables.daily, daily),
            (tables.uses, self._uses), (tables.deductions, self._deductions),
        ):  # fmt: skip
            bulk_merge(db, table, rows)

    def _write_payments(self, db: sa.Connection) -> None:
        """Insert the new payments. A held payment that has ended is deleted and inserted again with its final state."""
        rows, ended = self._payments, list(self._ends)
        for at in range(0, len(ended), _IDS_AT_ONCE):
            held = payments.delete().where(tables.IS_HELD, payments.c.id.in_(ended[at : at + _IDS_AT_ONCE]))
            for stored in db.execute(held.returning(payments)).all():
                rows.append(row := _Payment(*stored))
                self._count(row, -1)
        if ended:
            rows = [
                row._replace(**self._ends.get(row.id, {})) if row.state == feed.PAYMENT_STATE_HELD else row
                for row in rows
            ]
        for row in rows:
            self._count(row, 1)
        if rows:
            tables.ensure_partitions(db, set(map(tables.month_of, {row.time_ns for row in rows})))
            bulk_insert(db, payments, rows)

    def _count(self, row: _Payment, sign: int) -> None:
        sums = self._activity[row.ledger, row.time_ns, row.kind, row.state, row.status]
        sums[0] += sign
        # A refused payment may name any amount, and a sum of such amounts could overflow.
        sums[1] += sign * (row.amount_minor if row.receipt else min(row.amount_minor, REFUSED_MINOR_MAX))
