"""Streams the cells of a PaySim file in chunks, after converting the file into a form that Polars can stream.

The table reader detects the header, the separator and the decimal mark from the start of the file. Polars streams the
rest, and only cells that it cannot parse take the slower path.
"""

from __future__ import annotations

import csv
import gzip
import shutil
import tempfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

import numpy as np
import numpy.typing as npt
import polars as pl

from fraud import DataError
from kibubu_shared.process.saved_text import unicode_encoding
from kibubu_shared.tables import text_files, values, workbooks
from kibubu_shared.tables.header import Column, Header, best_header
from kibubu_shared.tables.problems import TableError
from kibubu_shared.tables.table import says_total

PARQUET = b"PAR1"
FAILED, NEW_BALANCE = "isunauthorizedoverdraft", "newbalanceorig"
# PaySim 2 spells some column names differently.
COLUMNS = (
    Column("step", "hatua, étape, mataki, ìgbésẹ̀, passo", is_needed=True),
    Column("type", "action, aina, iri, irú, tipo", is_needed=True),
    Column("amount", "kiasi, montant, adadi, iye, valor", is_needed=True),
    Column("nameOrig", is_needed=True),
    Column("oldbalanceOrg", "oldBalanceOrig", is_needed=True),
    Column("nameDest", is_needed=True),
    Column("oldbalanceDest", is_needed=True),
    Column("isFraud", "ulaghai, fraude, zamba, jìbìtì", is_needed=True),
    Column(FAILED),
    Column(NEW_BALANCE),
)
_MONEY = ("amount", "oldbalanceOrg", "oldbalanceDest")
_TRUTH = {"true": 1.0, "false": 0.0}
_TWO_READINGS = r"^-?[1-9][0-9]{0,2}[.,][0-9]{3}$"
_SAMPLE_LINES = 500
_GZIP = b"\x1f\x8b"
_PIECE = 1 << 20


@dataclass(frozen=True, slots=True)
class Frame:
    cells: pl.DataFrame  # with the canonical column names, plus `line`
    decimal_mark: str

    def line(self, at: int) -> int:
        return int(self.cells["line"][at])

    def numbers(self, name: str) -> npt.NDArray[np.float64]:
        """Parse a column as numbers, stopping with NaN at the first invalid cell.

        Raises DataError for an ambiguous number.
        """
        cells = self.cells[name]
        if cells.dtype != pl.String:
            return cells.cast(pl.Float64, strict=False).to_numpy()
        quick = self._with_points(cells).cast(pl.Float64, strict=False)
        if quick.has_nulls():
            quick = self._with_points(cells.str.strip_chars()).cast(pl.Float64, strict=False)
        unread = quick.is_null().arg_true()
        numbers: npt.NDArray[np.float64] = quick.to_numpy(writable=len(unread) > 0)
        for at, cell in zip(unread, cells.gather(unread), strict=True):
            numbers[at] = self._as_written(values.cleaned(cell or ""), name, at)
            if np.isnan(numbers[at]):
                break
        return numbers

    def _with_points(self, cells: pl.Series) -> pl.Series:
        if self.decimal_mark == ".":
            return cells
        return cells.str.replace(_TWO_READINGS, "").str.replace(",", ".", literal=True)

    def _as_written(self, text: str, name: str, at: int) -> float:
        if name in ("isFraud", FAILED) and text.lower() in _TRUTH:
            return _TRUTH[text.lower()]
        try:
            number = values.number(text.removeprefix("-"), self.decimal_mark)
        except values.AmbiguousError as error:
            raise DataError(f"line {self.line(at)}: {name}: {error}") from error
        return np.nan if number is None else float(-number if text.startswith("-") else number)


def head_of(path: Path, size: int = text_files.HEAD_BYTES) -> bytes:
    try:
        with path.open("rb") as file:
            return file.read(size)
    except OSError as error:
        raise DataError(f"{path}: {error.strerror}") from error


def begins_with(path: Path, magic: bytes) -> bool:
    return head_of(path, len(magic)) == magic


def frames(path: Path, rows: int) -> Iterator[Frame]:
    """Yield chunks of a UTF-8 CSV or Parquet file, skipping empty lines and totals.

    Raises DataError if it is unreadable.
    """
    line = 1
    try:
        file, places, line, decimal_mark = _parquet(path) if begins_with(path, PARQUET) else _csv(path)
        # All columns are read: with a selection pushed down, Polars would not notice lines that are too long.
        for whole in file.collect_batches(chunk_size=rows, maintain_order=True, engine="streaming"):
            cells = whole.select(pl.nth(at).alias(name) for name, at in places.items()).with_columns(
                pl.col("type").cast(pl.String), pl.col("nameOrig", "nameDest").cast(pl.String).str.strip_chars()
            )
            yield Frame(_payments(cells.with_row_index("line", line)), decimal_mark)
            line += whole.height
    except (pl.exceptions.PolarsError, OSError) as error:
        raise DataError(f"{path}: line {line} or later: {str(error).splitlines()[0]}") from error
    except TableError as error:
        raise DataError(f"{path}: {error}") from error


def _payments(cells: pl.DataFrame) -> pl.DataFrame:
    to_nobody = cells["nameDest"].fill_null("") == ""
    if not to_nobody.any():
        return cells
    texts = {line: " ".join(str(one or "") for one in row) for line, *row in cells.filter(to_nobody).iter_rows()}
    passed_over = [line for line, text in texts.items() if not text.strip(" \t`") or says_total(text)]
    return cells.filter(~pl.col("line").is_in(passed_over))


def _parquet(path: Path) -> tuple[pl.LazyFrame, dict[str, int], int, str]:
    file = pl.scan_parquet(path, low_memory=True, glob=False)
    return file, _places(best_header([(1, file.collect_schema().names())], COLUMNS)), 1, "."


def _csv(path: Path) -> tuple[pl.LazyFrame, dict[str, int], int, str]:
    """Open a CSV file, and return it with each column's index, the first data row's line and the decimal mark."""
    head = head_of(path).decode("utf-8-sig", "replace")
    if not head.strip():
        raise TableError("the file is empty")
    separator, header = text_files.layout_of(head, COLUMNS)
    places = _places(header)
    file = pl.scan_csv(
        path, separator=separator, skip_lines=header.line - 1, infer_schema=False, encoding="utf8-lossy",
        low_memory=True, glob=False,
    )  # fmt: skip
    lines = islice(text_files.first_lines(head, separator), header.line, _SAMPLE_LINES)
    amounts = (cell for _, cells in lines for name in _MONEY for cell in cells[places[name] : places[name] + 1])
    return file, places, header.line + 1, values.decimal_mark_of(amounts, separator)


def _places(header: Header) -> dict[str, int]:
    if missing := header.missing(COLUMNS):
        there = "".join(filter(str.isprintable, ", ".join(header.titles)[:400]))
        raise TableError(f"line {header.line}: missing columns: {', '.join(missing)}; there are: {there}")
    return {column.name: header.place_of(column, own_name_wins=True) for column in header.places}


@contextmanager
def readable(path: Path) -> Iterator[Path]:
    """Yield the path if Polars can stream it, or else a temporary converted copy.

    Polars would otherwise decompress or decode the file in memory. Raises DataError if conversion fails.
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
