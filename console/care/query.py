"""Reads whatever somebody has typed into the search: a receipt or a whole SMS, a phone number in any form, a till, a
name, an amount, a day, or several of these. Pure."""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import date, timedelta

from console.index.names import words_of
from kibubu_client.amounts import currencies_named, without_currency
from kibubu_client.phones import normalised
from kibubu_tables import values

_ID = re.compile(r"[0-9a-f]{32}", re.IGNORECASE)
_RECEIPT = re.compile(r"[A-Z0-9][A-X][1-9A-V][A-Z0-9]{7}", re.IGNORECASE)
_DAY = re.compile(r"([0-9]{4})-([0-9]{1,2})-([0-9]{1,2})|([0-9]{1,2})[/-]([0-9]{1,2})(?:[/-]([0-9]{2}|20[0-9]{2}))?")
_DOTTED_DAY = re.compile(r"([0-9]{1,2})\.([0-9]{1,2})\.(20[0-9]{2})")
_PART_OF_PHONE = re.compile(r"[0-9+().-]+")
_SHORT_CODE = re.compile(r"[0-9]{1,8}")
_ACCOUNT = re.compile(r"#([0-9]{1,10})")
_PHONE_PARTS_MAX, _RECEIPTS_MAX = 6, 2
_DAYS_AGO = {"today": 0, "leo": 0, "aujourdhui": 0, "yesterday": 1, "jana": 1, "hier": 1}
_FILLERS = frozenset({"till", "paybill", "agent", "on", "le", "tarehe"})


@dataclass(slots=True)
class Query:
    payment_id: bytes = b""
    receipts: list[str] = field(default_factory=list)  # words that have the form of one
    account_number: int = 0
    phones: dict[str, str] = field(default_factory=dict)  # by currency, in whose country it is one
    numbers: list[str] = field(default_factory=list)  # each may be an amount, and some a till's, paybill's or agent's
    currency: str = ""  # where it was named
    day: date | None = None
    words: list[str] = field(default_factory=list)

    @property
    def short_codes(self) -> list[str]:
        return [one for one in self.numbers if _SHORT_CODE.fullmatch(one)]


def read_query(text: str, currencies: Sequence[str], today: date) -> Query:
    """`currencies`: those that there are accounts in, the usual one first."""
    if _ID.fullmatch(compact := text.replace("-", "").strip()):
        return Query(payment_id=bytes.fromhex(compact))
    query, rest = Query(), []
    for token in text.replace(":", " ").split():
        bare = token.strip(".,;")
        if _RECEIPT.fullmatch(bare) and len(query.receipts) < _RECEIPTS_MAX:
            query.receipts.append(bare.upper())
        if day := _day_of(bare, today):
            query.day = day
        elif number := _ACCOUNT.fullmatch(bare):
            query.account_number = int(number[1])
        else:
            rest.append(token.strip(",;"))
    for token in _without_phone(rest, currencies, query):
        _add_token(token, currencies, query)
    return query


def _day_of(token: str, today: date) -> date | None:
    """The day comes before the month, as in texts. Without a year it is the last such day."""
    if (word := "".join(words_of(token))) in _DAYS_AGO:
        return today - timedelta(days=_DAYS_AGO[word])
    found = _DAY.fullmatch(_DOTTED_DAY.sub(r"\1/\2/\3", token))
    with suppress(ValueError):
        if found and found[1]:
            return date(int(found[1]), int(found[2]), int(found[3])) if found[1].startswith("20") else None
        if found:
            day = date(2000 + int(found[6] or today.year) % 100, int(found[5]), int(found[4]))
            return day if found[6] or day <= today else day.replace(year=day.year - 1)
    return None


def _without_phone(tokens: list[str], currencies: Sequence[str], query: Query) -> list[str]:
    """The longest row of tokens that is a phone number. Where it is one at home, it is not read as another country's
    with an amount stuck to it."""
    rows = [
        (first, first + count) for count in range(_PHONE_PARTS_MAX, 0, -1) for first in range(len(tokens) - count + 1)
        if all(map(_PART_OF_PHONE.fullmatch, tokens[first : first + count]))
    ]  # fmt: skip
    for currency in currencies:
        for first, end in rows:
            if normalised(typed := " ".join(tokens[first:end]), currency):
                query.phones = {one: phone for one in currencies if (phone := normalised(typed, one))}
                return tokens[:first] + tokens[end:]
    return tokens


def _add_token(token: str, currencies: Sequence[str], query: Query) -> None:
    if named := [one for one in currencies if one in currencies_named(token)]:
        query.currency = named[0]
        return
    for currency in currencies:
        with suppress(ValueError):
            if values.number(bare := without_currency(token, currency), ".") is not None:
                query.numbers.append(bare)
                query.currency = currency if bare != token else query.currency
                return
    query.words += [word for word in words_of(token) if word not in _FILLERS]
