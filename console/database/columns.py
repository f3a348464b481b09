"""This module defines column types and statements that behave in the same way on SQLite and PostgreSQL."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache, partial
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


def _required(kind: sa.types.TypeEngine[Any], *names: str, **options: Any) -> list[sa.Column[Any]]:
    """Return columns of one type that are NOT NULL. Revisions use this too, so what it declares must never change."""
    return [sa.Column(name, kind, nullable=False, **options) for name in names]


integers = partial(_required, Int64)
texts = partial(_required, Text())
blobs = partial(_required, sa.LargeBinary())
dates = partial(_required, sa.Date())
booleans = partial(_required, sa.Boolean())


def total(column: sa.ColumnElement[Any]) -> sa.ColumnElement[int]:
    """Return a sum that is an integer, and 0 for no rows. PostgreSQL's own sum of 64-bit integers is a decimal."""
    return sa.cast(sa.func.coalesce(sa.func.sum(column), 0), sa.BigInteger)


def among(db: sa.Connection, column: sa.ColumnElement[int], numbers: Iterable[int]) -> sa.ColumnElement[bool]:
    """Return `column IN numbers` for any number of integers, which are passed as one parameter."""
    listed = json.dumps(list(numbers))
    if is_postgres(db):
        return column == sa.any_(sa.cast(sa.literal(f"{{{listed[1:-1]}}}"), postgresql.ARRAY(sa.BigInteger)))
    return column.in_(sa.select(sa.func.json_each(listed).table_valued("value")))


def newest_first(query: sa.Select[Any], before: int, count: int) -> sa.Select[Any]:
    """Return one page of a query in descending order of `number`. Unless `before` is 0, it has only lower numbers."""
    number = query.selected_columns.number
    return (query.where(number < before) if before else query).order_by(number.desc()).limit(count)


def insert_numbered(db: sa.Connection, table: sa.Table, row: Values) -> int:
    """Insert a row, and return the number that the database has given it."""
    return int(db.execute(table.insert().returning(table.c.number), row).scalar_one())


def insert_new(db: sa.Connection, table: sa.Table, row: Values) -> bool:
    """Insert a row unless it conflicts with a unique key, and return whether it was inserted."""
    statement = _insert(is_postgres(db), table).values(row).on_conflict_do_nothing()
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
    if listed:
        changed = tuple(name for name in listed[0] if name not in keeping)
        db.execute(_upsert_statement(is_postgres(db), table, changed, tuple(adding)), listed)


@lru_cache  # Building the statement takes longer than running it.
def _upsert_statement(on_postgres: bool, table: sa.Table, names: tuple[str, ...], adding: tuple[str, ...]) -> sa.Insert:
    statement, keys = _insert(on_postgres, table), table.primary_key.columns.keys()
    changes = {
        name: table.c[name] + statement.excluded[name] if name in adding else statement.excluded[name]
        for name in names
        if name not in keys
    }
    if changes:
        return statement.on_conflict_do_update(index_elements=keys, set_=changes)
    return statement.on_conflict_do_nothing()


def _insert(on_postgres: bool, table: sa.Table) -> postgresql.Insert | sqlite.Insert:
    return postgresql.insert(table) if on_postgres else sqlite.insert(table)
