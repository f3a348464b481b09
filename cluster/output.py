"""Prints a command's output: text for people or, with `--output json`, one JSON document for programs.

A command passes both forms to `result`. In JSON mode, anything else that it prints goes to standard error.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any, TextIO

import click

if TYPE_CHECKING:
    from rich.console import Console, RenderableType

PIPE_WIDTH = 120  # a pipe has no width of its own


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
        from cluster.json_fields import json_line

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
