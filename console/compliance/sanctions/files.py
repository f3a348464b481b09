"""This module recognises the format of a sanctions list's files, and reads them."""

from __future__ import annotations

import codecs
import tempfile
import zipfile
import zlib
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

from console.compliance.sanctions import ofac_csv, table_list, xml_lists
from console.compliance.sanctions.entries import SanctionsList
from kibubu_shared.tables import xls_files
from kibubu_shared.tables.header import best_header
from kibubu_shared.tables.problems import TableError, quoted
from kibubu_shared.tables.table import AS_FOUND, ReadOptions, read_lines

FILE_BYTES_MAX = 96 << 20
_HEAD_BYTES, _ZIPPED_FILES_MAX = 4_096, 2


def read_list(paths: Sequence[Path], options: ReadOptions = AS_FOUND) -> tuple[SanctionsList, list[str]]:
    """Return the list in these files, and the titles of a table's columns that were not read. Raises TableError.

    A ZIP file stands for the files in it, so that OFAC's two files can be uploaded together.
    """
    with tempfile.TemporaryDirectory(prefix="kibubu-") as folder:
        found, unread = _read([one for path in paths for one in _unzipped(path, Path(folder))], options)
    if not found.entries:
        raise TableError("the list has no entries; download it again")
    reference, count = Counter(one.reference for one in found.entries).most_common(1)[0]
    if count > 1:
        raise TableError(f"reference: {quoted(reference)} is used by {count} entries")
    return found, unread


def _read(paths: Sequence[Path], options: ReadOptions) -> tuple[SanctionsList, list[str]]:
    for path in paths:
        if not 0 < path.stat().st_size <= FILE_BYTES_MAX:
            raise TableError(f"{path.name}: must not be empty, and may have at most {FILE_BYTES_MAX:,} bytes")
    if len(paths) == 1 and _is_xml(paths[0]):
        return xml_lists.read_xml(paths[0].read_bytes().removeprefix(codecs.BOM_UTF8).lstrip()), []
    if len(paths) == 1 and zipfile.is_zipfile(paths[0]):
        return table_list.read_table_list(paths[0], options)
    files = [(path.name, read_lines(path, table_list.COLUMNS, options)[1]) for path in paths]
    lines = files[0][1]
    if len(paths) > 1 or (
        ofac_csv.is_ofac(lines) and best_header(lines, table_list.COLUMNS).missing([table_list.NAME])
    ):
        return ofac_csv.read_ofac(files), []
    return table_list.read_table_list(paths[0], options)


def _is_xml(path: Path) -> bool:
    with path.open("rb") as file:
        head = file.read(_HEAD_BYTES).replace(b"\0", b"").decode("ascii", "ignore").lstrip()
    return head.startswith("<") and not xls_files.is_markup_table(head)


def _unzipped(path: Path, folder: Path) -> list[Path]:
    if not zipfile.is_zipfile(path):
        return [path]
    try:
        with zipfile.ZipFile(path) as archive:
            if {"[Content_Types].xml", "mimetype"} & set(archive.namelist()):  # a workbook
                return [path]
            members = [one for one in archive.infolist() if not one.is_dir() and "__MACOSX" not in one.filename]
            if not 0 < len(members) <= _ZIPPED_FILES_MAX or any(one.file_size > FILE_BYTES_MAX for one in members):
                raise TableError(f"{path.name}: must hold one list, in files of at most {FILE_BYTES_MAX:,} bytes")
            paths = [Path(tempfile.mkdtemp(dir=folder)) / _file_name(one.filename) for one in members]
            for member, target in zip(members, paths, strict=True):
                target.write_bytes(archive.read(member))
            return paths
    except (zipfile.BadZipFile, zlib.error, EOFError, RuntimeError, NotImplementedError) as error:
        raise TableError(f"{path.name}: the ZIP file is damaged or encrypted") from error


def _file_name(member: str) -> str:
    return (
        "".join(one for one in member.rpartition("/")[2][-80:] if one.isalnum() or one in "._-").lstrip(".") or "file"
    )
