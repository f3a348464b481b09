"""This module parses and validates the forms, queries and JSON that gateways send.

An error names the field and the rule, and never repeats the value.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from operator import methodcaller
from typing import Any
from urllib.parse import parse_qsl

from kibubu_client.phones import normalised
from ussd_edge.gateways.interface import BadRequestError
from ussd_edge.http_response import Response
from ussd_edge.limits import FIELDS_MAX, QUERY_BYTES_MAX, SESSION_ID_CHARACTERS_MAX, TEXT_CHARACTERS_MAX

Fields = Mapping[str, str]
_SESSION = re.compile(rf"[0-9A-Za-z_.:-]{{1,{SESSION_ID_CHARACTERS_MAX}}}", re.ASCII)
_PHONE = re.compile(r"\+?[1-9][0-9]{8,14}", re.ASCII)
_name_and_value = methodcaller("split", "=", 1)
_OPERATION = re.compile(r"[0-9]{1,3}")
_TRUE, _FALSE = frozenset({"true", "1", "yes"}), frozenset({"false", "0", "no"})


def form_fields(raw: bytes, where: str = "body", *, fold: bool = False) -> Fields:
    """Parse a urlencoded form or query. `fold` lowercases the names, for gateways that are inconsistent about case."""
    if not fold and (fields := _plain_form(raw)) is not None:
        return fields
    try:
        pairs = parse_qsl(
            raw.decode("utf-8"), keep_blank_values=True, strict_parsing=True, max_num_fields=FIELDS_MAX,
            encoding="utf-8", errors="strict",
        )  # fmt: skip
    except ValueError:
        raise BadRequestError(f"{where}: must be a urlencoded form in UTF-8") from None
    return _once(pairs, where, fold=fold)


def _plain_form(raw: bytes) -> Fields | None:
    """Read a form whose only escapes are the three signs of a USSD code, which is several times as fast as parse_qsl.
    Return None for any other form, including a malformed one."""
    text = raw.decode("latin-1").replace("+", " ").replace("%2A", "*").replace("%23", "#").replace("%2B", "+")
    if "%" in text or not text.isascii():
        return None
    pairs = text.split("&")
    try:
        fields = dict(map(_name_and_value, pairs))
    except ValueError:
        return None
    return fields if len(fields) == len(pairs) <= FIELDS_MAX else None


def query_fields(raw: bytes, *, fold: bool = False) -> Fields:
    if len(raw) > QUERY_BYTES_MAX:
        raise BadRequestError(f"query: at most {QUERY_BYTES_MAX} bytes")
    return form_fields(raw, "query", fold=fold)


def json_fields(raw: bytes, *, fold: bool = False) -> Fields:
    """Return the strings, integers and booleans of a JSON object as strings. All other values are left out."""
    try:
        pairs = json.loads(raw.decode("utf-8"), object_pairs_hook=_Pairs, parse_constant=_no_constant)
    except ValueError, RecursionError:
        raise BadRequestError("body: must be a JSON object in UTF-8") from None
    if not isinstance(pairs, _Pairs):
        raise BadRequestError("body: must be a JSON object in UTF-8")
    if len(pairs) > FIELDS_MAX:
        raise BadRequestError(f"body: at most {FIELDS_MAX} fields")
    fields = _once([(name, _as_text(one)) for name, one in pairs if isinstance(one, (str, int))], "body", fold=fold)
    if any("\ud800" <= character <= "\udfff" for value in fields.values() for character in value):
        raise BadRequestError("body: must be text in UTF-8")  # JSON can encode a lone surrogate
    return fields


class _Pairs(list[tuple[str, Any]]):
    """A JSON object as a list of pairs, which preserves duplicate names."""


def _no_constant(name: str) -> None:
    raise ValueError(name)


def _as_text(value: Any) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)


def _once(pairs: list[tuple[str, str]], where: str, *, fold: bool) -> Fields:
    found = {(name.lower() if fold else name): value for name, value in pairs}
    if len(found) != len(pairs):
        raise BadRequestError(f"{where}: a field occurs twice")
    return found


def needed(fields: Fields, *names: str) -> None:
    for name in names:
        if name not in fields:
            raise BadRequestError(f"{name}: missing")


def _value(fields: Fields, name: str) -> str:
    if name not in fields:
        raise BadRequestError(f"{name}: missing")
    return fields[name].strip()


def session_of(fields: Fields, name: str) -> str:
    value = _value(fields, name)
    if not _SESSION.fullmatch(value):
        raise BadRequestError(f"{name}: must be 1 to {SESSION_ID_CHARACTERS_MAX} letters, digits or _ . : -")
    return value


def msisdn_of(fields: Fields, name: str, currency: str) -> str:
    """Return a phone number as E.164 digits.

    An unescaped + arrives as a space. A number that is not a known mobile number is accepted in international form,
    because sandboxes dial from such numbers and new ranges appear before the library knows them.
    """
    value = _value(fields, name)
    if currency and (msisdn := normalised(value, currency)):
        return msisdn
    if not _PHONE.fullmatch(value):
        raise BadRequestError(f"{name}: must be a mobile number, or an international number of 9 to 15 digits")
    return value.lstrip("+")


def boolean_of(fields: Fields, name: str) -> bool:
    value = _value(fields, name).lower()
    if value not in _TRUE | _FALSE:
        raise BadRequestError(f"{name}: must be true or false")
    return value in _TRUE


def choice_of(fields: Fields, name: str, choices: Mapping[str, Any]) -> Any:
    value = _value(fields, name).lower()
    if value not in choices:
        raise BadRequestError(f"{name}: must be one of {', '.join(choices)}")
    return choices[value]


def input_of(fields: Fields, name: str) -> tuple[str, ...]:
    """Return one input. An overlong input is truncated to a length that the menu still rejects."""
    needed(fields, name)
    return (fields[name][: TEXT_CHARACTERS_MAX + 1],)


def split_path(text: str) -> tuple[str, ...]:
    """Split a session's inputs, which are joined by `*`."""
    if len(text) > TEXT_CHARACTERS_MAX:
        return (text[: TEXT_CHARACTERS_MAX + 1],)
    return tuple(text.split("*")) if text else ()


