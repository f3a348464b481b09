"""This module reads OFAC's sdn.csv and alt.csv. They have no header, and `-0-` stands for an empty cell."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Sequence

from console.compliance.sanctions.entries import Entry, SanctionsList, make_entry, read_born
from kibubu_shared.tables.problems import TableError, quoted
from kibubu_shared.tables.table import Line

OFAC = "OFAC"
NOT_ACCOUNT_HOLDERS = ("vessel", "aircraft")
ID_WORDS = re.compile(
    r"Passport|\bID\b|Identi|Cedula|Licen[cs]e|Refugee|Voter|Residen|Travel Doc|SSN|National No", re.IGNORECASE
)
PHONE = re.compile(r"\b(?:(?:tele)?phone|tel|mobile)\b(?: numbers?| no)?[.: ]*([0-9+(][0-9+() .,/-]*)", re.IGNORECASE)
_EMPTY, _SDN_COLUMNS, _ALT_COLUMNS = "-0-", 12, 5
_END_OF_FILE = "\x1a"
_WEAK_ALIAS = re.compile(r"[afn]\.k\.a\. ['\"](.+)['\"]")  # The remarks have the aliases that alt.csv leaves out.
_NUMBER = re.compile(r"(?:\b[A-Z]{1,3} )?[A-Z/.-]*[0-9][0-9A-Z /.-]*")


def is_ofac(lines: Sequence[Line]) -> bool:
    return any(line.cells[0].isdecimal() and _EMPTY in line.cells for line in lines)


def read_ofac(files: Sequence[tuple[str, Sequence[Line]]]) -> SanctionsList:
    """Read both files, which are given with their names in either order. Raises TableError."""
    alt, sdn, *others = sorted([*files, *[("", [])] * (2 - len(files))], key=lambda file: _width(file[1]))
    if others or _width(sdn[1]) <= _ALT_COLUMNS or not 0 < _width(alt[1]) <= _ALT_COLUMNS:
        raise TableError("OFAC's list needs sdn.csv and alt.csv together, or SDN.XML alone")
    records, aliases = _rows(*sdn, _SDN_COLUMNS), defaultdict(list)
    numbers = {cells[0] for cells in records}
    for number, _, _, name, _ in _rows(*alt, _ALT_COLUMNS):
        if number not in numbers:
            raise TableError(f"{sdn[0]}: lacks entry {number}, which {alt[0]} names; download both files again")
        aliases[number].append(name)
    holders = (cells for cells in records if cells[2].lower() not in NOT_ACCOUNT_HOLDERS)
    return SanctionsList(OFAC, "", [_entry(cells, aliases[cells[0]]) for cells in holders])


def _width(lines: Sequence[Line]) -> int:
    return max((len(line.cells) for line in lines), default=0)


def _rows(file_name: str, lines: Sequence[Line], columns: int) -> list[list[str]]:
    rows: list[list[str]] = []
    for line in lines:
        is_title = not rows and not line.cells[0].isdecimal()
        if is_title or line.cells[0] == _END_OF_FILE:
            continue
        if len(line.cells) != columns or not line.cells[0].isdecimal():
            raise TableError(
                f"{file_name}, line {line.number}: must have an entry's number and {columns - 1} more fields, but has "
                f"{len(line.cells)} fields and begins with {quoted(line.cells[0])}; download the file again"
            )
        if columns == _SDN_COLUMNS and line.cells[1] in ("", _EMPTY):
            raise TableError(f"{file_name}, line {line.number}: the name is empty; download the file again")
        rows.append(["" if cell == _EMPTY else cell for cell in line.cells])
    return rows


def _entry(cells: list[str], aliases: list[str]) -> Entry:
    remarks = [part.strip().removesuffix(".").removeprefix("alt. ") for part in cells[-1].split(";")]
    papers = (_NUMBER.search(part, named.end()) for part in remarks if (named := ID_WORDS.search(part)))
    return make_entry(
        cells[0], cells[1], is_person=cells[2].lower() not in ("", "entity"), aliases=aliases,
        weak_aliases=(found[1] for part in remarks if (found := _WEAK_ALIAS.fullmatch(part))),
        born=(one for part in remarks if part.startswith("DOB ") for one in read_born(part[4:])),
        id_numbers=(found[0] for found in papers if found), phones=PHONE.findall(cells[-1]),
    )  # fmt: skip
