"""This module parses a search query: a receipt or a whole SMS, a phone number in any form, a till, a name, an amount, a
date, or several of these.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import date, timedelta

from console.index.name_search import words_of
from kibubu_client.amounts import currencies_named, without_currency
from kibubu_client.operator import current_operator
from kibubu_client.phones import normalised
from kibubu_shared.tables import values

_ID = re.compile(r"[0-9a-f]{32}", re.IGNORECASE)
_RECEIPT = re.compile(r"\b[A-Z0-9][A-X][1-9A-V][A-Z0-9]{7}\b", re.IGNORECASE | re.ASCII)
_DAY = re.compile(
    r"(20[0-9]{2})[/.-]([0-9]{1,2})[/.-]([0-9]{1,2})|([0-9]{1,2})[/-]([0-9]{1,2})(?:[/-]([0-9]{2}|20[0-9]{2}))?"
)
_DOTTED_DAY = re.compile(r"\A([0-9]{1,2})\.([0-9]{1,2})\.((?:20)?[0-9]{2})\Z")
_MONTHS = {
    name: number
    for number, names in enumerate((
        "jan january januari janv janvier", "feb february februari fev fevr fevrier", "mar march machi mars",
        "apr april aprili avr avril", "may mei mai", "jun june juni juin", "jul july julai juil juillet",
        "aug august agosti aout", "sep sept september septemba septembre", "oct october oktoba octobre",
        "nov november novemba novembre", "dec december desemba disemba decembre",
    ), 1)
    for name in names.split()
}  # fmt: skip
_OF_MONTH, _YEAR = re.compile(r"([0-9]{1,2})(?:st|nd|rd|th|er)?", re.IGNORECASE), re.compile(r"20[0-9]{2}")
_TIME = re.compile(
    r"(?:\b|(?<=[0-9])T)[0-9]{1,2}(?:[:h][0-5][0-9](?::[0-5][0-9])?(?![0-9])(?: ?[ap]m\b)?|(?:\.[0-5][0-9])? ?[ap]m\b)",
    re.IGNORECASE,
)
_DASH = re.compile("[\u2010-\u2015\u2212]")
_PART_OF_PHONE = re.compile(r"[0-9+().-]+")
_CODE_AND_AMOUNT = re.compile(r"[1-9][0-9]{4,6} [1-9][0-9]*")
_SPACED_AMOUNT = re.compile(
    r"(?<![^ ])[1-9][0-9]?(?: [0-9]{3})+(?![0-9])|(?<![^ ])[1-9][0-9]{2}(?: 0[0-9]{2})+(?![0-9])"
)
_SPACED_THOUSANDS = re.compile(r"(?<![^ ])[1-9][0-9]{0,2}(?: [0-9]{3})+(?![0-9])")  # where screens show 125 500
_DOTTED_THOUSANDS = re.compile(r"[1-9][0-9]{0,2}\.[0-9]{3}")
_SHORT_CODE = re.compile(r"[0-9]{1,8}")
_ACCOUNT = re.compile(r"#([0-9]{1,10})")
_AROUND_WORDS = ".,;!?\"'“”‘’«»[]<>"
_PHONE_PARTS_MAX, _RECEIPTS_MAX = 7, 2
_YEARS_BACK_MAX = 4  # far enough to reach the last 29 February
_DAYS_AGO = {"today": 0, "leo": 0, "aujourdhui": 0, "yesterday": 1, "jana": 1, "hier": 1, "juzi": 2, "avanthier": 2}
_ALSO_NAMES = frozenset({"leo", "jana"})
_FILLERS = frozenset({"till", "paybill", "agent", "tel", "on", "at", "to", "from", "le", "a", "tarehe", "saa", "kwa"})


@dataclass(slots=True)
class Query:
    payment_id: bytes = b""
    receipts: list[str] = field(default_factory=list)  # words that look like a receipt
    account_number: int = 0
    phones: dict[str, str] = field(default_factory=dict)  # by the currency in whose country the number is valid
    # each may be an amount, and some may be a till, paybill or agent number
    numbers: list[str] = field(default_factory=list)
    currency: str = ""  # set if the query names one
    day: date | None = None
    words: list[str] = field(default_factory=list)

    @property
    def short_codes(self) -> list[str]:
        return [one for one in self.numbers if _SHORT_CODE.fullmatch(one)]


def read_query(text: str, currencies: Sequence[str], today: date) -> Query:
    """Return the parsed query. `currencies` lists those that have accounts, the default first."""
    text = _DASH.sub("-", values.cleaned(unicodedata.normalize("NFKC", text)))
    if _ID.fullmatch(compact := text.replace("-", "")):
        return Query(payment_id=bytes.fromhex(compact))
    # Many names look like a receipt, so words with a digit or in capitals come first.
    receipts = sorted(_RECEIPT.findall(text), key=lambda word: word.isalpha() and not word.isupper())
    query, rest = Query(receipts=list(dict.fromkeys(map(str.upper, receipts)))[:_RECEIPTS_MAX]), []
    tokens = [token for one in _TIME.sub(" ", text).replace(":", " ").split() if (token := one.strip(_AROUND_WORDS))]
    for token in _without_day(tokens, today, query):
        if number := _ACCOUNT.fullmatch(token):
            query.account_number = int(number[1])
        else:
            rest.append(token)
    spaced = _SPACED_THOUSANDS if " " in current_operator().marks else _SPACED_AMOUNT
    without_phone = " ".join(_without_phone(rest, currencies, query))
    rest = spaced.sub(lambda found: found[0].replace(" ", ""), without_phone).split()
    words = _without_amounts(rest, currencies, query)
    is_alone = not (query.phones or query.numbers or query.day or query.account_number)
    query.words = [word for word in words if word not in _FILLERS] or (words if is_alone else [])
    return query


def _without_day(tokens: list[str], today: date, query: Query) -> list[str]:
    """Move a date from the tokens to the query, and return the other tokens. "Leo" and "Jana" mean today and yesterday
    in Swahili, but are names if they stand alone, or are capitalised among other names.
    """
    has_digits = any(letter.isdigit() for token in tokens for letter in token)
    for at, token in enumerate(tokens):
        word = "".join(words_of(token))
        is_name = word in _ALSO_NAMES and not has_digits and (len(tokens) == 1 or not token.islower() or at == 0)
        day, count = _day_at(tokens[at : at + 3], today)
        if word in _DAYS_AGO and not is_name:
            day, count = today - timedelta(days=_DAYS_AGO[word]), 1
        if day is not None:
            query.day = day
            return tokens[:at] + tokens[at + count :]
    return tokens


def _day_at(tokens: list[str], today: date) -> tuple[date | None, int]:
    """Return the date that the tokens begin with, and how many tokens it takes.

    The day comes before the month, as in SMS.
    """
    if found := _DAY.fullmatch(_DOTTED_DAY.sub(r"\1/\2/\3", tokens[0])):
        year, month, of_month = found.group(1, 2, 3) if found[1] else found.group(6, 5, 4)
        return _day(year, int(month), int(of_month), today), 1
    is_one = tokens[0].count("-") in (1, 2)  # such as 3-Dec-2026
    parts = tokens[0].split("-") if is_one else tokens
    for number, name in (parts[:2], parts[1::-1]) if len(parts) > 1 else ():
        if (found := _OF_MONTH.fullmatch(number)) and (its_month := _MONTHS.get("".join(words_of(name)))):
            # A number that would be a future or distant year is an amount, as in 3 Dec 2000.
            year = next((one for one in parts[2:] if is_one or _is_recent_year(one, today)), "")
            if not year or re.fullmatch("(?:20)?[0-9]{2}", year):
                return _day(year, its_month, int(found[1]), today), 1 if is_one else 2 + bool(year)
    return None, 0


def _is_recent_year(token: str, today: date) -> bool:
    return bool(_YEAR.fullmatch(token)) and 2020 <= int(token) <= today.year


def _day(year: str | None, month: int, of_month: int, today: date) -> date | None:
    """Return the date, or None if it is invalid. Without a year, return its most recent occurrence."""
    for one in [2000 + int(year) % 100] if year else range(today.year, today.year - _YEARS_BACK_MAX - 1, -1):
        with suppress(ValueError):
            if (day := date(one, month, of_month)) <= today or year:
                return day
    return None


def _without_phone(tokens: list[str], currencies: Sequence[str], query: Query) -> list[str]:
    """Move the longest run of tokens that is a phone number to the query, and return the other tokens."""
    rows = [
        (first, first + count) for count in range(_PHONE_PARTS_MAX, 0, -1) for first in range(len(tokens) - count + 1)
        if all(map(_PART_OF_PHONE.fullmatch, tokens[first : first + count]))
    ]  # fmt: skip
    for first, end in rows:
        typed = " ".join(tokens[first:end])
        phones = {one: phone for one in currencies if (phone := normalised(typed, one))}
        if phones and not _is_two_things(typed, phones):
            query.phones = phones
            return tokens[:first] + tokens[end:]
    return tokens


def _is_two_things(typed: str, phones: dict[str, str]) -> bool:
    """Return whether an apparent phone number is really two values. "250 0722123456" is an amount and a local number,
    not a number in Rwanda, and "712345 500" is a till and an amount.
    """
    if _CODE_AND_AMOUNT.fullmatch(typed):
        return typed.replace(" ", "") not in phones.values()
    first, _, rest = typed.partition(" ")
    if not first.isdecimal() or first.startswith("0") or not rest.startswith("0"):
        return False
    at_home = {normalised(rest, currency) for currency in phones} - {""}
    return bool(at_home) and at_home.isdisjoint(phones.values())


def _without_amounts(tokens: list[str], currencies: Sequence[str], query: Query) -> list[str]:
    """Move the numbers to the query, and return the other words.

    The first number with a currency is the amount, because an SMS continues with the fee and the balance.
    """
    numbers = [_number_in(token, currencies) for token in tokens]
    named = {at: currency for at, (_, currency) in enumerate(numbers) if currency}
    words = []
    for at, token in enumerate(tokens):
        if numbers[at][0]:
            continue
        currency = next((one for one in currencies if one in currencies_named(token)), "")
        # "Bob" is a name unless it follows a number, and "K" alone is an initial.
        sides = (at - 1,) if token.lower() == "bob" else (at + 1, at - 1)
        beside = [one for one in sides if 0 <= one < len(tokens) and numbers[one][0]]
        if currency and beside:
            named.setdefault(beside[0], currency)
        elif currency and token.upper() == currency:
            query.currency = currency
        else:
            words += words_of(token)
    query.numbers = [number for at, (number, _) in enumerate(numbers) if number and at not in named]
    if named:
        query.numbers.append(numbers[min(named)][0])
        query.currency = named[min(named)]
    return words


def _number_in(token: str, currencies: Sequence[str]) -> tuple[str, str]:
    """Return a token's number and its currency, if it has one. Both are empty if the token is not a number."""
    token = token.strip("()")
    for currency in currencies:
        bare = without_currency(token, currency)
        number = bare.replace(".", "") if _DOTTED_THOUSANDS.fullmatch(bare) else bare  # no amount has three decimals
        with suppress(ValueError):
            if values.number(number, ".") is not None:
                return number, currency if bare != token else ""
    return "", ""
