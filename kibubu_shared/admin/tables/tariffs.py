"""Reads a tariff from a table with one line for each band of a fee, a commission or a tax.

A value shared by many lines may be written only once.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from decimal import Decimal
from typing import Any

from kibubu_client.country_clock import OFFSET_MINUTES_MAX, OFFSET_MINUTES_MIN, clock_of
from kibubu_client.currencies import Currency, currency_of
from kibubu_shared.admin.money import plain
from kibubu_shared.admin.tables.columns import CURRENCY, NAME_TITLES
from kibubu_shared.tables import values
from kibubu_shared.tables.header import Column, folded, spellings
from kibubu_shared.tables.problems import quoted
from kibubu_shared.tables.table import Line, Table

_KIND = Column("kind", "type, transaction, service, aina, huduma, opération, iri, irú, tipo", is_needed=True)
_FROM = Column("from", "min, minimum, kuanzia, kutoka, de, daga, láti, mínimo", is_needed=True)
_TO = Column("to", "max, maximum, up to, hadi, à, jusqu'à, zuwa, sí, até, máximo", is_needed=True)
_FEE = Column("fee", "charge, customer fee, ada, gharama, frais, caji, owó iṣẹ́, taxa, tarifa", is_needed=True)
_BUSINESS_FEE = Column("business_fee", "payee's fee, ada ya biashara, frais entreprise, taxa da empresa")
_DATE = Column("effective_date", "date, valid from, tarehe, date d'effet, kwanan wata, ọjọ́, data")
_EXCISE = Column("excise_percent", "excise, excise duty, ushuru, accise, haraji, owó orí, imposto")
_RATE = Column("percent", "percentage, rate, asilimia, taux, pourcentage, percentagem")
_MINIMUM = Column("minimum_fee", "min fee, ada ya chini, frais minimum, taxa mínima")
_CAP = Column("cap", "maximum fee, max fee, ada ya juu, plafond, frais maximum, taxa máxima")
_ROUND_TO = Column("round_to")
_RATE_FORM = re.compile(r"[0-9]*\.?[0-9]+(?:[Ee][+-]?[0-9]{1,2})?")
_TAX = re.compile(r"tax[ _:]+(.+)", re.IGNORECASE)
_BASES = {"fee": spellings("fees"), "amount": spellings("value")}
_ANSWERS = {"yes": spellings("true, included, ndiyo, oui, sim"), "no": spellings("false, added, hapana, non, não")}
_FREE = spellings("free, bure, gratuit, kyauta, ọ̀fẹ́, grátis")
_COMMISSION = "commission_"


def _percent(text: str) -> int:
    return values.whole(text.removesuffix("%").strip(), 0, 100)


def _rate(text: str) -> str:
    """Return a percentage with a decimal point. It has no thousands, so a comma is always its decimal mark."""
    number = text.removesuffix("%").strip().replace(",", ".")
    if not _RATE_FORM.fullmatch(number):
        raise ValueError(f"must be a percentage such as 0.75%, is {quoted(text)}")
    return f"{Decimal(number).normalize():f}"


def _key(text: str) -> str:
    return "_".join(re.findall(r"\w+", text.lower()))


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
    Column("rounding", "arrondi, arredondamento"): _key,
}
_OF_TAX: Readers = {
    Column("tax_account"): str.lower,
    Column("tax_on"): lambda text: values.choice(text, _BASES),
    Column("tax_included"): lambda text: values.choice(text, _ANSWERS) == "yes",
    Column("tax_kinds"): lambda text: [_key(kind) for kind in re.split("[,;+]", text)],
}
COLUMNS = (_KIND, _FROM, _TO, _FEE, _BUSINESS_FEE, _RATE, _MINIMUM, _CAP, _ROUND_TO, *_OF_TARIFF, *_OF_KIND, *_OF_TAX)


def content_of(table: Table) -> tuple[dict[str, Any], dict[str, int]]:
    """Return the tariff document, and the line number of each kind, band and tax. Raises TableError."""
    content, by_kind = _settings(table, table.lines, _OF_TARIFF), _by_kind(table)
    places: dict[str, int] = {}
    _require(table, table.lines, (CURRENCY, _DATE) if any(map(_TAX.match, by_kind)) else (CURRENCY, _DATE, _EXCISE))
    table.check()
    currency = currency_of(content["currency"])
    content = {"ledger": currency.number, "utc_offset_minutes": clock_of(currency.letters).offset_minutes} | content
    readers = {**_OF_KIND, _ROUND_TO: lambda text: plain(values.amount_minor(text, currency.letters, ""), currency)}
    for kind, lines in by_kind.items():
        priced, is_shared = _settings(table, lines, readers), _is_filled(table, lines, _BUSINESS_FEE)
        if tax := _TAX.match(kind):
            name = f"taxes[{len(content.setdefault('taxes', []))}]"
            places[name] = lines[0].number
            priced |= _tax(table, lines, tax[1])
            content["taxes"].append(priced)
        else:
            name = kind.replace(_COMMISSION, "commission.")
            places[name] = lines[0].number
            holder = content.setdefault("commission", {}) if kind.startswith(_COMMISSION) else content
            holder[kind.removeprefix(_COMMISSION)] = priced = ({"bearer": "shared"} if is_shared else {}) | priced
            for column in _OF_TAX:
                for line in (line for line in lines if table.text(line, column)):
                    table.refuse(line, column, "must be empty, unless the kind is a tax such as 'tax VAT'")
        if "percent" not in priced:
            bands = sorted(_band(table, line, currency, is_shared=is_shared) for line in lines)
            priced["bands"] = [band for _, _, band in bands]
            places |= {f"{name}.bands[{at}]": number for at, (_, number, _) in enumerate(bands)}
    return content, places


def _is_filled(table: Table, lines: Sequence[Line], *columns: Column) -> bool:
    return any(table.text(line, column) for line in lines for column in columns)


def _require(table: Table, lines: Sequence[Line], columns: Iterable[Column]) -> None:
    for column in columns:
        if not _is_filled(table, lines, column):
            table.refuse(lines[0], column, "missing: add this column, with its value on one line")


def _tax(table: Table, lines: Sequence[Line], name: str) -> dict[str, Any]:
    """Return a tax without its bands. No column has a default, so that a misspelt title cannot change the tax."""
    _require(table, lines, _OF_TAX)
    tax = {key.removeprefix("tax_"): value for key, value in _settings(table, lines, _OF_TAX).items()}
    if tax.get("kinds") == ["all"]:
        del tax["kinds"]
    if not _is_filled(table, lines, _FROM, _TO, _FEE, _BUSINESS_FEE, _MINIMUM, _CAP):
        _require(table, lines, [_RATE])
        tax["percent"] = _settings(table, lines, {_RATE: _rate}).get("percent")
    return {"name": name, **tax}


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
        tax = _TAX.match(table.text(line, _KIND))
        kind = f"tax {tax[1]}" if tax else _key(table.text(line, _KIND)) or kind
        if kind in ("", "commission", "tax", "taxes", "ledger", *(column.name for column in _OF_TARIFF)):
            table.refuse(line, _KIND, f"must be send money, cash out, commission cash out, ..., is {quoted(kind)}")
        else:
            found.setdefault(kind, []).append(line)
    return found


def _band(table: Table, line: Line, currency: Currency, *, is_shared: bool) -> tuple[int, int, object]:
    """Return a band's least amount and its line number, by which bands are sorted, and the band."""

    def minor(column: Column) -> int:
        is_free = folded(table.text(line, column)) in _FREE and column in (_FEE, _BUSINESS_FEE)
        return 0 if is_free else table.amount_minor(line, column, currency.letters) or 0

    limits_minor, unit = (minor(_FROM), minor(_TO)), currency.minor_per_unit
    low, high = (plain(one, currency) if one % unit else one // unit for one in limits_minor)
    if not _is_filled(table, [line], _RATE, _MINIMUM, _CAP):
        fees = (plain(minor(column), currency) for column in ((_FEE, _BUSINESS_FEE) if is_shared else (_FEE,)))
        return limits_minor[0], line.number, [low, high, *fees]
    if is_shared:
        table.refuse(line, _BUSINESS_FEE, "cannot share a percentage: use the columns bearer and customer_percent")
    parts = {"fixed": _FEE, "minimum": _MINIMUM, "cap": _CAP}
    band = {key: plain(minor(column), currency) for key, column in parts.items() if table.text(line, column)}
    return limits_minor[0], line.number, {"from": low, "to": high, **band, **_settings(table, [line], {_RATE: _rate})}
