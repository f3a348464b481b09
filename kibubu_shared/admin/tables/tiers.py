"""Reads KYC tiers and their limits from a table with one line per tier."""

from __future__ import annotations

from typing import Any

from kibubu_client.country_clock import OFFSET_MINUTES_MAX, OFFSET_MINUTES_MIN, clock_of
from kibubu_client.currencies import currency_of
from kibubu_shared.admin.money import plain
from kibubu_shared.admin.tables.columns import CURRENCY, NAME_TITLES, TIER_TITLES
from kibubu_shared.admin.vocabulary import TIER_MAX
from kibubu_shared.tables import values
from kibubu_shared.tables.header import Column, folded, spellings
from kibubu_shared.tables.table import Line, Table

DORMANT_DAYS_MAX = 36_500
_NUMBER = Column("number", f"{TIER_TITLES}, namba, numéro, lamba, nọ́mbà", is_needed=True)
_NAME = Column("name", NAME_TITLES, is_needed=True)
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
COLUMNS = (_NUMBER, _NAME, _CURRENCY, *_LIMITS, _DORMANT, _OFFSET)
_NO_LIMIT = spellings("no limit, unlimited, bila kikomo, illimité, babu iyaka, kò lópin, sem limite")


def content_of(table: Table) -> tuple[dict[str, Any], dict[str, int]]:
    """Return the tiers document, and the line number of each tier."""
    lines = {f"tier[{at}]": line.number for at, line in enumerate(table.lines)}
    return {"tier": [_tier(table, line) for line in table.lines]}, lines


def _tier(table: Table, line: Line) -> dict[str, Any]:
    number = table.value(line, _NUMBER, lambda text: values.whole(text, 1, TIER_MAX))
    letters = table.value(line, _CURRENCY, values.currency)
    if letters is None:
        return {}
    offset = table.value(line, _OFFSET, lambda text: values.whole(text, OFFSET_MINUTES_MIN, OFFSET_MINUTES_MAX))
    tier = {
        "number": number, "name": table.text(line, _NAME), "currency": letters,
        _OFFSET.name: clock_of(letters).offset_minutes if offset is None else offset,
        _DORMANT.name: table.value(line, _DORMANT, lambda text: values.whole(text, 0, DORMANT_DAYS_MAX)) or 0,
    }  # fmt: skip
    for column in _LIMITS:
        minor = None if folded(table.text(line, column)) in _NO_LIMIT else table.amount_minor(line, column, letters)
        if minor is not None:
            tier[column.name] = plain(minor, currency_of(letters))
    return tier
