"""This module defines column types and statements that behave in the same way on SQLite and PostgreSQL."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import sqlalchemy as sa
from sqlalchemy.dialects import postgresql, sqlite

from console.database.engine import is_postgres

# A 64-bit integer. SQLite numbers rows by itself only if the primary key's type is spelt INTEGER.
Int64 = sa.BigInteger().with_variant(sa.Integer(), "sqlite")
Values = Mapping[str, Any]


def storable(text: str) -> str:
    """Return the text as it is stored. PostgreSQL cannot store NUL, so both databases get a replacement character."""
    return text.replace("\0", "\ufffd")


class Text(sa.TypeDecorator[str]):
    """Text that is compared and sorted by code point, whatever the database's locale is."""

    impl = sa.Text
    cache_ok = True

    def load_dialect_impl(self, dialect: sa.Dialect) -> sa.types.TypeEngine[str]:
        return sa.Text(collation="C" if dialect.name == "postgresql" else None)

    def process_bind_param(self, value: str | None, dialect: sa.Dialect) -> str | None:
        return value if value is None else storable(value)


def total(column: sa.ColumnElement[Any]) -> sa.ColumnElement[int]:
    """Return a sum that is an integer, and 0 for no rows. PostgreSQL's own sum of 64-bit integers is a decimal."""
    return sa.cast(sa.func.coalesce(sa.func.sum(column), 0), sa.BigInteger)


def among(db: sa.Connection, column: sa.ColumnElement[int], numbers: Iterable[int]) -> sa.ColumnElement[bool]:
    """Return `column IN numbers` for any number of integers, which are passed as one parameter."""
    listed = json.dumps(list(numbers))
    if is_postgres(db):
        return column == sa.any_(sa.cast(sa.literal(f"{{{listed[1:-1]}}}"), postgresql.ARRAY(sa.BigInteger)))
    return column.in_(sa.select(sa.func.json_each(listed).table_valued("value")))


def insert_new(db: sa.Connection, table: sa.Table, row: Values) -> bool:
    """Insert a row unless it conflicts with a unique key, and return whether it was inserted."""
    statement = _insert(db, table).values(row).on_conflict_do_nothing()
    return db.execute(statement.execution_options(preserve_rowcount=True)).rowcount == 1


def upsert(
    db: sa.Connection,
    table: sa.Table,
    rows: Values | Sequence[Values],
    *,
    adding: Sequence[str] = (),
    keeping: Sequence[str] = (),
) -> None:
    """Insert rows, or update the rows that have the same primary key.

    The columns named in `adding` are added to the stored values, and those in `keeping` stay as they are. The other
    given columns replace the stored values.
    """
    listed = [rows] if isinstance(rows, Mapping) else list(rows)
    if not listed:
        return
    statement, keys = _insert(db, table), table.primary_key.columns.keys()
    changes = {
        name: table.c[name] + statement.excluded[name] if name in adding else statement.excluded[name]
        for name in listed[0]
        if name not in (*keys, *keeping)
    }
    if changes:
        db.execute(statement.on_conflict_do_update(index_elements=keys, set_=changes), listed)
    else:
        db.execute(statement.on_conflict_do_nothing(), listed)


def _insert(db: sa.Connection, table: sa.Table) -> postgresql.Insert | sqlite.Insert:
    return postgresql.insert(table) if is_postgres(db) else sqlite.insert(table)
