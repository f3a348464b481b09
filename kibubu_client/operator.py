"""Holds the brand, country, currency and time zone of the operator whom this process serves.

A process sets them once, from the `[operator]` table of its configuration. Call `current_operator` where a value is
used, because modules are imported before the configuration is read.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, NamedTuple

from kibubu_client import country_data

OFFSET_MINUTES_MIN, OFFSET_MINUTES_MAX = -720, 840
EXPONENT_MAX = 2  # With three decimals, a typed 1.500 could mean two amounts that differ by a factor of 1,000.
REFERENCE_AMOUNT_MAX = 10**8
CURRENCY_RULE = "the ISO 4217 code of a currency with at most two decimals, such as KES or XOF"
BRAND_RULE = "1 to 20 letters of the GSM alphabet, digits, inner spaces and . & ' + -"
# Never change these offsets: the closed days that nodes have stored were calculated with them.
FIXED_OFFSETS_MINUTES = {
    "GHS": 0,
    "NGN": 60,
    **dict.fromkeys(("ZAR", "RWF", "ZMW", "MWK", "MZN", "LSL", "SZL"), 120),
    **dict.fromkeys(("KES", "UGX", "TZS"), 180),
}


class OperatorError(ValueError):
    """One of the operator's settings is invalid."""

    def __init__(self, field: str, rule: str, value: str) -> None:
        super().__init__(
            f"{field}: must be {rule}, is {value[:40]!r}" if value else f"{field}: missing, must be {rule}"
        )
        self.field = field


class Operator(NamedTuple):
    brand: str
    country: str  # ISO 3166
    currency: str  # ISO 4217
    time_zone: str
    offset_minutes: int  # ahead of UTC
    marks: str  # the group mark and the decimal mark of the country's number format
    reference_amounts: tuple[tuple[str, int], ...] = ()  # by currency; see default_amounts.py

    def table(self) -> dict[str, Any]:
        """Return the `[operator]` table of a configuration file."""
        table = {"brand": self.brand, "country": self.country, "currency": self.currency, "time_zone": self.time_zone}
        return {**table, "reference_amounts": dict(self.reference_amounts)} if self.reference_amounts else table


DEFAULT_OPERATOR = Operator("Kibubu", "KE", "KES", "Africa/Nairobi", 180, ",.")
_current = DEFAULT_OPERATOR
_caches: list[Any] = []


def current_operator() -> Operator:
    return _current


def use_operator(operator: Operator) -> None:
    """Set the operator for the whole process. Call it before the process begins its work."""
    global _current
    _current = operator
    for cached in _caches:
        cached.cache_clear()


def depends_on_operator[Cached](cached: Cached) -> Cached:
    """Mark a function with an `lru_cache`, so that `use_operator` clears that cache."""
    _caches.append(cached)
    return cached


def operator_of(
    brand: str = "",
    country: str = "",
    currency: str = "",
    time_zone: str = "",
    reference_amounts: Mapping[str, int] | None = None,
) -> Operator:
    """Validate the settings and derive the omitted ones from the others. Raise OperatorError if that fails."""
    if brand != brand.strip() or not re.fullmatch(r"[A-Za-z0-9àäåæèéìñòöøùüßÄÅÆÇÉÑÖØÜ .&'+-]{0,20}", brand):
        raise OperatorError("brand", BRAND_RULE, brand)
    countries = {code: (letters, marks) for code, letters, marks in rows_of(country_data.COUNTRIES)}
    supported = {letters for letters, _, exponent in rows_of(country_data.CURRENCIES) if int(exponent) <= EXPONENT_MAX}
    if currency and currency not in supported:
        raise OperatorError("currency", CURRENCY_RULE, currency)
    country = country or issuer_of(currency or DEFAULT_OPERATOR.currency)
    if country not in countries:
        raise OperatorError("country", "an ISO 3166 code of two capital letters, such as GH", country)
    usual, marks = countries[country]
    if (currency := currency or usual) not in supported:
        raise OperatorError("currency", CURRENCY_RULE, currency)
    time_zone, minutes = _zone(time_zone, country)
    if minutes != (fixed := FIXED_OFFSETS_MINUTES.get(currency, minutes)):
        raise OperatorError("time_zone", f"at UTC+{fixed // 60:02}:00, where the days of {currency} end", time_zone)
    references = tuple(sorted((reference_amounts or {}).items()))
    for letters, units in references:
        if letters not in supported:
            raise OperatorError("reference_amounts", f"keyed by {CURRENCY_RULE}", letters)
        if not 1 <= units <= REFERENCE_AMOUNT_MAX:
            raise OperatorError(f"reference_amounts.{letters}", f"from 1 to {REFERENCE_AMOUNT_MAX:,}", str(units))
    return Operator(
        brand or DEFAULT_OPERATOR.brand, country, currency, time_zone, minutes, marks.replace("_", " "), references
    )


def issuer_of(currency: str) -> str:
    """Return the country with which an ISO 4217 code begins, or "" for a currency that many countries use."""
    return "" if currency in ("USD", "EUR") or currency.startswith("X") else currency[:2]


def rows_of(table: str) -> list[list[str]]:
    """Split one of the tables in country_data.py into rows of fields."""
    return [row.split(":") for row in table.split()]


def _zone(name: str, country: str) -> tuple[str, int]:
    """Return the name and UTC offset of a time zone, by default of the country's only one."""
    if fixed := re.fullmatch(r"UTC(?:([+-])([01][0-9]):(00|30|45))?", name):
        minutes = int(f"{fixed[1]}1") * (60 * int(fixed[2]) + int(fixed[3])) if fixed[1] else 0
        if OFFSET_MINUTES_MIN <= minutes <= OFFSET_MINUTES_MAX:
            return name, minutes
    zones = rows_of(country_data.ZONES)
    own = {zone: offset for code, zone, offset in zones if code == country}
    if not name and len(set(own.values())) == 1:
        name = next(iter(own))
    offset = next((offset for _, zone, offset in zones if zone == name), None)
    if offset is None:
        raise OperatorError(
            "time_zone", f"a zone such as {' or '.join([*own][:2])}, or an offset such as UTC+02:00", name
        )
    if not offset:
        raise OperatorError("time_zone", "an offset such as UTC+02:00, since daylight saving time is unsupported", name)
    return name, int(offset)
