"""One table, in each of the ways in which people and their spreadsheets save it."""

from __future__ import annotations

import csv
import io
import re
import unicodedata
from collections.abc import Callable
from pathlib import Path
from typing import Any

import openpyxl


def _cells(text: str) -> list[list[str]]:
    return [line.split(",") for line in text.splitlines()]


def _csv(rows: list[list[str]], **form: Any) -> str:
    file = io.StringIO()
    csv.writer(file, **form).writerows(rows)
    return file.getvalue()


def workbook(**sheets: list[list[Any]]) -> bytes:
    book, file = openpyxl.Workbook(), io.BytesIO()
    for title, rows in sheets.items():
        sheet = book.create_sheet(title)
        for row in rows:
            sheet.append(row)
    book.save(file)
    return file.getvalue()


def _typed(text: str) -> list[list[Any]]:
    return [[float(cell) if re.fullmatch(r"[0-9.]{1,12}", cell) else cell for cell in row] for row in _cells(text)]


SAVINGS: dict[str, Callable[[str], str | bytes]] = {
    "plain": str,
    **{name: lambda text, name=name: text.encode(name) for name in ("utf-8-sig", "utf-16", "utf-16-be", "cp1252")},
    "unicode text": lambda text: _csv(_cells(text), delimiter="\t").encode("utf-16"),
    "mac": lambda text: unicodedata.normalize("NFD", text).replace("\n", "\r"),
    "decimal commas": lambda text: text.replace(",", ";").replace(".", ","),
    "sep line": lambda text: "sep=^\n" + text.replace(",", "^"),
    "quotes": lambda text: _csv(_cells(text), quoting=csv.QUOTE_ALL),
    "spaces": lambda text: text.replace(",", " , "),
    "capitals": lambda text: re.sub(r".*", lambda header: header[0].upper(), text, count=1),
    "reversed": lambda text: _csv([row[::-1] for row in _cells(text)]),
    "another column": lambda text: _csv([["branch", *row] for row in _cells(text)]),
    "separators at the end": lambda text: text.replace("\n", ",\n") + ",\n,,\n",
    "empty lines": lambda text: text.replace("\n", "\n\n  \n"),
    "title": lambda text: "Kibubu Tea, November 2026\n\n" + text,
    "xlsx": lambda text: workbook(notes=[["read me"]], data=[["November"], [], *_typed(text)]),
}


def saved(folder: Path, text: str, way: str = "plain") -> Path:
    path, content = folder / ("table [1].xlsx" if way == "xlsx" else "table [1].csv"), SAVINGS[way](text)
    path.write_bytes(content.encode() if isinstance(content, str) else content)
    return path
