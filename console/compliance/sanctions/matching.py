"""This module finds the list entries that may be a given person or business.

Comparing every customer with every name would take hours. Instead, each distinct word is compared once with the few
listed words that have the same consonants or differ by one letter. Only names that share enough words are scored.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cache, lru_cache, reduce
from itertools import pairwise
from operator import and_, or_
from typing import NamedTuple

from rapidfuzz.distance import OSA

from console.compliance.sanctions.entries import Entry, id_form
from console.compliance.sanctions.names import UNVOWELLED, consonants, joined, readings_of

SCORE_MIN = 85  # of 100; a lower score opens no case
_CACHED_WORDS_MAX = 1 << 15
_TYPO_LETTERS_MIN = 5  # in a shorter word, another consonant makes another name
_UNVOWELLED_SCORE = 94.0
_COMMON_NAMES_MIN = 20  # a word in this many listed names identifies nobody
# Points that are added to or taken from the mean similarity of the words.
_EXTRA_WORD, _EXTRA_WORD_IF_COMMON, _OTHER_WORD, _SINGLE_WORD, _WEAK_ALIAS = -5, -17, -17, -27, -18
_SAME_DAY, _SAME_YEAR, _NEAR_YEAR, _OTHER_YEAR, _OTHER_YEAR_IF_WHOLE = 15, 5, -10, -25, -12
_ID_ALONE = 90
Words = tuple[str, ...]
Bits = int  # a set of listed names, with one bit for each, which is the fastest kind of set to intersect


class Subject(NamedTuple):
    """Somebody to screen. Only `names` is needed."""

    names: tuple[str, ...]
    birth_date: str = ""
    id_number: str = ""
    is_person: bool = False  # if so, organisations cannot match


class Listed(NamedTuple):
    list_name: str
    entry: Entry


class Match(NamedTuple):
    listed: Listed
    score: int
    listed_name: str  # the name or alias that is most alike; empty if only the ID number matches
    has_same_id: bool = False


class _Name(NamedTuple):
    words: Words
    text: str
    is_weak: bool
    entry: int


class _Alike(NamedTuple):
    """The listed words that resemble one word, and the names that contain them."""

    scores: Mapping[str, float]
    names: Bits


class Matcher:
    """An index of all lists. It never changes, and may be used from several threads."""

    def __init__(self, listed: Iterable[Listed]) -> None:
        self._listed, self._names = list(listed), list[_Name]()
        self._by_id: dict[str, list[int]] = defaultdict(list)
        self._by_day: dict[str, list[int]] = defaultdict(list)
        self._by_years: dict[tuple[int, int], list[int]] = defaultdict(list)
        self._by_word: dict[str, list[int]] = defaultdict(list)
        self._by_key: dict[str, list[str]] = defaultdict(list)
        self._splits: dict[str, Words] = {}  # two neighbouring words, by their spelling as one word
        for number, (_, entry) in enumerate(self._listed):
            self._add(number, entry)
        for word in self._by_word:
            for key in _keys(word):
                self._by_key[key].append(word)
        self._common = {word: _bits(names) for word, names in self._by_word.items() if len(names) >= _COMMON_NAMES_MIN}
        self._ones, self._twos = (
            _bits(at for at, name in enumerate(self._names) if len(name.words) == count) for count in (1, 2)
        )
        self._alike = lru_cache(_CACHED_WORDS_MAX)(self._find_alike)
        self._born_near = cache(self._find_born_near)

    def _add(self, number: int, entry: Entry) -> None:
        for id_number in entry.id_numbers:
            self._by_id[id_number].append(number)
        texts = (entry.name, *entry.aliases, *entry.weak_aliases)
        for text, words in [(one, reading) for one in texts for reading in sorted(readings_of(one))]:
            for word in set(words):
                self._by_word[word].append(len(self._names))
            for day in (born.first for born in entry.born if born.first == born.last):
                self._by_day[day].append(len(self._names))
            for span in [(int(born.first[:4]), int(born.last[:4])) for born in entry.born] or [(0, 9999)]:
                self._by_years[span].append(len(self._names))
            self._splits.update((joined(first + second), (first, second)) for first, second in pairwise(words))
            self._names.append(_Name(words, text, text in entry.weak_aliases, number))

    def matches(self, subject: Subject) -> list[Match]:
        """Return the entries that reach SCORE_MIN or have the subject's ID number, best first."""
        best: dict[int, tuple[float, str]] = {}
        readings = (words for name in subject.names for words in readings_of(name))
        for words in {one for reading in readings for one in self._spellings(reading)}:
            alike = [self._alike(word) for word in words]
            for name in self._candidates(alike, subject.birth_date):
                entry = self._listed[name.entry].entry
                if entry.is_person or not subject.is_person:
                    scored = self._score(alike, name, entry, subject.birth_date), name.text
                    if scored[0] >= SCORE_MIN:
                        best[name.entry] = max(scored, best.get(name.entry, scored))
        by_id = self._by_id.get(id_form(subject.id_number), ()) if subject.id_number else ()
        for number in by_id:
            best[number] = (100, best[number][1]) if number in best else (_ID_ALONE, "")
        found = (
            Match(self._listed[one], min(int(score), 100), text, one in by_id) for one, (score, text) in best.items()
        )
        return sorted(found, key=lambda one: (-one.score, one.listed.list_name, one.listed.entry.reference))

    def _spellings(self, words: Words) -> Iterator[Words]:
        """Yield the words, and the forms in which two of them are one, or one is two, as in some listed name."""
        yield words
        for at, word in enumerate(words):
            if word in self._splits:
                yield (*words[:at], *self._splits[word], *words[at + 1 :])
            if at and (both := joined(words[at - 1] + word)) in self._by_word:
                yield (*words[: at - 1], both, *words[at + 1 :])

    def _find_alike(self, word: str) -> _Alike:
        near = {other for key in _keys(word) for other in self._by_key.get(key, ())}
        scores = {other: score for other in near if (score := _similarity(word, other))}
        return _Alike(scores, reduce(or_, (self._common.get(one) or _bits(self._by_word[one]) for one in scores), 0))

    def _find_born_near(self, year: int) -> Bits:
        return _bits(
            at for (first, last), names in self._by_years.items() if first - 1 <= year <= last + 1 for at in names
        )

    def _candidates(self, alike: Sequence[_Alike], birth_date: str) -> Iterator[_Name]:
        """Yield the names that can reach SCORE_MIN, judged by how many words they share and by the year of birth."""
        once = twice = thrice = 0
        for _, names in alike:
            thrice |= twice & names
            twice |= once & names
            once |= names
        found = once & self._ones | (twice if len(alike) == 2 else twice & self._twos | thrice)
        if birth_date:
            found &= self._born_near(int(birth_date[:4]))
            found |= twice & _bits(self._by_day.get(birth_date, ())) if twice else 0
            if thrice and any(self._common.keys().isdisjoint(one.scores) for one in alike):
                found |= reduce(and_, (one.names for one in alike))
        while found:
            found ^= 1 << (number := found.bit_length() - 1)
            yield self._names[number]

    def _score(self, alike: Sequence[_Alike], name: _Name, entry: Entry, birth_date: str) -> float:
        """Pair each word with the most similar word of the listed name, in any order, and weigh what is left."""
        pairs = [
            (score, at, place)
            for at, one in enumerate(alike)
            for place, word in enumerate(name.words)
            if (score := one.scores.get(word))
        ]
        total, own, listed = 0.0, set(), set()
        for score, at, place in sorted(pairs, reverse=True):
            if at not in own and place not in listed:
                total += score
                own.add(at)
                listed.add(place)
        shorter, longer = sorted((len(alike), len(name.words)))
        count, for_birth = len(own), _birth_points(entry, birth_date)
        if count < min(shorter, 2 if for_birth == _SAME_DAY else 3):
            return 0.0
        points = total / count + _OTHER_WORD * (shorter - count) + (_WEAK_ALIAS if name.is_weak else 0)
        is_common = all(name.words[place] in self._common for place in listed)
        if count == 1 and longer > 1:
            points += _SINGLE_WORD
        elif longer > shorter:
            first_extra = _EXTRA_WORD_IF_COMMON if is_common and count == 2 else _EXTRA_WORD
            points += first_extra + _EXTRA_WORD * (longer - shorter - 1)
        # Anybody can give a false date of birth, so it does not outweigh a whole, unusual name.
        is_whole = count == longer > 2 and not is_common
        return points + (_OTHER_YEAR_IF_WHOLE if is_whole and for_birth == _OTHER_YEAR else for_birth)


