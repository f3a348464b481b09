"""Reads a file as the body of a configuration document.

Nodes accept only TOML in UTF-8, so tariffs and tiers from a spreadsheet are converted here. The leader still validates
prices and limits, and its errors are mapped back to the table's lines.
"""

from __future__ import annotations

import re
import tomllib
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from kibubu_shared.admin.tables import tariffs, tiers
from kibubu_shared.process.saved_text import text_of
from kibubu_shared.tables.limits import FILE_BYTES_MAX
from kibubu_shared.tables.problems import TableError, quoted
from kibubu_shared.tables.table import AS_FOUND, ReadOptions, Table, read_table

_TABLE_SUFFIXES = (".csv", ".tsv", ".txt", ".xlsx", ".xlsm", ".xls", ".ods")
_AS_TABLE = {"tariff": (tariffs.COLUMNS, tariffs.content_of), "tiers": (tiers.COLUMNS, tiers.content_of)}
_FIELD = re.compile(r"(?:[a-z_.]+\[[0-9]+\])+|\b[\w.]+(?=: is not a kind of payment)")
_NUMBER = re.compile(r"(?:[A-Za-z]{3} ?)?[0-9][0-9., ]*(?:%|/=| ?[A-Za-z]{3})?")
_ROUNDING = ("up", "down")


@dataclass(frozen=True, slots=True)
class DocumentFile:
    body: bytes
    lines: dict[str, int] = field(default_factory=dict)  # Line numbers by field name, such as send_money.bands[2].

    def with_lines(self, complaint: str) -> str:
        return _FIELD.sub(lambda at: f"line {self.lines[at[0]]}, {at[0]}" if at[0] in self.lines else at[0], complaint)


def read_document(kind: str, path: Path, saved: ReadOptions = AS_FOUND) -> DocumentFile:
    """Read a file as a document body, converting a table of tariffs or tiers to TOML. Raises TableError."""
    with path.open("rb") as file:
        content = file.read(FILE_BYTES_MAX + 1)
    if len(content) > FILE_BYTES_MAX:
        raise TableError(f"{path.name}: at most {FILE_BYTES_MAX:,} bytes")
    if kind in _AS_TABLE and path.suffix.lower() in _TABLE_SUFFIXES and not _is_toml(content):
        return _of_table(kind, path, saved)
    try:
        return DocumentFile((content.decode(saved.encoding) if saved.encoding else text_of(content)).encode())
    except (UnicodeError, LookupError) as error:
        raise TableError(f"{path.name}: {error}") from error


def _is_toml(content: bytes) -> bool:
    with suppress(ValueError, RecursionError):
        return bool(tomllib.loads(text_of(content)))
    return False


def _of_table(kind: str, path: Path, saved: ReadOptions) -> DocumentFile:
    import tomli_w

    columns, content_of = _AS_TABLE[kind]
    table = read_table(path, columns, saved)
    _check_unread(table, ", ".join(column.name for column in columns))
    content, lines = content_of(table)
    table.check()
    return DocumentFile(tomli_w.dumps(content).encode(), lines)


def _check_unread(table: Table, ours: str) -> None:
    """Refuse an unknown column that holds numbers, because a misspelt title would silently drop a limit or a fee."""
    for at, title in table.unread().items():
        cells = [cell for line in table.lines for cell in line.cells[at : at + 1]]
        has_numbers = any(map(_NUMBER.fullmatch, cells))
        if has_numbers or any(cell.lower() in _ROUNDING for cell in cells):
            what = "numbers" if has_numbers else "a rounding"
            rule = f"holds {what} but is not a known column: remove it, or rename it to one of {ours}"
            raise TableError(f"line {table.header.line}: column {quoted(title)} {rule}")
