"""Compiles each schema into a function that validates a caller's value and normalises it to fit the schema.

A plain validator is not enough. GSMA's SDKs send timestamps for dates, counts as strings and null for omitted members,
and responses echo the request. Members that the schema does not name are dropped.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from datetime import datetime
from decimal import Decimal
from functools import cache
from typing import Any

from api_edge.dialects.gsma.formats import absent, malformed
from api_edge.dialects.gsma.interface import SCHEMAS, Json

Reader = Callable[[Any, str], Any]
"""Normalises a value, given the name of its field (empty for a whole body).

Raises RefusedError if the value is invalid.
"""

COUNT_MAX = 2**31 - 1
_CHOICES_SHOWN_MAX = 9
_COUNT = re.compile(r"(-?[0-9]{1,10})(?:\.0+)?")
_MOMENT = re.compile(r"(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d:\d\d(?:\.\d{1,9})?)(Z|[+ -]\d\d:[0-5]\d)?)?", re.ASCII)
_AMOUNT = re.compile(SCHEMAS["amount"]["pattern"])

_FORMS = {
    "accountId": "must be one to three identifiers, as msisdn@+254712345678 or serviceprovider@888880$consumerno@17",
    **dict.fromkeys(("X-CorrelationID", "serverCorrelationId", "clientCorrelationId"), "must be a UUID"),
}


@cache
def named_reader(name: str) -> Reader:
    return _amount if name == "amount" else reader(SCHEMAS[name])


def reader(schema: Json) -> Reader:
    if "$ref" in schema:
        return named_reader(schema["$ref"].rpartition("/")[2])
    if "allOf" in schema:
        first, *others = schema["allOf"]
        return _with_any_of(first, others[0]["anyOf"]) if others else reader(first)
    if "enum" in schema:
        return _choice(schema["enum"])
    if schema.get("format") in ("date", "date-time"):
        return _day if schema["format"] == "date" else _moment
    if schema["type"] == "boolean":
        return _boolean
    return {"object": _object, "array": _array, "string": _text}.get(schema["type"], _count)(schema)


def _object(schema: Json) -> Reader:
    members = {name: reader(member) for name, member in schema["properties"].items()}
    # The specification has `batchdescription`, but GSMA's SDKs send `batchDescription`.
    spellings = {name.replace("description", "Description"): name for name in members} | {n: n for n in members}
    required = schema.get("required", ())

    def read(value: Any, field: str) -> Json:
        if type(value) is not dict:
            raise malformed(field or "body", "must be an object")
        prefix = f"{field}." if field else ""
        result = {}
        for spelling, member in value.items():
            if member is not None and (name := spellings.get(spelling)):
                result[name] = members[name](member, prefix + name)
        for name in required:
            if name not in result:
                raise absent(prefix + name)
        return result

    return read


def _with_any_of(schema: Json, alternatives: list[Json]) -> Reader:
    """Return a reader for an object that must have at least one of the members in `alternatives`."""
    optional = {name: member for one in alternatives for name, member in one["properties"].items()}
    read_object = _object(schema | {"properties": schema["properties"] | optional})

    def read(value: Any, field: str) -> Any:
        result = read_object(value, field)
        if optional.keys().isdisjoint(result):
            raise absent(" or ".join(optional))
        return result

    return read


def _array(schema: Json) -> Reader:
    read_item, least, most = reader(schema["items"]), schema.get("minItems", 0), schema["maxItems"]

    def read(value: Any, field: str) -> list[Any]:
        if type(value) is not list:
            raise malformed(field or "body", "must be an array")
        if not least <= len(value) <= most:
            raise malformed(field or "body", f"must have {least} to {most} items", "lengthError")
        return [read_item(item, f"{field}[{index}]") for index, item in enumerate(value)]

    return read


def _text(schema: Json) -> Reader:
    least, most = schema.get("minLength", 0), schema.get("maxLength", COUNT_MAX)
    pattern = re.compile(schema["pattern"], re.ASCII) if "pattern" in schema else None

    def read(value: Any, field: str) -> str:
        if type(value) is not str:
            raise malformed(field, "must be a string")
        if not least <= len(value) <= most:
            raise malformed(field, f"must have {least} to {most} characters", "lengthError")
        if pattern and not pattern.fullmatch(value):
            raise malformed(field, _FORMS.get(field) or f"must match {pattern.pattern}")
        return value

    return read


def _choice(choices: list[str]) -> Reader:
    allowed = frozenset(choices)
    rule = "must be one of " + ", ".join(choices[:_CHOICES_SHOWN_MAX]) + " ..." * (len(choices) > _CHOICES_SHOWN_MAX)

    def read(value: Any, field: str) -> str:
        if type(value) is not str or value not in allowed:
            raise malformed(field, rule)
        return value

    return read


def _count(schema: Json) -> Reader:
    least = schema.get("minimum", 0)

    def read(value: Any, field: str) -> int:
        found = _COUNT.fullmatch(str(value)) if type(value) in (int, str, Decimal) else None
        if found is None or not least <= int(found[1]) <= COUNT_MAX:
            code = "invalidOffset" if field == "offset" else ""
            raise malformed(field, f"must be a whole number from {least} to {COUNT_MAX}", code)
        return int(found[1])

    return read


def _boolean(value: Any, field: str) -> bool:
    if type(value) is not bool:
        raise malformed(field, "must be true or false")
    return value


def _amount(value: Any, field: str) -> str:
    if type(value) is str and _AMOUNT.fullmatch(value):
        return value
    if type(value) is str and _AMOUNT.fullmatch(value.removeprefix("-")):
        raise malformed(field, "must not be negative", "negativeValue")
    raise malformed(field, 'must be a string such as "150" or "150.50", with at most 18 digits and 4 decimals')


def _moment(value: Any, field: str) -> str:
    """Normalise a date or timestamp, assuming UTC if it has no zone.

    A space before the zone is read as a plus sign that a query string did not escape.
    """
    found = _MOMENT.fullmatch(value.upper()) if type(value) is str else None
    text = f"{found[1]}T{found[2] or '00:00:00'}{(found[3] or 'Z').replace(' ', '+')}" if found else ""
    try:
        datetime.fromisoformat(text)
    except ValueError:
        raise malformed(field, "must be a date such as 2027-01-31 or 2027-01-31T09:30:00Z") from None
    return text


def _day(value: Any, field: str) -> str:
    return _moment(value, field).partition("T")[0]
