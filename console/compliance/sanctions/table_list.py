"""This module reads a domestic sanctions list from a CSV file or a workbook."""

from __future__ import annotations

import re
from pathlib import Path

from msgspec.structs import replace

from console.compliance.sanctions.entries import Born, Entry, SanctionsList, make_entry, read_born
from console.compliance.sanctions.names import words_of
from kibubu_tables import values
from kibubu_tables.header import Column, spellings
from kibubu_tables.problems import TableError, quoted
from kibubu_tables.table import Line, ReadOptions, Table, read_table, says_total

NAME = Column(
    "name",
    "full name, names, full names, first name, jina, majina, jina kamili, nom, nom complet, nome",
    is_needed=True,
)
_MIDDLE = Column("middle name", "second name, other names, given names, prénom, prénoms")
_SURNAME = Column("surname", "last name, family name, third name, apelido")
_REFERENCE = Column("reference", "reference number, ref, ref no, référence, kumbukumbu, referência")
_KIND = Column("type", "kind, category, aina, tipo")
_ALIASES = Column("aliases", "alias, aka, also known as, majina mengine")
_WEAK = Column("weak aliases", "weak alias, nickname, nicknames, low quality aka")
_BORN = Column(
    "date of birth", "birth date, dob, born, year of birth, tarehe ya kuzaliwa, date de naissance, data de nascimento"
)
_ID = Column("id number", "id, id no, id numbers, national id, id/passport, kitambulisho, pièce d'identité")
_PASSPORT = Column("passport", "passport number, passport no, pasipoti, passeport, passaporte")
COLUMNS = (NAME, _MIDDLE, _SURNAME, _REFERENCE, _KIND, _ALIASES, _WEAK, _BORN, _ID, _PASSPORT)
_KINDS = {
    "person": spellings("individual, natural person, mtu, personne, individu, pessoa"),
    "organisation": spellings("organization, entity, company, business, group, shirika, entité, entidade"),
}
_UNKNOWN = spellings("n/a, none, unknown, null, nil, nan, haijulikani, inconnu")
_LISTED = re.compile(r"[;|]")


def read_table_list(path: Path, options: ReadOptions) -> tuple[SanctionsList, list[str]]:
    """Return the list, and the titles of the columns that were not read. Raises TableError if any line is invalid."""
    table = read_table(path, COLUMNS, options)
    by_reference: dict[str, tuple[Entry, int]] = {}
    for line in table.lines:
        if not table.text(line, NAME) and any(map(says_total, line.cells)):
            continue
        entry = _entry(table, line)
        first, number = by_reference.setdefault(entry.reference, (entry, line.number))
        if first != entry:
            table.refuse(line, _REFERENCE, f"{quoted(entry.reference)} is already used on line {number}")
    table.check()
    if not by_reference:
        raise TableError("the file has no rows")
    unread = [title for title in table.unread().values() if title]
    return SanctionsList("", "", [entry for entry, _ in by_reference.values()]), unread


def _entry(table: Table, line: Line) -> Entry:
    name, *aliases = re.split(r"(?i) (?:alias|a\.?k\.?a\.?|@) ", table.text(line, NAME))
    name = " ".join((name, table.text(line, _MIDDLE), table.text(line, _SURNAME)))
    if not words_of(name):
        table.refuse(line, NAME, f"must be a name, is {quoted(name.strip())}")
    entry = make_entry(
        table.text(line, _REFERENCE), name,
        is_person=table.value(line, _KIND, lambda text: values.choice(text, _KINDS)) != "organisation",
        aliases=[*aliases, *_names(table.text(line, _ALIASES))], weak_aliases=_names(table.text(line, _WEAK)),
        born=table.value(line, _BORN, _born) or (),
        id_numbers=[one for column in (_ID, _PASSPORT) for one in table.value(line, column, _numbers) or ()],
    )  # fmt: skip
    # A row number would be no reference, because removing one row would renumber the others.
    return entry if entry.reference else replace(entry, reference=entry.digest[:8])


def _parts(text: str) -> list[str]:
    parts = (part.strip() for part in _LISTED.split(text))
    return [part for part in parts if spellings(part) - _UNKNOWN]


def _names(text: str) -> list[str]:
    """Split a list of names. A comma separates them too, except in a name such as "Okello, Brian"."""
    found = []
    for part in _parts(text):
        pieces = part.split(",")
        found += pieces if all(len(piece.split()) > 1 for piece in pieces) or len(pieces) > 2 else [part]
    return found


def _born(text: str) -> list[Born]:
    found = []
    for part in _parts(text):
        if not (born := read_born(part)):
            raise ValueError(f"must be a day such as 1980-01-31 or a year with four digits, is {quoted(part)}")
        found += born
    return found


def _numbers(text: str) -> list[str]:
    found = []
    for part in _parts(text):
        if values.EXPONENT.fullmatch(part) and "+" in part:
            raise ValueError(f"a spreadsheet has rounded {quoted(part)}: format the column as text and type it again")
        is_grouped = re.fullmatch(r"[0-9]{1,3}(?:,[0-9]{3})+", part)
        found += [part] if is_grouped else re.sub(r"^([0-9]+)[.,]00?$", r"\1", part).split(",")
    return found
