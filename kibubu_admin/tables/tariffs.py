"""Reads a tariff from a table with one line per fee band. A value shared by many lines may be written only once."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from kibubu_admin.money import plain
from kibubu_admin.tables.columns import CURRENCY, NAME_TITLES
from kibubu_client.country_clock import OFFSET_MINUTES_MAX, OFFSET_MINUTES_MIN, clock_of
from kibubu_client.currencies import Currency, currency_of
from kibubu_tables import values
from kibubu_tables.header import Column, folded, spellings
from kibubu_tables.problems import quoted
from kibubu_tables.table import Line, Table

_KIND = Column("kind", "type, transaction, service, aina, huduma, opération, iri, irú, tipo", is_needed=True)
_FROM = Column("from", "min, minimum, kuanzia, kutoka, de, daga, láti, mínimo", is_needed=True)
_TO = Column("to", "max, maximum, up to, hadi, à, jusqu'à, zuwa, sí, até, máximo", is_needed=True)
_FEE = Column("fee", "charge, customer fee, ada, gharama, frais, caji, owó iṣẹ́, taxa, tarifa", is_needed=True)
_BUSINESS_FEE = Column("business_fee", "payee's fee, ada ya biashara, frais entreprise, taxa da empresa")
_DATE = Column("effective_date", "date, valid from, tarehe, date d'effet, kwanan wata, ọjọ́, data")
_EXCISE = Column("excise_percent", "excise, excise duty, ushuru, accise, haraji, owó orí, imposto")
_FREE = spellings("free, bure, gratuit, kyauta, ọ̀fẹ́, grátis")
_COMMISSION = "commission_"


def _percent(text: str) -> int:
    return values.whole(text.removesuffix("%").strip(), 0, 100)


Readers = Mapping[Column, Callable[[str], Any]]
_OF_TARIFF: Readers = {
    CURRENCY: values.currency,
    _DATE: values.day,
    _EXCISE: _percent,
    Column("name", NAME_TITLES): str,
    Column("utc_offset_minutes"): lambda text: values.whole(text, OFFSET_MINUTES_MIN, OFFSET_MINUTES_MAX),
}
_OF_KIND: Readers = {
    Column("bearer"): str.lower,
    Column("customer_percent"): _percent,
    Column("stop_s"): lambda text: values.whole(text, 0, 120),
}
COLUMNS = (_KIND, _FROM, _TO, _FEE, _BUSINESS_FEE, *_OF_TARIFF, *_OF_KIND)


def content_of(table: Table) -> tuple[dict[str, Any], dict[str, int]]:
    """Return the tariff document, and the line number of each band. Raises TableError."""
    content = _settings(table, table.lines, _OF_TARIFF)
    places: dict[str, int] = {}
    for column in (CURRENCY, _DATE, _EXCISE):
        if not any(table.text(line, column) for line in table.lines):
            table.refuse(table.lines[0], column, "missing: add this column, with its value on one line")
    table.check()
    currency = currency_of(content["currency"])
    content = {"ledger": currency.number, "utc_offset_minutes": clock_of(currency.letters).offset_minutes} | content
    for kind, lines in _by_kind(table).items():
        is_shared = any(table.text(line, _BUSINESS_FEE) for line in lines)
        bands = sorted((_band(table, line, currency, is_shared=is_shared), line.number) for line in lines)
        priced = ({"bearer": "shared"} if is_shared else {}) | _settings(table, lines, _OF_KIND)
        holder = content.setdefault("commission", {}) if kind.startswith(_COMMISSION) else content
        holder[kind.removeprefix(_COMMISSION)] = {**priced, "bands": [band for band, _ in bands]}
        name = kind.replace(_COMMISSION, "commission.")
        places |= {f"{name}.bands[{at}]": number for at, (_, number) in enumerate(bands)}
    return content, places


def _settings(table: Table, lines: Sequence[Line], readers: Readers) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for column, read in readers.items():
        for line in lines:
            value = table.value(line, column, read)
            if value is not None and found.setdefault(column.name, value) != value:
                above, here = quoted(str(found[column.name])), quoted(table.text(line, column))
                table.refuse(line, column, f"must be {above} as above, or empty, is {here}")
    return found


def _by_kind(table: Table) -> dict[str, list[Line]]:
    found: dict[str, list[Line]] = {}
    kind = ""
    for line in table.lines:
        kind = "_".join(re.findall(r"\w+", table.text(line, _KIND).lower())) or kind
        if kind in ("", "commission", "ledger", *(column.name for column in _OF_TARIFF)):
            table.refuse(line, _KIND, f"must be send money, cash out, commission cash out, ..., is {quoted(kind)}")
        else:
            found.setdefault(kind, []).append(line)
    return found


def _band(table: Table, line: Line, currency: Currency, *, is_shared: bool) -> list[int | str]:
    band: list[int | str] = []
    for column in (_FROM, _TO):
        units, cents = divmod(table.amount_minor(line, column, currency.letters) or 0, currency.minor_per_unit)
        if cents:
            table.refuse(line, column, f"must be whole {currency.letters}, is {quoted(table.text(line, column))}")
        band.append(units)
    for column in (_FEE, _BUSINESS_FEE) if is_shared else (_FEE,):
        is_free = folded(table.text(line, column)) in _FREE
        band.append(plain(0 if is_free else table.amount_minor(line, column, currency.letters) or 0, currency))
    return band
