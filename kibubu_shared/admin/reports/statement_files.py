"""Writes an operator's statement as CSV, and defines the line limit of PDF statements."""

from __future__ import annotations

import csv
from collections.abc import Iterable
from pathlib import Path

from kibubu_client.currencies import Currency
from kibubu_shared.admin.atomic_file import atomic_path
from kibubu_shared.admin.money import plain
from kibubu_shared.admin.reports.books import BookLine

PDF_LINES_MAX = 5_000
_CSV_TITLES = (
    "time", "position", "offset", "transfer_id", "amount", "balance", "other_account", "other_name", "code", "note",
    "receipt", "kind",
)  # fmt: skip


class TooLongError(Exception):
    """The statement has too many lines for a PDF."""


def write_csv(path: Path, lines: Iterable[BookLine], currency: Currency) -> int:
    """Stream the lines into a CSV file and return their number. Amounts are plain decimals, and times are local."""
    count = 0
    with atomic_path(path) as partial, partial.open("w", encoding="utf-8", newline="") as file:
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
    """Prefix a quote to text that a spreadsheet would otherwise evaluate as a formula."""
    return f"'{text}" if text[:1] in ("=", "+", "-", "@", "\t", "\r") else text