def _bits(numbers: Iterable[int]) -> Bits:
    bits = 0
    for number in numbers:
        bits |= 1 << number
    return bits


def _keys(word: str) -> set[str]:
    """Return keys of which two words share one if they have the same consonants or differ by one letter."""
    keys = {UNVOWELLED + consonants(word)}
    if word[0] != UNVOWELLED:
        keys.add(word)
        if len(word) >= _TYPO_LETTERS_MIN:
            keys.update(word[:at] + word[at + 1 :] for at in range(len(word)))
    return keys


def _similarity(word: str, other: str) -> float:
    """Return 100 for equal words, less for probable spellings of the same name, and 0 for other words."""
    has_same_consonants = consonants(word) == consonants(other)
    if UNVOWELLED in (word[0], other[0]):
        return _UNVOWELLED_SCORE if has_same_consonants else 0.0
    letters = max(len(word), len(other))
    edits_max = (letters // 3 if letters > 3 else 0) if has_same_consonants else int(letters >= _TYPO_LETTERS_MIN)
    edits = OSA.distance(word, other, score_cutoff=edits_max)
    return 100 - (60 if has_same_consonants else 90) * edits / letters if edits <= edits_max else 0.0


def _birth_points(entry: Entry, birth_date: str) -> int:
    if not (birth_date and entry.born):
        return 0
    points, year = _OTHER_YEAR, int(birth_date[:4])
    for born in entry.born:
        if born.first <= birth_date <= born.last:
            points = max(points, _SAME_DAY if born.first == born.last else _SAME_YEAR)
        elif int(born.first[:4]) - 1 <= year <= int(born.last[:4]) + 1:
            points = max(points, _NEAR_YEAR)
    return points
