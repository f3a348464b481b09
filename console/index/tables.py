"""This module declares the search index's tables, and manages the monthly partitions of its payments.

Only PostgreSQL has partitions. Months are in UTC, and expired months are removed.

The tables have no migrations: after a change, raise FORMAT, and the index is rebuilt from the change feed. A day is a
local day of the currency's country, counted from 1 January 1970.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import UTC, datetime

import sqlalchemy as sa
from kibubu.feed.v1 import feed_pb2

from console.database.columns import Int64, Text
from console.database.engine import is_postgres
from console.index.name_search import EncryptedName

FORMAT = 4
FORMAT_WITH_PLAIN_NAMES = 3  # of release 0.3.0; only its accounts are rebuilt
OFFSET_BITS = 20  # a feed event's place is position << OFFSET_BITS | offset
HOUR_NS = 3_600 * 10**9
metadata = sa.MetaData()
DELETED_ROWS_MAX = 20_000  # in one transaction on SQLite, which has no partitions
_EXISTING_PARTITIONS = sa.text(
    "SELECT inhrelid::regclass::text FROM pg_inherits WHERE inhparent = 'payments'::regclass"
)


def place_of(position: int, offset: int) -> int:
    return position << OFFSET_BITS | offset


def position_and_offset(place: int) -> tuple[int, int]:
    return divmod(place, 1 << OFFSET_BITS)


def _numbers(*names: str) -> list[sa.Column[int]]:
    return [sa.Column(name, Int64, autoincrement=False) for name in names]


def _table(name: str, *items: sa.schema.SchemaItem, key: Sequence[str]) -> sa.Table:
    return sa.Table(name, metadata, *items, sa.PrimaryKeyConstraint(*key))


def _totals(name: str, keys: Sequence[str], sums: Sequence[str]) -> sa.Table:
    return sa.Table(name, metadata, *_numbers(*keys, *sums), sa.PrimaryKeyConstraint(*keys), sqlite_with_rowid=False)


def _partial(name: str, *columns: sa.ColumnElement[object], where: sa.ColumnElement[bool]) -> None:
    sa.Index(name, *columns, sqlite_where=where, postgresql_where=where)


# One row: where the feed continues, the time up to which the index is complete, and which console follows the feed.
cursor = sa.Table(
    "cursor",
    metadata,
    *_numbers("format", "position", "offset", "as_of_ns", "renewed_ms"),
    sa.Column("follower", Text),
    sa.Column("needs_rebuild", sa.Boolean),
    sa.Column("key_fingerprint", Text),
)
ledgers = _totals("ledgers", ["ledger"], [])
# Release 0.3.0 used another table name, so a console of that release cannot write a plain name into this table.
accounts = _table(
    "account_details",
    *_numbers("number", "ledger", "kind"),
    sa.Column("name", EncryptedName),
    sa.Column("handle", Text),
    sa.Index("accounts_by_kind", "ledger", "kind", "number"),
    key=["number"],
)
# When each account was opened. `owner` is the wallet of a savings or debt account, and otherwise the account itself.
openings = _totals("openings", ["number"], ["day", "owner"])
# On PostgreSQL, this table has one partition for each month.
payments = sa.Table(
    "payments",
    metadata,
    *_numbers("place", "time_ns", "payer", "payee", "amount_minor"),
    *(sa.Column(name, sa.Integer) for name in ("ledger", "kind", "state", "status")),
    sa.Column("id", sa.LargeBinary),
    sa.Column("receipt", Text),
    sa.Column("reference", Text),
    sa.Column("original", sa.LargeBinary),  # the ID of the payment that this one reverses, refunds or redeems
    *_numbers("payee_minor", "end_place", "end_ns"),  # a remittance's converted amount; the end of a held payment
    sa.PrimaryKeyConstraint("place").ddl_if(dialect="sqlite"),
    sa.Index("by_place", "place").ddl_if(dialect="postgresql"),
    sa.Index("by_ledger", "ledger").ddl_if(dialect="postgresql"),
    sa.Index("by_time", "time_ns", "place"),
    sa.Index("by_payer", "payer", "time_ns"),
    sa.Index("by_payee", "payee", "time_ns"),
    sa.Index("by_amount", "amount_minor", "time_ns"),
    sa.Index("by_kind", "kind", "time_ns"),
    postgresql_partition_by="RANGE (time_ns)",
)
# SQLite uses a partial index only if the query repeats its condition with the same literal.
IS_HELD = payments.c.state == sa.literal_column(str(feed_pb2.PAYMENT_STATE_HELD))
IS_NOT_DONE = payments.c.state != sa.literal_column(str(feed_pb2.PAYMENT_STATE_DONE))
HAS_STATUS = payments.c.status != sa.literal_column("0")
HAS_REFERENCE = payments.c.reference != sa.literal_column("''")
_partial("held_by_id", payments.c.id, where=IS_HELD)
_partial("by_state", payments.c.state, payments.c.time_ns, where=IS_NOT_DONE)
_partial("by_status", payments.c.status, payments.c.time_ns, where=HAS_STATUS)
_partial("by_reference", sa.func.upper(payments.c.reference), payments.c.time_ns, where=HAS_REFERENCE)
_partial("by_original", payments.c.original, where=payments.c.original.is_not(None))

copies = _table(
    "copies",
    *_numbers("original_place", "place"),
    sa.Column("party", Text),
    sa.Column("author", Text),
    *_numbers("time_ns"),
    key=["original_place", "place"],
)
# `is_scrubbed` is set once the file has no remains of the account's name.
erasures = _table("erasures", *_numbers("account", "place"), sa.Column("is_scrubbed", sa.Boolean), key=["place"])
issues = _table(
    "issues",
    sa.Column("id", Text),
    *_numbers("ledger", "day", "amount_minor", "account"),
    sa.Column("text", Text),
    *_numbers("place"),  # of the issue's first transfer
    sa.Index("issues_by_day", "ledger", "day", "place"),
    key=["id"],
)
sa.Index("issues_by_text", sa.func.upper(issues.c.text))
# PostgreSQL's key begins with the day, so that the cost of a day's writes does not grow with the history.
balances = sa.Table(
    "balances",
    metadata,
    *_numbers("account", "day", "balance_minor"),
    sa.PrimaryKeyConstraint("account", "day").ddl_if(dialect="sqlite"),
    sa.Index("balances_by_day", "day", "account", unique=True).ddl_if(dialect="postgresql"),
    sqlite_with_rowid=False,
)
revenue = _totals(
    "revenue", ["ledger", "day", "kind"], ["payments", "amount_minor", "fee_minor", "duty_minor", "commission_minor"]
)
# The payees' shares of fees, with their excise duty. They are part of the amounts in `revenue`.
deductions = _totals("deductions", ["ledger", "day", "kind"], ["payee_fee_minor"])
# The days on which owners used their accounts. `payments` is 0 if a payment was only reserved, or a PIN was changed.
uses = _totals("uses", ["day", "account"], ["payments"])
takings = _totals("takings", ["account", "day"], ["payments", "in_minor", "back_minor"])
commissions = _totals("commissions", ["ledger", "account", "day"], ["payments", "commission_minor"])
# `kind` is the kind of account. `account` is the number of a system account, and 0 for all other accounts.
# `payment_kind` is 0 for a transfer that belongs to no payment.
postings = _totals(
    "postings",
    ["ledger", "day", "kind", "account", "code", "payment_kind"],
    ["transfers", "debits_minor", "credits_minor"],
)
# All payments by the period in which they began, which is an hour counted from 1970 or a day, and their current state.
hourly = _totals("hourly", ["ledger", "period", "kind", "state", "status"], ["payments", "amount_minor"])
daily = _totals("daily", ["ledger", "period", "kind", "state", "status"], ["payments", "amount_minor"])


def month_of(time_ns: int) -> int:
    """Return a time's month, counted from the year 0."""
    moment = datetime.fromtimestamp(time_ns // 10**9, UTC)
    return moment.year * 12 + moment.month - 1


def month_start_ns(month: int) -> int:
    return int(datetime(month // 12, month % 12 + 1, 1, tzinfo=UTC).timestamp()) * 10**9


def partition_name(month: int) -> str:
    return f"payments_{month // 12:04}_{month % 12 + 1:02}"


def ensure_partitions(db: sa.Connection, months: Iterable[int]) -> None:
    """Create the missing partitions. Unlike CREATE TABLE ... PARTITION OF, attaching a table blocks no reader."""
    if not is_postgres(db):
        return
    existing = set(db.scalars(_EXISTING_PARTITIONS))
    for month in months:
        if partition_name(month) not in existing:
            create_partition(db, month)
            attach_partition(db, month)


def create_partition(db: sa.Connection, month: int) -> None:
    db.exec_driver_sql(f"CREATE TABLE {partition_name(month)} (LIKE payments)")


def attach_partition(db: sa.Connection, month: int) -> None:
    bounds = f"FROM ({month_start_ns(month)}) TO ({month_start_ns(month + 1)})"
    db.exec_driver_sql(f"ALTER TABLE payments ATTACH PARTITION {partition_name(month)} FOR VALUES {bounds}")


def remove_months_before(db: sa.Connection, month: int) -> bool:
    """Remove payments that are older than this month, and return whether none is left."""
    if not is_postgres(db):
        oldest = sa.select(payments.c.place).where(payments.c.time_ns < month_start_ns(month)).limit(DELETED_ROWS_MAX)
        return db.execute(payments.delete().where(payments.c.place.in_(oldest))).rowcount < DELETED_ROWS_MAX
    db.exec_driver_sql("SET LOCAL lock_timeout = '500ms'")  # searches queue behind this lock
    for name in db.scalars(_EXISTING_PARTITIONS).all():
        if name < partition_name(month):
            db.exec_driver_sql(f"DROP TABLE {name}")
    return True
