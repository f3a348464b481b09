"""Parses JSON bodies within size limits, and validates the members of a JSON object, form or query string.

Numbers with a point or an exponent become Decimals, never floats.

An error names the member by its full path, such as `payer.partyId` or `rows[3].amount`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Mapping
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from functools import lru_cache
from typing import Any, NoReturn

from api_edge.amounts import amount_minor
from api_edge.callback_addresses import URL_CHARACTERS_MAX
from api_edge.limits import JSON_DEPTH_MAX, JSON_VALUES_MAX, LIST_ITEMS_MAX, TEXT_CHARACTERS_MAX
from api_edge.refusals import RefusedError, invalid, missing
from kibubu_client.currencies import CURRENCIES
from kibubu_client.operator import CURRENCY_RULE
from kibubu_client.phones import MsisdnError, read_phone

_INTEGER = re.compile(r"-?[0-9]{1,19}")
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_SECONDS_REMEMBERED_MAX = 512  # a callback usually follows its request within minutes
_YEARS = range(1970, 2262)  # the range of a 64-bit count of nanoseconds

_TOO_DEEP = f"must be nested at most {JSON_DEPTH_MAX} deep"


class Fields:
    """Typed access to the members of one request object.

    A member without a default is required. Null and the empty string count as absent, and unknown members are ignored.
    The reading methods raise RefusedError for an invalid member.
    """

    __slots__ = ("_prefix", "values")

    def __init__(self, value: Any, path: str = "") -> None:
        if not isinstance(value, dict):
            raise invalid(path or "body", "must be a JSON object")
        self.values: Mapping[str, Any] = value
        self._prefix = f"{path}." if path else ""

    def __contains__(self, name: str) -> bool:
        return self.values.get(name) not in (None, "")

    def invalid(self, name: str, rule: str) -> RefusedError:
        return invalid(self._prefix + name, rule)

    def value(self, name: str, default: Any = None) -> Any:
        value = self.values.get(name)
        if value is not None and value != "":
            return value
        if default is None:
            raise missing(self._prefix + name)
        return default

    def text(
        self, name: str, default: str | None = None, *, length_max: int = TEXT_CHARACTERS_MAX, or_number: bool = False
    ) -> str:
        """Read a string.

        With `or_number`, an integer is accepted as its digits, because clients send short codes so.
        """
        value = self.value(name, default)
        if or_number and type(value) is int:
            value = str(value)
        if not isinstance(value, str):
            raise self.invalid(name, "must be a string")
        if len(value) > length_max:
            raise self.invalid(name, f"must have at most {length_max} characters")
        return value

    def url(self, name: str, default: str | None = None) -> str:
        return self.text(name, default, length_max=URL_CHARACTERS_MAX)

    def choice(self, name: str, choices: Collection[str], default: str | None = None) -> str:
        value = self.text(name, default, or_number=True)
        if value not in choices and value != default:
            raise self.invalid(name, f"must be one of {', '.join(choices)}")
        return value

    def integer(self, name: str, low: int, high: int, default: int | None = None) -> int:
        """Read an integer from `low` to `high`, given as a JSON number or a string of digits."""
        if default is not None and name not in self:
            return default
        value = self.value(name)
        if isinstance(value, str) and _INTEGER.fullmatch(value):
            value = int(value)
        if type(value) is not int or not low <= value <= high:
            raise self.invalid(name, f"must be a whole number from {low} to {high}")
        return value

    def boolean(self, name: str, default: bool | None = None) -> bool:
        value = self.value(name, default)
        if not isinstance(value, bool):
            raise self.invalid(name, "must be true or false")
        return value

    def currency(self, name: str, default: str | None = None) -> str:
        value = self.text(name, default, or_number=True)
        if value not in CURRENCIES and value != default:
            raise self.invalid(name, f"must be {CURRENCY_RULE}")
        return value

    def amount_minor(self, name: str, currency: str, default: int | None = None) -> int:
        if default is not None and name not in self:
            return default
        return amount_minor(self.value(name), currency, self._prefix + name)

    def phone(self, name: str, currency: str) -> str:
        """Read a phone number in any format that is usual in the currency's country, and return its E.164 digits."""
        try:
            return read_phone(self.text(name, or_number=True), currency)
        except MsisdnError:
            raise self.invalid(name, "must be a mobile number with its country code, or in national form") from None

    def time_ns(self, name: str, default: int | None = None) -> int:
        """Read an ISO 8601 time as nanoseconds since the epoch. A time without an offset is UTC."""
        if default is not None and name not in self:
            return default
        try:
            moment = datetime.fromisoformat(self.text(name))
        except ValueError:
            raise self.invalid(name, "must be a time such as 2027-01-31T09:30:00Z") from None
        if moment.year not in _YEARS:
            raise self.invalid(name, f"must be in the years {_YEARS[0]} to {_YEARS[-1]}")
        return (moment.replace(tzinfo=moment.tzinfo or UTC) - _EPOCH) // timedelta(microseconds=1) * 1_000

    def object(self, name: str) -> Fields:
        return Fields(self.value(name), self._prefix + name)


