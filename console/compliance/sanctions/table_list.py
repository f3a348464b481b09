"""This module reads a domestic sanctions list from a CSV file or a workbook."""

from __future__ import annotations

import re
from collections.abc import Callable
from itertools import chain
from pathlib import Path
from typing import TypeVar

from msgspec.structs import replace

from console.compliance.sanctions.entries import Born, Entry, SanctionsList, make_entry, read_born
from console.compliance.sanctions.names import words_of
from kibubu_shared.tables import values
from kibubu_shared.tables.header import Column, folded, name_and_unit, spellings
from kibubu_shared.tables.problems import TableError, quoted
from kibubu_shared.tables.table import Line, ReadOptions, Table, read_table, says_total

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
_BESIDE_TOTAL = spellings("grand, sub, sous, général, geral, kuu, names, entries, persons, records")
_PHONE = Column(
    "phone", "phone number, phone no, telephone, telephone number, telephone no, tel, tel no, mobile, mobile number, "
    "mobile no, msisdn, simu, nambari ya simu, numéro de téléphone, telefone",
)  # fmt: skip
_REPEATABLE = (_ALIASES, _WEAK, _BORN, _ID, _PASSPORT, _PHONE)
_FURTHER = re.compile(r"^(?:alternative|alternate|alt|other|additional|second|previous|autres?)|s?[0-9]*$")
_BREAK = "¶"  # stands for a line break within a cell
_LISTED = re.compile(r"[;|•]")
_NUMBERING = re.compile(r"(?:^|(?<=[ ,;¶]))(?:\(?(?:[1-9]|[a-z]|[ivx]{2,4})\)|[1-9][0-9]?\.(?![0-9]))")
_FIRST_NUMBER = re.compile(r"\(?[1ai]\)|1\.")
_LABEL = re.compile(
    r"(?i)(?:\b(?:good|low) quality )?\b(?:a\.?k\.?a\.?|alias(?:es)?|also known as) ?:[ ¶]*"
)  # as the UN prints them
_BETWEEN_DATES = re.compile(r"(?i)¶| (?:or|ou) |(?:(?<=[0-9]{4})|(?<=-[0-9]{2}))(?:,| / )")
_BETWEEN_NAMES = re.compile(r"(?i) (?:alias|also known as|a\.?k\.?a\.?|@):? ")
T = TypeVar("T")
Places = dict[Column, list[int]]


def read_table_list(path: Path, options: ReadOptions) -> tuple[SanctionsList, list[str]]:
    """Return the list, and the titles of the columns that were not read. Raises TableError if any line is invalid."""
    table = read_table(path, COLUMNS, options, line_break=_BREAK)
    places = _repeatable_places(table)
    by_reference: dict[str, tuple[Entry, int]] = {}
    for line in table.lines:
        if _is_total(table, line):
            continue
        entry = _entry(table, line, places)
        first, number = by_reference.setdefault(entry.reference, (entry, line.number))
        if first != entry:
            table.refuse(line, _REFERENCE, f"{quoted(entry.reference)} is already used on line {number}")
    table.check()
    if not by_reference:
        raise TableError("the file has no rows")
    read = {at for found in places.values() for at in found}
    unread = [title.replace(_BREAK, " ") for at, title in table.unread().items() if title and at not in read]
    return SanctionsList("", "", [entry for entry, _ in by_reference.values()]), unread


def _is_total(table: Table, line: Line) -> bool:
    """Return whether a row only counts the others. Total Marine, Soma and Sum are names."""
    words = [word for word in map(folded, table.text(line, NAME).split()) if word.strip("0123456789")]
    if not words:
        return any(map(says_total, line.cells))
    if not any(map(says_total, words)) or not all(says_total(word) or word in _BESIDE_TOTAL for word in words):
        return False
    others = [cell for at, cell in enumerate(line.cells) if cell and at != table.places[NAME]]
    return words not in (["soma"], ["sum"]) and not "".join(others).strip("0123456789,. ")


