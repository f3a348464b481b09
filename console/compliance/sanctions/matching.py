"""This module finds the list entries that may be a given person or business.

Comparing every customer with every name would take hours. Instead, each distinct word is compared once with the few
listed words that have the same consonants or differ by one letter. Only names that share enough words are scored.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import cache, lru_cache, reduce
from itertools import pairwise
from operator import and_, or_
from typing import NamedTuple

from console.compliance.sanctions import scoring
from console.compliance.sanctions.entries import PHONE_DIGITS_MIN, Entry, id_form
from console.compliance.sanctions.names import UNVOWELLED, consonants, exact_forms, joined, readings_of, written_forms
from console.compliance.sanctions.scoring import SCORE_MIN, ListedName, Scorer, Word, birth_of, similarity

_CACHED_WORDS_MAX = 1 << 15
_NUMBER_ALONE = 90
Words = tuple[str, ...]
Bits = int  # a set of listed names, with one bit for each, which is the fastest kind of set to intersect


class Subject(NamedTuple):
    """Somebody to screen. Only `names` is needed."""

    names: tuple[str, ...]
    birth_date: str = ""
    id_number: str = ""
    is_person: bool = False  # if so, organisations cannot match
    is_verified: bool = False  # somebody has seen the date of birth on a document
    phones: tuple[str, ...] = ()


class Listed(NamedTuple):
    list_name: str
    entry: Entry


class Match(NamedTuple):
    listed: Listed
    score: int
    listed_name: str  # the name or alias that is most alike; empty if only a number matches
    has_same_phone: bool = False


class Matcher:
    """An index of all lists. It never changes, and may be used from several threads."""

    def __init__(self, listed: Iterable[Listed]) -> None:
        self._listed, self._names = list(listed), list[ListedName]()
        self._by_id: dict[str, list[int]] = defaultdict(list)
        self._by_phone: dict[str, list[tuple[str, int]]] = defaultdict(list)  # by the last digits
        self._by_exact: dict[str, list[tuple[str, int]]] = defaultdict(list)
        self._by_range: dict[tuple[int, int], list[int]] = defaultdict(list)  # dates of birth that name no day
        self._by_birthday: dict[str, Bits] = defaultdict(int)  # by the month and the day
        self._by_years: dict[tuple[int, int], list[int]] = defaultdict(list)
        self._by_word: dict[str, list[int]] = defaultdict(list)
        self._by_key: dict[str, list[str]] = defaultdict(list)
        self._splits: dict[str, Words] = {}  # two neighbouring words, by their spelling as one word
        self._written_counts = Counter[str]()
        for number, (_, entry) in enumerate(self._listed):
            self._add(number, entry)
        for word in self._by_word:
            for key in _keys(word):
                self._by_key[key].append(word)
        counts = {word: len(names) for word, names in self._by_word.items()}
        self._common = {word: _bits(self._by_word[word]) for word in counts if counts[word] >= scoring.COMMON_NAMES_MIN}
        self._ones, self._twos = (
            _bits(at for at, name in enumerate(self._names) if len(name.words) == count) for count in (1, 2)
        )
        self._repeating = _bits(at for at, name in enumerate(self._names) if len({*name.words}) < len(name.words))
        self._alike = lru_cache(_CACHED_WORDS_MAX)(self._find_alike)
        self._born = cache(self._find_born)
        self._scorer = Scorer(counts, self._written_counts, len(self._names))

    def _add(self, number: int, entry: Entry) -> None:
        for id_number in entry.id_numbers:
            self._by_id[id_number].append(number)
        texts = (entry.name, *entry.aliases, *entry.weak_aliases)
        written = frozenset(form for text in texts for _, form in written_forms(text))
        self._written_counts.update(written)
        for phone in entry.phones:
            self._by_phone[phone[-PHONE_DIGITS_MIN:]].append((phone, number))
        for text, form in [(one, form) for one in texts for form in exact_forms(one)]:
            self._by_exact[form].append((text, number))
        for text, words in [(one, reading) for one in texts for reading in sorted(readings_of(one))]:
            for word in set(words):
                self._by_word[word].append(len(self._names))
            for born in entry.born:
                if born.first == born.last:
                    self._by_birthday[born.first[5:]] |= 1 << len(self._names)
                else:
                    self._by_range[int(born.first[:4]), int(born.last[:4])].append(len(self._names))
            for span in [(int(born.first[:4]), int(born.last[:4])) for born in entry.born] or [(0, 9999)]:
                self._by_years[span].append(len(self._names))
            self._splits.update((joined(first + second), (first, second)) for first, second in pairwise(words))
            self._names.append(ListedName(words, text, text in entry.weak_aliases, number, written))

    def matches(self, subject: Subject) -> list[Match]:
        """Return the entries that match the subject's name, ID number or phone number, best first."""
        best: dict[int, tuple[float, str]] = {}
        for number, score, text in self._by_name(subject):
            if self._listed[number].entry.is_person or not subject.is_person:
                best[number] = max((score, text), best.get(number, (0, "")))
        by_id = self._by_id.get(id_form(subject.id_number), ()) if subject.id_number else ()
        by_phone = [
            number
            for own in subject.phones
            for phone, number in self._by_phone.get(own[-PHONE_DIGITS_MIN:], ())
            if own.endswith(phone) or phone.endswith(own)
        ]
        for number in {*by_id, *by_phone}:
            best[number] = (100, best[number][1]) if number in best else (_NUMBER_ALONE, "")
        found = (
            Match(self._listed[one], min(int(score), 100), text, one in by_phone) for one, (score, text) in best.items()
        )
        return sorted(found, key=lambda one: (-one.score, one.listed.list_name, one.listed.entry.reference))

    def _by_name(self, subject: Subject) -> Iterator[tuple[int, float, str]]:
        """Yield the entry, the score and the text of each listed name that matches."""
        birth_date = subject.birth_date
        for form in {form for name in subject.names for form in exact_forms(name)}:
            for text, number in self._by_exact.get(form, ()):
                # Only a verified date of birth that contradicts the list can hide an exact name.
                birth = birth_of(self._listed[number].entry, birth_date)
                if birth.points >= 0 or not subject.is_verified:
                    yield number, SCORE_MIN, text
        for text in subject.names:
            yield from self._by_words(text, subject)

    def _by_words(self, text: str, subject: Subject) -> Iterator[tuple[int, float, str]]:
        """Yield the listed names whose words match those of one of the subject's names."""
        birth_date, written = subject.birth_date, dict(written_forms(text))
        for words in {one for reading in readings_of(text) for one in self._spellings(reading)}:
            alike = [self._alike(word) for word in words]
            for name in self._candidates(alike, birth_date):
                birth = birth_of(self._listed[name.entry].entry, birth_date)
                score = self._scorer.score(
                    alike, written, name, birth, is_dated=bool(birth_date), is_verified=subject.is_verified
                )
                if score >= SCORE_MIN:
                    yield name.entry, score, name.text

    def _spellings(self, words: Words) -> Iterator[Words]:
        """Yield the words, and the forms in which two of them are one, or one is two, as in some listed name."""
        yield words
        for at, word in enumerate(words):
            if word in self._splits:
                yield (*words[:at], *self._splits[word], *words[at + 1 :])
            if at and (both := joined(words[at - 1] + word)) in self._by_word:
                yield (*words[: at - 1], both, *words[at + 1 :])

    def _find_alike(self, word: str) -> Word:
        near = {other for key in _keys(word) for other in self._by_key.get(key, ())}
        scores = {other: score for other in near if (score := similarity(word, other))}
        names = reduce(or_, map(self._with_word, scores), 0)
        return Word(word, scores, names, self._common.keys().isdisjoint(scores))

    def _with_word(self, word: str) -> Bits:
        return self._common.get(word) or _bits(self._by_word[word])

    def _with_two_of(self, words: set[str]) -> Bits:
        """Return the names that may have these words in two places."""
        once, twice = 0, self._repeating
        for names in map(self._with_word, words):
            twice |= once & names
            once |= names
        return twice

    def _find_born(self, year: int) -> tuple[Bits, Bits]:
        """Return the names that may be born in or beside this year, and those whose listed range includes it."""
        near, within = (
            _bits(at for (first, last), names in spans.items() if first - slack <= year <= last + slack for at in names)
            for spans, slack in ((self._by_years, 1), (self._by_range, 0))
        )
        return near, within

    def _candidates(self, alike: Sequence[Word], birth_date: str) -> Iterator[ListedName]:
        """Yield the names that can reach SCORE_MIN, judged by how many words they share and by the year of birth."""
        once = twice = thrice = rare = 0
        for _, _, names, is_rare in alike:
            thrice |= twice & names
            twice |= once & names
            once |= names
            if is_rare:
                rare |= names
        listed = [word for one in alike for word in one.scores]
        if len(distinct := set(listed)) < len(listed):  # Otieno and Atieno cannot both pair with one listed Otieno.
            twice &= self._with_two_of(distinct)
            thrice &= twice
        found = once & self._ones | (twice if len(alike) == 2 else twice & self._twos | thrice)
        if birth_date:
            near, within = self._born(int(birth_date[:4]))
            found &= near
            found |= within & (once if len(alike) == 2 else once & self._twos | twice)  # One pair may be loose.
            found |= near & (rare if len(alike) == 2 else rare & self._twos | twice)
            found |= once & near & self._by_birthday.get(birth_date[5:], 0)
            if twice and any(one.is_rare for one in alike):
                found |= reduce(and_, (one.names for one in alike), self._twos if len(alike) == 2 else thrice)
        while found:
            found ^= 1 << (number := found.bit_length() - 1)
            yield self._names[number]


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
        if len(word) >= scoring.TYPO_LETTERS_MIN:
            keys.update(word[:at] + word[at + 1 :] for at in range(len(word)))
    return keys