def objects_in(value: Any, path: str = "body", count_max: int = LIST_ITEMS_MAX) -> list[Fields]:
    """Return Fields for each object in a list. Raises RefusedError unless the list has 1 to `count_max` objects."""
    if not isinstance(value, list) or not 0 < len(value) <= count_max:
        raise invalid(path, f"must be a list of 1 to {count_max} objects")
    return [Fields(item, f"{path}[{index}]") for index, item in enumerate(value)]


def time_text(time_ns: int) -> str:
    """Format a time as ISO 8601 in UTC, to the millisecond."""
    second, millisecond = divmod(time_ns // 1_000_000, 1_000)
    return f"{_second_text(second)}.{millisecond:03}Z"


@lru_cache(_SECONDS_REMEMBERED_MAX)
def _second_text(second: int) -> str:
    return (_EPOCH + timedelta(seconds=second)).isoformat().removesuffix("+00:00")


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Build an object, refusing duplicate members. With two amounts, the caller might mean one and log the other."""
    members = dict(pairs)
    if len(members) < len(pairs):
        for name, _ in pairs:
            if name not in members:
                raise invalid(name[:64].encode(errors="replace").decode() or "body", "must be given only once")
            del members[name]
    return members


def _no_constant(name: str) -> NoReturn:
    raise invalid("body", f"must be JSON, which has no {name}")


_decode = json.JSONDecoder(parse_float=Decimal, parse_constant=_no_constant, object_pairs_hook=_object).decode


def read_json(body: bytes, values_max: int = JSON_VALUES_MAX) -> Any:
    """Parse a request body as JSON. Raises RefusedError if it is missing, malformed or over a limit."""
    if not body:
        raise missing("body")
    try:
        value = _decode(body.decode().removeprefix("\ufeff"))
        # Most bodies have too few brackets and commas to exceed a limit, and need not be traversed.
        brackets = body.count(b"{") + body.count(b"[")
        if brackets > JSON_DEPTH_MAX or brackets + body.count(b",") >= values_max:
            _check_size(value, values_max)
        if b"\\u" in body:  # an escape may be a lone surrogate, which later steps could not encode
            json.dumps(value, ensure_ascii=False, default=str).encode()
    except json.JSONDecodeError as error:
        raise invalid("body", f"must be JSON (line {error.lineno}, column {error.colno}: {error.msg})") from None
    except UnicodeError:
        raise invalid("body", "must be text in UTF-8") from None
    except RecursionError:
        raise invalid("body", _TOO_DEEP) from None
    except ValueError, ArithmeticError:
        raise invalid("body", "must not contain a number that is too long or too large") from None
    return value


def _check_size(value: Any, values_max: int) -> None:
    level, count = [value], 0
    for _ in range(JSON_DEPTH_MAX + 1):
        count += len(level)
        if count > values_max:
            raise invalid("body", f"must have at most {values_max} values")
        containers = [one.values() if type(one) is dict else one for one in level if type(one) in (dict, list)]
        if not containers:
            return
        level = [item for container in containers for item in container]
    raise invalid("body", _TOO_DEEP)
