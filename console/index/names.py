"""One form of a name, to find it by: Ng'ang'a is nganga, and Adébáyọ̀ is adebayo."""

from __future__ import annotations

import re

from kibubu_tables.header import folded

_BETWEEN_WORDS = re.compile(r"[\s,./&()_-]+")


def words_of(name: str) -> list[str]:
    return [word for word in map(folded, _BETWEEN_WORDS.split(name)) if word]
