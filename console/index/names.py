"""This module normalises names for searching: Ng'ang'a becomes nganga, and Adébáyọ̀ becomes adebayo."""

from __future__ import annotations

import re

from kibubu_shared.tables.header import folded

_BETWEEN_WORDS = re.compile(r"[\s,./&()_\u2010-\u2015-]+")
# Letters of Akan, Ewe, Luganda, Fula and French that have no accent to strip, and that few keyboards have.
_AS_TYPED = str.maketrans({"ɛ": "e", "ɔ": "o", "ŋ": "ng", "ɲ": "ny", "ɖ": "d", "ƒ": "f", "ʋ": "v", "œ": "oe", "ʼ": ""})


def words_of(name: str) -> list[str]:
    return [word for part in _BETWEEN_WORDS.split(name) if (word := folded(part).translate(_AS_TYPED))]
