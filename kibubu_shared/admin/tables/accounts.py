"""Reads a table of customer accounts to open."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

from kibubu_shared.admin.tables.columns import CURRENCY, NAME_TITLES, PHONE, TIER_TITLES, phone, refuse_doubles
from kibubu_shared.admin.vocabulary import TIER_MAX
from kibubu_shared.tables import values
from kibubu_shared.tables.header import Column
from kibubu_shared.tables.problems import quoted
from kibubu_shared.tables.table import AS_FOUND, Line, ReadOptions, Table, read_table

NAME_BYTES_MAX = 64
_NAME, TIER = Column("name", f"customer name, {NAME_TITLES}", is_needed=True), Column("tier", TIER_TITLES)


class Customer(NamedTuple):
    msisdn: str
    name: str
    tier: int
    currency: str


def read_customers(
    path: Path, currency: str, tier: int | None, saved: ReadOptions = AS_FOUND
) -> tuple[Table, list[tuple[Line, Customer]]]:
    """Return the table and its valid lines. `currency` and `tier` are defaults for empty cells. Raises TableError."""
    table = read_table(path, (PHONE, _NAME, TIER, CURRENCY), saved)
    read = [(line, _customer(table, line, currency, tier)) for line in table.lines]
    refuse_doubles(table, PHONE, ((line, (one.msisdn, one.currency)) for line, one in read if one.msisdn))
    refused = table.refused()
    return table, [(line, one) for line, one in read if line.number not in refused]


def _customer(table: Table, line: Line, currency: str, tier: int | None) -> Customer:
    currency = table.value(line, CURRENCY, values.currency) or currency
    msisdn, name = phone(table, line, currency), table.text(line, _NAME)
    if not 0 < len(name.encode()) <= NAME_BYTES_MAX or not name.isprintable():
        table.refuse(line, _NAME, f"1 to {NAME_BYTES_MAX} bytes that can be printed, is {quoted(name)}")
    if table.text(line, TIER):
        tier = table.value(line, TIER, lambda text: values.whole(text, 0, TIER_MAX))
    elif tier is None:  # an empty cell must not open an account without limits
        table.refuse(line, TIER, "missing: write it here, or pass --tier for all lines without one")
    return Customer(msisdn or "", name, tier or 0, currency)
