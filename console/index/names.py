"""One form of a name, to find it by: Ng'ang'a is nganga, and Adébáyọ̀ is adebayo."""

from __future__ import annotations

import re

from kibubu_tables.header import folded

_BETWEEN_WORDS = re.compile(r"[\s,./&()_\u2010-\u2015-]+")
# Letters of Akan, Ewe, Luganda, Fula and French that have no accent to take off, and that few keyboards have.
_AS_TYPED = str.maketrans({"ɛ": "e", "ɔ": "o", "ŋ": "ng", "ɲ": "ny", "ɖ": "d", "ƒ": "f", "ʋ": "v", "œ": "oe", "ʼ": ""})


def words_of(name: str) -> list[str]:
    return [word for part in _BETWEEN_WORDS.split(name) if (word := folded(part).translate(_AS_TYPED))]
