"""Prints a command's output: text for people or, with `--output json`, one JSON document for programs.

A command passes both forms to `result`. In JSON mode, anything else that it prints goes to standard error.
"""

from __future__ import annotations

import contextlib
import dataclasses
import json
import math
import re
import sys
from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, date, datetime, timedelta
from enum import Enum
from typing import TYPE_CHECKING, Any, TextIO

import click

from kibubu_client.country_clock import clock_of

if TYPE_CHECKING:
    from rich.console import Console, RenderableType

PIPE_WIDTH = 120  # a pipe has no width of its own
TO_MINUTE = "%Y-%m-%d %H:%M"


class Report:
    """An operation's result, both as text and as JSON fields."""

    def __init__(self, text: RenderableType, /, **fields: Any) -> None:
        self.text, self.fields = text, fields


class _Document:
    def __init__(self, file: TextIO) -> None:
        self.file = file
        self.fields: dict[str, Any] = {}
        self.is_stream = False

    def write(self, fields: Mapping[str, Any]) -> None:

        click.echo(json_line(fields), self.file)


_document: _Document | None = None


def is_json() -> bool:
    return _document is not None


def use_json() -> None:
    """Switch to JSON output until the `command_output` block ends."""
    global _document
    if _document is None:
        _document, sys.stdout = _Document(sys.stdout), sys.stderr


@contextlib.contextmanager
def command_output() -> Iterator[None]:
    global _document
    try:
        yield
    finally:
        document, _document = _document, None
        if document is not None:
            sys.stdout = document.file
            if document.fields or not document.is_stream:
                with contextlib.suppress(BrokenPipeError):
                    document.write(document.fields)


def result(text: Report | RenderableType | None = None, /, **fields: Any) -> None:
    """Print the text or table. In JSON mode, add the fields to the document, which is printed even after an error."""
    if isinstance(text, Report):
        result(text.text, **text.fields | fields)
    elif _document is not None:
        _document.fields |= fields
    elif isinstance(text, str):
        click.echo(text)
    elif text is not None:
        console().print(text)


def wide_result(report: Report, width: int | None = None, *, pipe_width: int | None = None, **style: Any) -> None:
    """Print a report like `result`, but at the given width."""
    result(**report.fields)
    if _document is None:
        console(width, pipe_width=pipe_width).print(report.text, **style)


def item(name: str, text: str, value: Any) -> None:
    """Print one line of a list. In JSON mode, append the value to the field `name` instead."""
    if _document is None:
        click.echo(text)
    else:
        _document.fields.setdefault(name, []).append(value)


def begin_stream() -> None:
    """Switch JSON output to one line per `event`, with no output at all if there are no events."""
    if _document is not None:
        _document.is_stream = True


def event(text: str | None = None, /, **fields: Any) -> None:
    begin_stream()
    if _document is not None:
        _document.write(fields)
    elif text is not None:
        click.echo(text)


def console(width: int | None = None, *, pipe_width: int | None = PIPE_WIDTH) -> Console:
    from rich.console import Console

    return Console(width=width or (None if sys.stdout.isatty() else pipe_width))


_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_TIME_ENDINGS = ("time_ns", "timestamp_ns", "until_ns", "as_of_ns")


def escaped(text: str) -> str:
    """Escape unprintable characters, so that untrusted text cannot control the terminal."""
    return "".join(letter if letter.isprintable() else repr(letter)[1:-1] for letter in text)


def utc(time_ns: int, form: str = "%Y-%m-%d %H:%M:%S") -> str:
    return datetime.fromtimestamp(time_ns // 10**9, UTC).strftime(form)


def local_time(time_ns: int, currency: str, form: str = "%Y-%m-%d %H:%M:%S") -> str:
    return clock_of(currency).local(time_ns).strftime(form)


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
    if field.is_repeated:
        return [enum_name(field.enum_type, one) for one in value]
    return enum_name(field.enum_type, value)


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
