"""Converts values for `--output json`: IDs to hexadecimal, times to ISO 8601 and enums to names."""

from __future__ import annotations

import dataclasses
import json
import math
import re
from collections.abc import Iterable, Mapping
from datetime import UTC, date, datetime, timedelta
from enum import Enum
from typing import Any

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_TIME_ENDINGS = ("time_ns", "timestamp_ns", "until_ns", "as_of_ns")


def json_line(fields: Mapping[str, Any]) -> str:
    return json.dumps(_plain(fields))


def iso_time(time_ns: int) -> str | None:
    """Return the time in ISO 8601, or None for 0, which the ledger uses for "never"."""
    return f"{_EPOCH + timedelta(microseconds=time_ns // 1_000):%Y-%m-%dT%H:%M:%S.%fZ}" if time_ns else None


def fields_of(message: Any, *left_out: str) -> dict[str, Any]:
    """Return all fields of a protobuf message, including those that are zero. Statuses are given by name."""
    fields = {one.name: _field(message, one) for one in message.DESCRIPTOR.fields if one.name not in left_out}
    for name in [name for name in fields if name.endswith("status_name")]:
        fields[name.removesuffix("_name")] = fields.pop(name)
    if isinstance(fields.get("decision"), int):
        from node.ledger.statuses import FraudDecision

        fields["decision"] = name_in(FraudDecision, fields["decision"])
    return fields


def _field(message: Any, field: Any) -> Any:
    if field.has_presence and not message.HasField(field.name):
        return None
    value = getattr(message, field.name)
    if field.enum_type is None:
        return value
    return (
        [enum_name(field.enum_type, one) for one in value] if field.is_repeated else enum_name(field.enum_type, value)
    )


def enum_name(enum: Any, number: int) -> str | None:
    """Return an enum value's short name, such as send_money. A value unknown to this release keeps its number."""
    value = enum.values_by_number.get(number)
    prefix = re.sub(r"(?<!^)(?=[A-Z])", "_", enum.name).upper()
    name = str(value.name.removeprefix(f"{prefix}_").lower() if value else number)
    return None if name == "unspecified" else name


def name_in(enum: type[Enum], number: int) -> str:
    return next((one.name.lower() for one in enum if one.value == number), str(number))


def _plain(value: Any) -> Any:
    if isinstance(value, Enum):
        return value.name.lower()
    if value is None or isinstance(value, str | int):
        return value
    if isinstance(value, float):
        return value if math.isfinite(value) else None
    if isinstance(value, bytes):
        return value.hex()
    if isinstance(value, date):
        return value.isoformat()
    if isinstance(value, Mapping):
        return dict(_item(str(name), one) for name, one in value.items())
    if hasattr(value, "DESCRIPTOR"):
        return _plain(fields_of(value))
    if dataclasses.is_dataclass(value):
        return _plain({one.name: getattr(value, one.name) for one in dataclasses.fields(value)})
    if hasattr(value, "_asdict"):
        return _plain(value._asdict())
    if hasattr(value, "tolist"):
        return _plain(value.tolist())
    return [_plain(one) for one in value] if isinstance(value, Iterable) else str(value)


def _item(name: str, value: Any) -> tuple[str, Any]:
    if name.endswith(_TIME_ENDINGS):
        return name.removesuffix("_ns").removesuffix("stamp"), iso_time(int(value or 0))
    return name, _plain(value)