def _repeatable_places(table: Table) -> Places:
    """Return the indexes of each column, with those of further ones such as "Alias 2" or "Alternative DOB"."""
    places = {column: [table.places[column]] if column in table.places else [] for column in _REPEATABLE}
    for at, title in table.unread().items():
        stem = _FURTHER.sub("", folded(name_and_unit(title)[0]))
        for column in _REPEATABLE:
            if stem in {_FURTHER.sub("", one) for one in column.titles}:
                places[column].append(at)
    return places


def _entry(table: Table, line: Line, places: Places) -> Entry:
    def text(column: Column) -> str:
        return " ".join(table.text(line, column).replace(_BREAK, " ").split())

    def every(column: Column, read: Callable[[str], list[T]]) -> list[T]:
        try:
            return [one for at in places[column] if at < len(line.cells) for one in read(line.cells[at])]
        except ValueError as error:
            table.refuse(line, column, str(error))
            return []

    name, *aliases = _BETWEEN_NAMES.split(text(NAME))
    name = " ".join((name, text(_MIDDLE), text(_SURNAME)))
    if not words_of(name):
        table.refuse(line, NAME, f"must be a name, is {quoted(name.strip())}")
    entry = make_entry(
        text(_REFERENCE), name,
        is_person=table.value(line, _KIND, lambda kind: values.choice(kind, _KINDS)) != "organisation",
        aliases=[*aliases, *every(_ALIASES, _names)], weak_aliases=every(_WEAK, _names), born=every(_BORN, _born),
        id_numbers=every(_ID, _numbers) + every(_PASSPORT, _numbers),
        phones=[one.replace(",", "") for one in every(_PHONE, _numbers)],
    )  # fmt: skip
    # A row number would be no reference, because removing one row would renumber the others.
    return entry if entry.reference else replace(entry, reference=entry.digest[:8])


def _parts(text: str) -> list[str]:
    if _FIRST_NUMBER.match(text):  # "23. June 1984" is not numbered.
        text = _NUMBERING.sub(";", text)
    parts = (part.strip(f" ,{_BREAK}") for part in _LISTED.split(text))
    return [part for part in parts if spellings(part) - _UNKNOWN]


def _names(text: str) -> list[str]:
    """Split a list of names. A comma separates them too, except in a name such as "Okello, Brian"."""
    found = []
    pieces = _LABEL.split(text)
    first = next((at for at, one in enumerate(pieces) if _FIRST_NUMBER.match(one)), len(pieces))
    pieces[first:] = [_NUMBERING.sub(";", one) for one in pieces[first:]]  # The numbers go on after a label.
    lists = (_BETWEEN_NAMES.sub(";", one).replace(" / ", ";") for one in pieces)
    for part in chain.from_iterable(map(_parts, lists)):
        lines = [one.strip(" ,") for one in part.split(_BREAK)]
        if len(lines) > 1 and any(len(one.split()) == 1 for one in lines):  # It may be one name that was wrapped.
            lines.append(" ".join(lines))
        for one in lines:
            pieces = one.split(",")
            found += pieces if all(len(piece.split()) > 1 for piece in pieces) or len(pieces) > 2 else [one]
    return found


def _born(text: str) -> list[Born]:
    found = []
    for part in _parts(text):
        dates = [read_born(one) for one in _BETWEEN_DATES.split(part)]
        is_list = all(dates) and not re.search(r"(?i)\b(?:to|and)\b|[-–]¶", part)  # A range may be wrapped too.
        if not (born := [one for each in dates for one in each] if is_list else read_born(part.replace(_BREAK, " "))):
            raise ValueError(f"must be a day such as 1980-01-31 or a year with four digits, is {quoted(part)}")
        found += born
    return found


def _numbers(text: str) -> list[str]:
    found = []
    for part in _parts(text.replace(_BREAK, ";")):
        if values.EXPONENT.fullmatch(part) and "+" in part:
            raise ValueError(f"a spreadsheet has rounded {quoted(part)}: format the column as text and type it again")
        is_grouped = re.fullmatch(r"[0-9]{1,3}(?:,[0-9]{3})+", part)
        found += [part] if is_grouped else re.sub(r"^([0-9]+)[.,]00?$", r"\1", part).split(",")
    return found
