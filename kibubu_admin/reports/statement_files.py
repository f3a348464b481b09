"""A statement as a file: CSV for programs, and the limit of the PDF for people (statement_pdf.py)."""

from __future__ import annotations

import csv
from collections.abc import Iterable
from pathlib import Path

from kibubu_admin.atomic_file import whole_file
from kibubu_admin.money import plain
from kibubu_admin.reports.books import Line
from kibubu_client.currencies import Currency

PDF_LINES_MAX = 5_000
_CSV_TITLES = (
    "time", "position", "offset", "transfer_id", "amount", "balance", "other_account", "other_name", "code", "note",
    "receipt", "kind",
)  # fmt: skip


class TooLongError(Exception):
    """More lines than a PDF is made for."""


def write_csv(path: Path, lines: Iterable[Line], currency: Currency) -> int:
    """Streams the lines into the file and returns their number. Amounts are plain decimals, times are local."""
    count = 0
    with whole_file(path) as partial, partial.open("w", encoding="utf-8", newline="") as file:
        writer = csv.writer(file)
        writer.writerow(_CSV_TITLES)
        for count, line in enumerate(lines, 1):  # noqa: B007
            writer.writerow(
                (
                    line.time.replace(tzinfo=None).isoformat(sep=" "), line.position, line.offset, line.transfer_id,
                    plain(line.amount_minor, currency), plain(line.balance_minor, currency), line.other_account,
                    no_formula(line.other_name), line.code, no_formula(line.note),
                    line.receipt, line.kind,
                )
            )  # fmt: skip
    return count


def no_formula(text: str) -> str:
    """A name that begins like a formula would be one in a spreadsheet."""
    return f"'{text}" if text[:1] in ("=", "+", "-", "@", "\t", "\r") else text
