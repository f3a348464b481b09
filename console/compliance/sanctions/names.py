"""This module reduces a name to the words that are compared.

Spellings that English, French and other transliterations give to one sound become one spelling, so that Ousmane,
Usman and Othman differ by at most a letter.
"""

from __future__ import annotations

import re
import unicodedata
from functools import lru_cache

from anyascii import anyascii

UNVOWELLED = "*"  # begins a word that was in Arabic script, which does not write short vowels
WORDS_MAX = 10
_CACHED_WORDS_MAX = 1 << 16
_TITLES = "mr mrs ms miss dr prof col gen sheikh shaykh shaikh cheikh mullah maulavi haji hajji alhaji mzee"
_PARTICLES = "al el ul bin ibn bint ould van von de da du do dos das la le of the and بن ابن بنت"
_LEGAL_FORMS = "ltd limited llc plc inc co company corp corporation sa sarl lda jsc ooo fze"
_IGNORED = frozenset(f"{_TITLES} {_PARTICLES} {_LEGAL_FORMS}".split())
_TITLE_WORDS = frozenset(_TITLES.split())
_SERVANT_OF = frozenset({"abd", "abdul", "abdel", "abdal", "abdoul", "abdur", "عبد"})  # never a name by itself
_ARABIC = re.compile("[\u0600-\u06ff]")
_SYLLABLE = re.compile("([\u3400-\u9fff\uac00-\ud7a3])")  # Chinese and Korean are written without spaces.
_SILENT = re.compile("['`´ʻʼʾʿ‘’\u0300-\u036f\u064b-\u0652\u0640\u200b-\u200f\xad]")
_BETWEEN = re.compile(r"[\s\x00-@\[-`{-\x7f\u060c\u2010-\u201f«»]+")
_SOUNDS = {
    "tch": "C", "sch": "C", "sh": "C", "ch": "C", "dzh": "j", "dj": "j", "zh": "j", "kh": "h", "gh": "g", "ph": "f",
    "th": "t", "dh": "d", "ck": "k", "q": "k", "c": "k", "x": "ks", "w": "v", "y": "i", "e": "i", "o": "u",
}  # fmt: skip
_SOUND = re.compile("|".join(_SOUNDS))
_SOMALI_C = re.compile(r"\bc(?=[aiu])")
_DOUBLED = re.compile(r"(.)\1+")
_ABDUL = re.compile(r"^abd[aiu]l?")
_VOWELS = re.compile(r"[aiuv*]|h$")


def readings_of(name: str) -> set[tuple[str, ...]]:
    """Return a name's words, and also their Somali reading, in which Maxamed Cali is Mahamed Ali."""
    somali = _SOMALI_C.sub("", lower := name.lower()).replace("x", "h")
    return {words_of(name)} if somali == lower else {words_of(name), words_of(somali)}


def exact_forms(name: str) -> set[str]:
    """Return a name without case, accents, punctuation and titles. "Okello, Brian" has both orders."""
    surname, _, given = name.partition(",")
    typed = _BETWEEN.split(_SILENT.sub("", anyascii(f"{given} {surname}")).lower())
    words = [word for word in typed if word and word not in _TITLE_WORDS]
    forms = {" ".join(words)}
    if given:
        forms |= exact_forms(name.replace(",", " "))
    return forms - {""}


def words_of(name: str) -> tuple[str, ...]:
    """Return a name's words in their common spelling, without titles, particles, initials and legal forms."""
    typed = _typed_words(name)
    kept = [word for word in typed if word not in _IGNORED]
    if len(kept) < 2:  # Some particles are also names, as in Le Anh or Bin Li.
        kept = [word for word in typed if word not in _LEGAL_FORMS.split()]
    words, prefix = [], ""
    for word in kept:
        if word in _SERVANT_OF and not prefix:
            prefix = "abdul" if word.isascii() else word
            continue
        if (spelt := spelling(prefix + word)) and (len(word) > 1 or len(spelt) > 1):
            words.append(spelt)
        prefix = ""
    return (*words, *([spelling(prefix)] if prefix else []))[:WORDS_MAX]


def written_forms(name: str) -> list[tuple[str, str]]:
    """Return each word of a name in its common spelling, and as it was written, in plain Latin letters."""
    return [(spelling(word), word if word.isascii() else anyascii(word).lower()) for word in _typed_words(name)]


def _typed_words(name: str) -> list[str]:
    if not name.isascii():
        name = _SYLLABLE.sub(r" \1 ", unicodedata.normalize("NFKC", name))
    return [word for word in _BETWEEN.split(_SILENT.sub("", name).lower()) if word]


@lru_cache(_CACHED_WORDS_MAX)
def spelling(word: str) -> str:
    """Return the common spelling of one word in lower case."""
    if _ARABIC.search(word):
        bare = word.removeprefix("ال").replace("عبدال", "عبد").replace("ة", "")
        return UNVOWELLED + consonants(_latin(bare))
    return _latin(word)


def _latin(word: str) -> str:
    letters = "".join(filter(str.isalpha, anyascii(word))).lower()
    if len(letters) > 4 and letters[-1] == "e" and letters[-2] in "nd":  # silent in French: Ousmane, Rachide
        letters = letters[:-1]
    if letters.endswith("ah"):  # Fatimah, Abdullah
        letters = letters[:-1]
    return joined(_SOUND.sub(lambda found: _SOUNDS[found[0]], letters))


def joined(letters: str) -> str:
    """Return the common spelling of words that were spelt separately and then written as one."""
    return _ABDUL.sub("abd", _DOUBLED.sub(r"\1", letters))


@lru_cache(_CACHED_WORDS_MAX)
def consonants(word: str) -> str:
    return _DOUBLED.sub(r"\1", _VOWELS.sub("", word))
