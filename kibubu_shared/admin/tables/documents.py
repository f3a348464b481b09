"""Reads a file as the body of a configuration document. Tariffs and KYC tiers can also be read from tables.

Nodes accept only TOML in UTF-8, so tariffs and tiers from a spreadsheet are converted here. The leader still validates
prices and limits, and its errors are mapped back to the table's lines.
"""

from __future__ import annotations

import re
import tomllib
import unicodedata
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from decimal import Decimal
from pathlib import Path
from typing import Any

from kibubu_client.amounts import currencies_named
from kibubu_client.country_clock import OFFSET_MINUTES_MAX, OFFSET_MINUTES_MIN, clock_of
from kibubu_client.currencies import Currency, currency_of
from kibubu_shared.admin.money import plain
from kibubu_shared.admin.tables.columns import CURRENCY, NAME_TITLES, TIER_TITLES
from kibubu_shared.admin.vocabulary import TIER_MAX
from kibubu_shared.process.saved_text import text_of
from kibubu_shared.tables import values
from kibubu_shared.tables.header import Column, folded, name_and_unit, spellings
from kibubu_shared.tables.limits import FILE_BYTES_MAX
from kibubu_shared.tables.problems import TableError, quoted
from kibubu_shared.tables.table import AS_FOUND, Line, ReadOptions, Table, read_table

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
_OTHER_RATE_UNIT = re.compile(r"\b(?:bps?|basis|p[bd]b?|mille|mil|ppm|decimal|fraction)\b", re.IGNORECASE)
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
_OF_BAND = (_FROM, _TO, _FEE, _BUSINESS_FEE, _RATE, _MINIMUM, _CAP)
TARIFF_COLUMNS = (_KIND, *_OF_BAND, _ROUND_TO, *_OF_TARIFF, *_OF_KIND, *_OF_TAX)


def tariff_content(table: Table) -> tuple[dict[str, Any], dict[str, int]]:
    """Return the tariff document, and the line number of each kind, band and tax. Raises TableError.

    The table has one line for each band of a fee, a commission or a tax. A value shared by many lines may be written
    only once.
    """
    _check_rate_unit(table)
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


def _check_rate_unit(table: Table) -> None:
    title = table.header.titles[table.places[_RATE]] if _RATE in table.places else ""
    if "%" not in title and (_OTHER_RATE_UNIT.search(name_and_unit(title)[1]) or "‰" in title):
        raise TableError(f"line {table.header.line}: column {quoted(title)} must hold percentages, such as 0.75%")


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


DORMANT_DAYS_MAX = 36_500
_TIER_NUMBER = Column("number", f"{TIER_TITLES}, namba, numéro, lamba, nọ́mbà", is_needed=True)
_TIER_NAME = Column("name", NAME_TITLES, is_needed=True)
_CURRENCY = Column(CURRENCY.name, CURRENCY.other_names, is_needed=True)
_LIMITS = (
    Column("payment_minimum", "minimum, min, kima cha chini, mafi ƙaranci, ó kéré jù, mínimo"),
    Column("payment_maximum", "maximum, max, per transaction, kima cha juu, mafi yawa, ó pọ̀ jù, máximo"),
    Column("day", "daily, daily limit, per day, siku, kwa siku, jour, par jour, rana, ọjọ́, dia, por dia"),
    Column("week", "weekly, weekly limit, per week, wiki, kwa wiki, semaine, par semaine, mako, ọ̀sẹ̀, semana"),
    Column("month", "monthly, monthly limit, per month, mwezi, kwa mwezi, mois, par mois, wata, oṣù, mês"),
    Column("balance_maximum", "balance, maximum balance, salio, solde, solde maximum, ragowa, ìyókù, saldo"),
)
_DORMANT, _OFFSET = Column("dormant_after_days"), Column("utc_offset_minutes")
TIER_COLUMNS = (_TIER_NUMBER, _TIER_NAME, _CURRENCY, *_LIMITS, _DORMANT, _OFFSET)
_NO_LIMIT = spellings("no limit, unlimited, bila kikomo, illimité, babu iyaka, kò lópin, sem limite")


def tiers_content(table: Table) -> tuple[dict[str, Any], dict[str, int]]:
    """Return the tiers document, and the line number of each tier."""
    lines = {f"tier[{at}]": line.number for at, line in enumerate(table.lines)}
    return {"tier": [_tier(table, line) for line in table.lines]}, lines


