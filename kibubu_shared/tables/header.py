"""Finds a table's header line and identifies its columns, in any order, letter case or supported language."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import islice

from kibubu_client.amounts import currencies_named
from kibubu_shared.tables import limits
from kibubu_shared.tables.problems import TableError, quoted

Cells = tuple[int, list[str]]  # a line's number and its cells
_TITLE_CHARACTERS_MAX = 80
_UNIT = re.compile(r"(.*?)(?: ?[(\[](.*)[)\]]|[ _](?:in |en |em )?([^ _]+))")
_HOOKED = str.maketrans("ɓɗƙƴ", "bdky")  # Hausa letters that few keyboards have


def folded(text: str) -> str:
    """Reduce a title to lower-case letters and digits: `Numéro de Téléphone` becomes `numerodetelephone`."""
    plain = unicodedata.normalize("NFKD", text[:_TITLE_CHARACTERS_MAX]).casefold().translate(_HOOKED)
    return "".join(filter(str.isalnum, plain))


def spellings(names: str) -> frozenset[str]:
    return frozenset(filter(None, map(folded, names.split(","))))


@dataclass(frozen=True)
class Column:
    name: str
    other_names: str = ""  # separated by commas
    is_needed: bool = False

    @cached_property
    def titles(self) -> frozenset[str]:
        return spellings(f"{self.name},{self.other_names}")


@dataclass(frozen=True, slots=True)
class Header:
    line: int
    titles: list[str]
    places: dict[Column, list[int]]  # the matching indexes of each column that was found

    def missing(self, columns: Sequence[Column]) -> list[str]:
        return [column.name for column in columns if column.is_needed and column not in self.places]

    def place_of(self, column: Column, *, own_name_wins: bool) -> int:
        """Return the index of a column. Raise TableError if two titles match it, such as gross pay and net pay."""
        places = self.places[column]
        if own_name_wins:
            places = [at for at in places if folded(self.titles[at]) == folded(column.name)] or places
        if len(places) > 1:
            both = " and ".join(quoted(self.titles[at]) for at in places[:2])
            raise TableError(f"line {self.line}: {both} may both be the {column.name} column: rename one of them")
        return places[0]


def name_and_unit(title: str) -> tuple[str, str]:
    """Split a title such as `Amount (KES)` or `amount_kes` into its name and unit. The unit is "" if absent."""
    found = _UNIT.fullmatch(title.strip()[:_TITLE_CHARACTERS_MAX])
    if found is None or (found[3] and not currencies_named(found[3])):
        return title, ""
    return found[1], found[2] or found[3] or ""


def best_header(lines: Iterable[Cells], columns: Sequence[Column]) -> Header:
    """Return the first line that has all required columns, or else the line that matches the most columns."""
    best = Header(1, [], {})
    for number, cells in islice(lines, limits.HEADER_LINE_MAX):
        names = [{folded(title), folded(name_and_unit(title)[0])} for title in cells[: limits.COLUMNS_MAX]]
        places = {column: [at for at, name in enumerate(names) if name & column.titles] for column in columns}
        header = Header(number, cells, {column: found for column, found in places.items() if found})
        if not header.missing(columns):
            return header
        if len(header.places) > len(best.places) or not best.titles:
            best = header
    return best
