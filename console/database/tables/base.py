"""This module holds the MetaData in which every table of the console's records is declared."""

import sqlalchemy as sa

# Constraints have the same names on both databases, so that a revision can drop or change them.
metadata = sa.MetaData(
    naming_convention={
        "pk": "%(table_name)s_pkey",
        "uq": "%(table_name)s_%(column_0_N_name)s_key",
        "fk": "%(table_name)s_%(column_0_N_name)s_fkey",
    }
)


def table(name: str, *items: sa.schema.SchemaItem, sqlite_autoincrement: bool = False) -> sa.Table:
    return sa.Table(name, metadata, *items, sqlite_autoincrement=sqlite_autoincrement)
