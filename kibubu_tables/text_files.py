"""CSV as it is saved: which encoding, which separator. The separator is the one with which the header is understood,
since counting characters goes wrong on titles and decimal commas."""

from __future__ import annotations

import codecs
import csv
import io
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import TextIO

from kibubu_process.saved_text import unicode_encoding
from kibubu_tables import limits
from kibubu_tables.header import Cells, Column, Header, best_header
from kibubu_tables.problems import TableError

HEAD_BYTES = 1 << 18  # the header is looked for in these
_SEPARATORS = ",;\t|"
_SEP_LINE = re.compile(r'"?sep=([^\w\r\n" ])', re.IGNORECASE)
# Excel's plain "CSV" is Windows-1252. Other code pages show as signs, or runs of accents, that no word of ours has.
_NOT_WESTERN = re.compile(
    r"[^\x00-\x7fàáâãäçèéêëìíîïñòóôõöùúûüœÀÁÂÇÈÉÊÍÓÔÚÃÕ\xa0€£¢°ºª«»‘’“”–—…]|[À-ÿ]{3}|[a-z][À-Þ]|[a-z][‘“][a-z]"
)


def decoded(saved: bytes, encoding: str = "") -> str:
    """Raises TableError where the encoding would be a guess."""
    try:
        return saved.decode(encoding or unicode_encoding(saved)).removeprefix("\ufeff")
    except LookupError as error:
        raise TableError(f"--encoding: {encoding!r} is none; there are cp1252, mac-roman, cp850 and more") from error
    except UnicodeDecodeError as error:
        western = saved.decode("cp1252", "replace")
        if not (encoding or _NOT_WESTERN.search(western) or saved.startswith(codecs.BOM_UTF8)):
            return western
        line = saved.count(b"\n", 0, error.start) + 1
        raise TableError(
            f"line {line}: is not in {encoding or 'UTF-8'}: save the file as 'CSV UTF-8' or .xlsx, or name its"
            " --encoding (cp1252, mac-roman, cp850, ...)"
        ) from error


def layout_of(head: str, columns: Sequence[Column]) -> tuple[str, Header]:
    """The separator and the header, from a file's beginning."""
    named = _SEP_LINE.match(head)
    headers = {
        separator: best_header(first_lines(head, separator), columns)
        for separator in (named[1] if named else "") + _SEPARATORS
    }
    return max(headers.items(), key=lambda one: (len(one[1].places), len(one[1].titles)))


def first_lines(head: str, separator: str) -> Iterator[Cells]:
    """As far as they can be read: the beginning of a file may end anywhere."""
    with suppress(TableError):
        yield from lines_of(head, separator)


def lines_of(text: str, separator: str) -> Iterator[Cells]:
    """Raises TableError."""
    file = io.StringIO(text, newline="")
    reader = csv.reader(_bounded(file, separator), delimiter=separator, skipinitialspace=True, strict=True)
    line = 1
    try:
        for cells in reader:
            yield line, cells
            line = reader.line_num + 1
    except csv.Error as error:
        raise TableError(f"line {line}: is no CSV: {error}; is a quotation mark missing?") from error


def _bounded(file: TextIO, separator: str) -> Iterator[str]:
    for number, line in enumerate(iter(lambda: file.readline(limits.LINE_CHARACTERS_MAX + 1), ""), 1):
        if len(line) > limits.LINE_CHARACTERS_MAX:
            raise TableError(f"line {number}: at most {limits.LINE_CHARACTERS_MAX:,} characters")
        is_empty = not line.strip(separator + "\r\n\x1a") or line.startswith("```")  # the latter: copied from a chat
        yield "\n" if is_empty else line
