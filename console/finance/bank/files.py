"""This module recognises the format of an uploaded bank file by its content, and unpacks ZIP archives."""

from __future__ import annotations

import io
import zipfile
import zlib
from pathlib import PurePosixPath

from console.finance.bank.camt import camt_pages, is_xml
from console.finance.bank.mt940 import is_mt940, mt940_pages
from console.finance.bank.statement import STATEMENTS_MAX, Page, Statement, check_line_count, joined_pages
from kibubu_shared.tables import limits, workbooks
from kibubu_shared.tables.problems import TableError, quoted
from kibubu_shared.tables.workbooks import is_markup_table

_NOT_STATEMENTS = (".pdf", ".db", ".ini")  # a printable copy, and what Windows leaves in a folder
_METHODS = (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED)  # zipfile does not bound the output of the others
_NO_TABLE = {
    b"%PDF": "a PDF",
    b"OFXHEADER": "an OFX file",
    b"!Type:": "a QIF file",
    b"Rar!": "a RAR archive",
    b"7z\xbc\xaf": "a 7z archive",
    b"\x1f\x8b": "a gzip archive",
}


def read_statements(content: bytes) -> list[Statement] | None:
    """Return the statements in a camt.053 file, an MT940 file or a ZIP archive of such files. Raises TableError.

    Returns None for a table, which names no account and needs a layout.
    """
    for start, kind in _NO_TABLE.items():
        if content.startswith(start):
            raise TableError(f"this is {kind}: download the statement as camt.053, MT940, CSV or Excel")
    pages = _archived_pages(content) if content.startswith(workbooks.ZIP) else _pages(content)
    return None if pages is None else joined_pages(pages)


def _pages(content: bytes) -> list[Page] | None:
    if is_xml(content):
        text = content.replace(b"\0", b"").decode("latin-1")
        return None if is_markup_table(text[text.index("<") :]) else camt_pages(content)
    return mt940_pages(content) if not workbooks.is_workbook(content) and is_mt940(content) else None


def _archived_pages(content: bytes) -> list[Page] | None:
    """Return the pages of all files in an archive, in the order of their names, or None if it is a workbook."""
    pages: list[Page] = []
    try:
        with zipfile.ZipFile(io.BytesIO(content)) as archive:
            if any(name.startswith("xl/") for name in archive.namelist()):
                return None
            for member in _members(archive, len(content)):
                with archive.open(member) as file:
                    pages += _member_pages(member.filename, file.read(member.file_size + 1))
                check_line_count(sum(len(page.statement.lines) for page in pages))
                if len(pages) > STATEMENTS_MAX:
                    raise TableError(f"an archive has at most {STATEMENTS_MAX:,} statements")
    except (zipfile.BadZipFile, zlib.error, EOFError, NotImplementedError, ValueError) as error:
        raise TableError("this ZIP archive or workbook is damaged: download it again") from error
    if not pages:
        raise TableError("this ZIP archive has no statement")
    return pages


def _members(archive: zipfile.ZipFile, packed_bytes: int) -> list[zipfile.ZipInfo]:
    """Return the files to read, after checking the sizes that they declare. No more than these sizes is unpacked."""
    members = [member for member in archive.infolist() if not (member.is_dir() or _is_clutter(member.filename))]
    if len(members) > STATEMENTS_MAX:
        raise TableError(f"an archive has at most {STATEMENTS_MAX:,} files")
    unpacked_bytes = sum(member.file_size for member in members)
    is_large = unpacked_bytes > limits.UNPACKED_BYTES_MAX or workbooks.is_bomb(packed_bytes, unpacked_bytes)
    if is_large or any(member.file_size > limits.FILE_BYTES_MAX for member in members):
        raise TableError(f"this ZIP archive unpacks to too much, {unpacked_bytes:,} bytes: import its files singly")
    if any(member.flag_bits & 1 or member.compress_type not in _METHODS for member in members):
        raise TableError("this ZIP archive has a password or an unusual compression: unpack it first")
    return sorted(members, key=lambda member: (len(member.filename), member.filename))  # page 2 before page 10


def _is_clutter(name: str) -> bool:
    path = PurePosixPath(name)
    return path.name.startswith(".") or "__MACOSX" in path.parts or path.suffix.lower() in _NOT_STATEMENTS


def _member_pages(name: str, content: bytes) -> list[Page]:
    try:
        pages = _pages(content)
    except TableError as error:
        raise TableError(f"{quoted(name)}: {error}") from None
    if pages is None:
        raise TableError(
            f"{quoted(name)}: is neither camt.053 nor MT940: unpack the archive and import this file alone"
        )
    return pages
