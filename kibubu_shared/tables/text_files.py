"""Reads CSV files, and detects their encoding and separator.

The separator is the one with which the header is recognised. Counting characters would be misled by titles and decimal
commas.
"""

from __future__ import annotations

import codecs
import csv
import io
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import islice
from typing import TextIO

from kibubu_shared.process.saved_text import unicode_encoding
from kibubu_shared.tables import limits
from kibubu_shared.tables.header import Cells, Column, Header, best_header
from kibubu_shared.tables.problems import TableError

HEAD_BYTES = 1 << 18  # the header must be within this many bytes
_SEPARATORS = ",;\t|"
_RECOGNISED_TITLES_MIN = 3
_SEP_LINE = re.compile(r'"?sep=([^\w\r\n" ])', re.IGNORECASE)
# Excel's plain "CSV" is Windows-1252. Text in another code page decodes to symbols or runs of accented letters that
# occur in none of the supported languages.
_NOT_WESTERN = re.compile(
    r"[^\x00-\x7fàáâãäçèéêëìíîïñòóôõöùúûüœÀÁÂÇÈÉÊÍÓÔÚÃÕ\xa0€£¢°ºª«»‘’“”–—…]|[À-ÿ]{3}|[a-z][À-Þ]|[a-z][‘“][a-z]"
)


def decoded(saved: bytes, encoding: str = "", *, names_flags: bool = False) -> str:
    """Decode a file's bytes. Raise TableError if the encoding is wrong or cannot be determined safely."""
    try:
        return saved.decode(encoding or unicode_encoding(saved)).removeprefix("\ufeff")
    except LookupError as error:
        raise TableError(
            f"{'--' if names_flags else ''}encoding: {encoding!r} is not a known encoding; examples are cp1252, "
            "mac-roman and cp850"
        ) from error
    except UnicodeDecodeError as error:
        western = saved.decode("cp1252", "replace")
        if not (encoding or _NOT_WESTERN.search(western) or saved.startswith(codecs.BOM_UTF8)):
            return western
        line = saved.count(b"\n", 0, error.start) + 1
        flag = ", or name its --encoding (cp1252, mac-roman, cp850, ...)" if names_flags else ""
        raise TableError(
            f"line {line}: is not in {encoding or 'UTF-8'}: save the file as 'CSV UTF-8' or .xlsx{flag}"
        ) from error


def layout_of(head: str, columns: Sequence[Column]) -> tuple[str, Header]:
    """Detect and return the separator and the header from the start of a file."""
    named = _SEP_LINE.match(head)
    headers = {
        separator: best_header(first_lines(head, separator), columns)
        for separator in (named[1] if named else "") + _SEPARATORS
    }
    return max(headers.items(), key=lambda one: (len(one[1].places), len(one[1].titles)))


def separator_of(head: str, columns: Sequence[Column]) -> str:
    """Detect the separator of a file whose header may be unknown or absent.

    Without a recognised header, it is the one that splits the most lines into the same number of cells. A comma wins no
    tie, because it may be a decimal mark.
    """
    separator, header = layout_of(head, columns)
    if named := _SEP_LINE.match(head):
        return named[1]
    if len(header.places) >= _RECOGNISED_TITLES_MIN:
        return separator

    def regularity(separator: str) -> tuple[int, bool, int]:
        widths = Counter(len(cells) for _, cells in islice(first_lines(head, separator), 200) if len(cells) > 2)
        width, count = (widths.most_common(1) or [(0, 0)])[0]
        return count, separator != ",", width

    best = max(_SEPARATORS, key=regularity)
    return best if regularity(best)[0] else separator


def first_lines(head: str, separator: str) -> Iterator[Cells]:
    """Yield the lines of `head` until the first parse error, because `head` may be cut off anywhere."""
    with suppress(TableError):
        yield from lines_of(head, separator)


def lines_of(text: str, separator: str) -> Iterator[Cells]:
    """Yield the number and cells of each CSV line. Raise TableError if the text is malformed."""
    file = io.TextIOWrapper(io.BytesIO(text.encode(errors="replace")), "utf-8", newline="")  # smaller than StringIO
    reader = csv.reader(_bounded(file, separator), delimiter=separator, skipinitialspace=True, strict=True)
    line = 1
    try:
        for cells in reader:
            yield line, cells
            line = reader.line_num + 1
    except csv.Error as error:
        raise TableError(f"line {line}: is not valid CSV: {error}; is a quotation mark missing?") from error


def _bounded(file: TextIO, separator: str) -> Iterator[str]:
    for number, line in enumerate(iter(lambda: file.readline(limits.LINE_CHARACTERS_MAX + 1), ""), 1):
        if len(line) > limits.LINE_CHARACTERS_MAX:
            raise TableError(f"line {number}: at most {limits.LINE_CHARACTERS_MAX:,} characters")
        # ``` comes from pasting out of a chat
        is_empty = not line.strip(separator + "\r\n\x1a") or line.startswith("```")
        yield "\n" if is_empty else line
