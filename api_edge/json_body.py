"""Parses JSON request bodies within size limits. Numbers with a point or an exponent become Decimals, never floats."""

from __future__ import annotations

import json
from decimal import Decimal
from typing import Any, NoReturn

from api_edge.limits import JSON_DEPTH_MAX, JSON_VALUES_MAX
from api_edge.refusals import invalid, missing

_TOO_DEEP = f"must be nested at most {JSON_DEPTH_MAX} deep"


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
    except (ValueError, ArithmeticError):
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
