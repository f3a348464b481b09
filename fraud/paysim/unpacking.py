"""Converts a PaySim file into a form that Polars can stream.

Polars would otherwise decompress or decode it in memory.
"""

from __future__ import annotations

import csv
import gzip
import shutil
import tempfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from fraud.paysim.errors import DataError
from fraud.paysim.frames import COLUMNS, PARQUET, begins_with, head_of
from kibubu_shared.process.saved_text import unicode_encoding
from kibubu_shared.tables import workbooks
from kibubu_shared.tables.problems import TableError

_GZIP = b"\x1f\x8b"
_PIECE = 1 << 20


@contextmanager
def readable(path: Path) -> Iterator[Path]:
    """Yield the path if Polars can stream it, or else a temporary converted copy.

    Raises DataError if conversion fails.
    """
    with ExitStack() as copies:
        if begins_with(path, _GZIP):
            path = copies.enter_context(_copied(path, _gunzip, "unpacked"))
        head = head_of(path)
        is_plain = unicode_encoding(head) == "utf-8-sig" and (b"\n" in head or b"\r" not in head)
        if workbooks.is_workbook(head):
            path = copies.enter_context(_copied(path, _of_sheet, "read"))
        elif not is_plain and not head.startswith(PARQUET):
            path = copies.enter_context(_copied(path, _as_utf8, "decoded"))
        yield path


@contextmanager
def _copied(path: Path, copy: Callable[[Path, Path], None], done: str) -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="kibubu-train-") as folder:
        target = Path(folder) / path.name.removesuffix(".gz")
        try:
            copy(path, target)
        except (OSError, EOFError, zlib.error, UnicodeError, TableError) as error:
            raise DataError(f"{path}: cannot be {done}: {error}") from error
        yield target


def _gunzip(path: Path, target: Path) -> None:
    with path.open("rb") as packed, gzip.open(packed) as source, target.open("wb") as file:
        while piece := source.read(_PIECE):
            file.write(piece)
            if workbooks.is_bomb(packed.tell(), file.tell()):
                raise TableError(
                    "it expands far more than a payment log would; if it is a payment log, unpack it first"
                )


def _of_sheet(path: Path, target: Path) -> None:
    with target.open("w", encoding="utf-8", newline="") as file:
        csv.writer(file).writerows(cells for _, cells in workbooks.sheet_lines(path.read_bytes(), path.name, COLUMNS))


def _as_utf8(path: Path, target: Path) -> None:
    with path.open(encoding=unicode_encoding(head_of(path))) as source, target.open("w", encoding="utf-8") as file:
        shutil.copyfileobj(source, file, _PIECE)
