"""This module writes many rows to the index at once. It passes tuples to the driver, which is several times as fast as
SQLAlchemy's own inserts.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import sqlalchemy as sa

from console.database.engine import is_postgres
from console.index.name_key import EncryptedName

# Any other column holds text.
_COPY_TYPES = {
    sa.BigInteger: "int8",
    sa.Integer: "int4",
    sa.LargeBinary: "bytea",
    EncryptedName: "bytea",
    sa.Boolean: "bool",
}


def insert(db: sa.Connection, table: sa.Table, rows: Sequence[Sequence[Any]]) -> None:
    """Insert rows that have a value for each column, with names already encrypted. PostgreSQL receives them by COPY."""
    if not rows:
        return
    if not is_postgres(db):
        db.exec_driver_sql(f"INSERT INTO {table.name} VALUES ({', '.join('?' * len(table.c))})", [*map(tuple, rows)])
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


def merge(db: sa.Connection, table: sa.Table, rows: Mapping[Any, Sequence[int]], *, adds: bool = True) -> None:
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
        db.exec_driver_sql(f"INSERT INTO {table.name} VALUES ({', '.join('?' * len(table.c))}) {conflict}", whole)