def tail_of(dialled: str, service_code: str) -> tuple[str, ...] | None:
    """Return the inputs dialled after the service code, or None if another code was dialled.

    For `*384*100*1*0712000002#` they are 1 and the number. A gateway may omit the first `*`, the `#`, the whole code,
    or (Airtel) every `*` between the digits.
    """
    own, typed = service_code.strip("*#"), dialled.strip().strip("*#")
    if typed in ("", own, own.replace("*", "")):
        return ()
    return split_path(typed[len(own) + 1 :]) if typed.startswith(f"{own}*") else None


def tail_of_either(text: str, code: str, service_code: str) -> tuple[str, ...] | None:
    """Return `tail_of` for a gateway that has one field for the code and one for the text.

    Either field may hold everything that was dialled, or the text may hold only what followed the code.
    """
    of_text, of_code = tail_of(text, service_code), tail_of(code, service_code)
    if not text.strip():
        return of_code
    if of_text is not None:
        return of_text or of_code or ()
    if code.strip() and of_code is not None and not text.lstrip().startswith("*"):
        return of_code or split_path(text.strip().removesuffix("#"))
    return None


def operation_of(fields: Fields, name: str) -> int:
    """Return SMPP's ussd_service_op, which some gateways forward over HTTP."""
    if not _OPERATION.fullmatch(_value(fields, name)):
        raise BadRequestError(f"{name}: must be a number of 1 to 3 digits")
    return int(fields[name])


def json_reply(content: Mapping[str, object]) -> Response:
    return Response(200, json.dumps(content, ensure_ascii=False).encode(), (), b"application/json; charset=utf-8")