def _tier(table: Table, line: Line) -> dict[str, Any]:
    number = table.value(line, _TIER_NUMBER, lambda text: values.whole(text, 1, TIER_MAX))
    letters = table.value(line, _CURRENCY, values.currency)
    if letters is None:
        return {}
    offset = table.value(line, _OFFSET, lambda text: values.whole(text, OFFSET_MINUTES_MIN, OFFSET_MINUTES_MAX))
    tier = {
        "number": number, "name": table.text(line, _TIER_NAME), "currency": letters,
        _OFFSET.name: clock_of(letters).offset_minutes if offset is None else offset,
        _DORMANT.name: table.value(line, _DORMANT, lambda text: values.whole(text, 0, DORMANT_DAYS_MAX)) or 0,
    }  # fmt: skip
    for column in _LIMITS:
        minor = None if folded(table.text(line, column)) in _NO_LIMIT else table.amount_minor(line, column, letters)
        if minor is not None:
            tier[column.name] = plain(minor, currency_of(letters))
    return tier


_TABLE_SUFFIXES = (".csv", ".tsv", ".txt", ".xlsx", ".xlsm", ".xls", ".ods")
_AS_TABLE = {"tariff": (TARIFF_COLUMNS, tariff_content), "tiers": (TIER_COLUMNS, tiers_content)}
_FIELD = re.compile(r"(?:[a-z_.]+\[[0-9]+\])+|\b[\w.]+(?=: is not a kind of payment)")
_NUMBER = re.compile(r"(?:[A-Za-z]{3} ?)?[0-9][0-9., ]*(?:%|/[=-]| ?[A-Za-z]{3})?")
_SETTINGS = {"up": "a rounding", "down": "a rounding", "business": "a fee's bearer", "shared": "a fee's bearer"}


@dataclass(frozen=True, slots=True)
class DocumentFile:
    body: bytes
    lines: dict[str, int] = field(default_factory=dict)  # Line numbers by field name, such as send_money.bands[2].

    def with_lines(self, complaint: str) -> str:
        return _FIELD.sub(lambda at: f"line {self.lines[at[0]]}, {at[0]}" if at[0] in self.lines else at[0], complaint)


def read_document(kind: str, path: Path, saved: ReadOptions = AS_FOUND) -> DocumentFile:
    """Read a file as a document body, converting a table of tariffs or tiers to TOML. Raises TableError."""
    with path.open("rb") as file:
        content = file.read(FILE_BYTES_MAX + 1)
    if len(content) > FILE_BYTES_MAX:
        raise TableError(f"{path.name}: at most {FILE_BYTES_MAX:,} bytes")
    if kind in _AS_TABLE and path.suffix.lower() in _TABLE_SUFFIXES and not _is_toml(content):
        return _of_table(kind, path, saved)
    try:
        return DocumentFile((content.decode(saved.encoding) if saved.encoding else text_of(content)).encode())
    except (UnicodeError, LookupError) as error:
        raise TableError(f"{path.name}: {error}") from error


def _is_toml(content: bytes) -> bool:
    with suppress(ValueError, RecursionError):
        return bool(tomllib.loads(text_of(content)))
    return False


def _of_table(kind: str, path: Path, saved: ReadOptions) -> DocumentFile:
    import tomli_w

    columns, content_of = _AS_TABLE[kind]
    table = read_table(path, columns, replace(saved, fills_merged=True))
    _check_unread(table, ", ".join(column.name for column in columns))
    content, lines = content_of(table)
    table.check()
    return DocumentFile(tomli_w.dumps(content).encode(), lines)


def _check_unread(table: Table, ours: str) -> None:
    """Refuse an unknown column that holds numbers, because a misspelt title would silently drop a limit or a fee."""
    for at, title in table.unread().items():
        cells = [cell for line in table.lines for cell in line.cells[at : at + 1]]
        setting = next((_SETTINGS[cell.lower()] for cell in cells if cell.lower() in _SETTINGS), "")
        if what := "numbers" if any(map(_is_amount, cells)) else setting:
            rule = f"holds {what} but is not a known column: remove it, or rename it to one of {ours}"
            raise TableError(f"line {table.header.line}: column {quoted(title)} {rule}")


def _is_amount(cell: str) -> bool:
    """Return whether a cell is a number, perhaps with a currency. A label such as `Band 1` is not."""
    unit = re.sub(r"[0-9][0-9., ]*|/[=-]", "", cell)
    is_currency = bool(currencies_named(unit)) or "Sc" in map(unicodedata.category, unit)
    return bool(_NUMBER.fullmatch(cell)) or (is_currency and values.is_number(cell))
