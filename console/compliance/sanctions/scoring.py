"""This module decides whether one listed name may be a subject's name.

It asks two questions. The score says how alike the names and dates are. The evidence says how unlikely it is that they
agree by chance: as in Fellegi and Sunter's record linkage, each word counts for more bits the rarer it is on the lists.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from enum import Enum
from itertools import pairwise
from operator import itemgetter
from typing import NamedTuple

from rapidfuzz.distance import OSA, Indel

from console.compliance.sanctions.entries import Entry
from console.compliance.sanctions.names import UNVOWELLED, consonants

SCORE_MIN = 85  # of 100; a lower score opens no case
TYPO_LETTERS_MIN = 5  # in a shorter word, another consonant makes another name
COMMON_NAMES_MIN = 20  # a word in this many listed names identifies nobody
# The evidence that is needed with this many listed names, and how much less for each halving of the lists.
_EVIDENCE_BITS_MIN, _LONG_LISTS_NAMES, _PER_HALVING_BITS = 9.9, 20_000, 0.7
_UNVOWELLED_SCORE, _LOOSE_SCORE_MIN = 94.0, 50.0
_RARE_SCORE_MIN = 60  # If the dates neither agree nor are far apart, evidence may make up the rest.
# Points that are added to or taken from the mean similarity of the words.
_EXTRA_WORD, _EXTRA_WORD_IF_COMMON, _OTHER_WORD, _SINGLE_WORD, _WEAK_ALIAS = -5, -17, -17, -27, -15
_OTHER_YEAR_IF_WHOLE = -12
# The weights in bits were fitted on the tuning half of cluster/bench/sanctions.py.
_RESPELT_BITS, _PER_POINT_BITS = 17.2, 0.95
_LOOSE_BITS, _PER_LOOSE_POINT_BITS, _PER_LOOSE_LETTER_BITS = 9.9, 0.45, 1.06
_RARER_SPELLING_WEIGHT, _COMMON_WORD_WEIGHT = 0.86, 0.65
_UNLISTED_SPELLING_BITS, _OTHER_INITIAL_BITS = 3.5, 2.4
_SAME_SOUND_BITS, _OTHER_NAME_BITS = 2.3, 8.0
_RARE_WORD_BITS, _PER_RARE_LETTER_BITS = 2.3, 0.18  # Length adds little, because endings such as -enko are common.
_PER_WORD_BITS, _SHUFFLED_BITS = 2.08, 14.5
_UNPAIRED_BITS, _AT_END_BITS = 3.95, 11.0  # People omit a middle name more often than another.
_UNPAIRED_COMMON_WEIGHT = 0.38
_NEAR_YEAR_WORD_BITS = 3.3  # A near date costs this for each agreeing word after the second.
_WHOLE_UNDATED_BITS = 2.1  # for a name without an unpaired word, if the entry has no date of birth
_UNVERIFIED_BITS = 5.0  # given back if the date that contradicts the list is only the customer's word


class Birth(Enum):
    """How a date of birth agrees with an entry's, with the points and the bits that this is worth."""

    SAME_DAY = 15, 19.7
    SAME_YEAR = 10, 3.3  # or the listed day and month in the year beside it
    UNKNOWN = 0, 0.0
    NEAR_YEAR = -10, -0.4
    OTHER_YEAR = -25, -10.2

    def __init__(self, points: int, bits: float) -> None:
        self.points, self.bits = points, bits


class Word(NamedTuple):
    """One of a subject's words, with the listed words that resemble it and the set of names that contain those."""

    text: str
    scores: Mapping[str, float]
    names: int
    is_rare: bool  # none of those words is common


class ListedName(NamedTuple):
    words: tuple[str, ...]
    text: str
    is_weak: bool
    entry: int
    written: frozenset[str]  # the words of all the entry's names, as the list writes them


Pair = tuple[int, int, float]  # the places of a subject's word and of a listed word, and their similarity


class Scorer:
    def __init__(self, counts: Mapping[str, int], written_counts: Mapping[str, int], names_total: int) -> None:
        """`counts` gives the number of names with each word, and `written_counts` of entries with each written form."""
        self._counts, self._written_counts = counts, written_counts
        self._names_total = max(names_total, _LONG_LISTS_NAMES)
        self._bits_min = _EVIDENCE_BITS_MIN + _PER_HALVING_BITS * math.log2(max(names_total, 1) / self._names_total)

    def score(
        self,
        words: Sequence[Word],
        written: Mapping[str, str],
        name: ListedName,
        birth: Birth,
        *,
        is_dated: bool,
        is_verified: bool,
    ) -> float:
        """Return the score, or 0 if the agreement may well be chance. `written` has the subject's written forms.

        A subject without a date of birth needs no evidence, because nothing but the name could find that person.
        """
        rests_on_name = is_dated and birth in (Birth.UNKNOWN, Birth.NEAR_YEAR) and not name.is_weak
        pairs = _pairs(words, name)
        if pairs and (birth.points > 0 or (rests_on_name and (len(pairs) > 1 or words[pairs[0][0]].is_rare))):
            pairs = _with_loose_pair(words, name, pairs)
        shorter, longer = sorted((len(words), len(name.words)))
        if (count := len(pairs)) < min(shorter, 2 if birth is Birth.SAME_DAY else 3):
            return 0.0
        points = sum(score for _, _, score in pairs) / count + _OTHER_WORD * (shorter - count)
        is_common = all(self._counts[name.words[place]] >= COMMON_NAMES_MIN for _, place, _ in pairs)
        if count == 1 and longer > 1:
            points += _SINGLE_WORD
        elif longer > shorter:
            first_extra = _EXTRA_WORD_IF_COMMON if is_common and count == 2 else _EXTRA_WORD
            points += first_extra + _EXTRA_WORD * (longer - shorter - 1)
        # A document can be false too, so no date of birth outweighs a whole, unusual name.
        is_whole = count == longer > 1 and not is_common
        points += _OTHER_YEAR_IF_WHOLE if is_whole and birth is Birth.OTHER_YEAR else birth.points
        points += _WEAK_ALIAS if name.is_weak else 0
        if not is_dated or points < (_RARE_SCORE_MIN if rests_on_name and count > 1 else SCORE_MIN):
            return points
        bits = self._bits(words, name, pairs) + self._written_bits(words, written, name, pairs) + birth.bits
        if birth is Birth.NEAR_YEAR:
            bits -= _NEAR_YEAR_WORD_BITS * max(count - 2, 0)
        elif birth is Birth.UNKNOWN and count == longer:
            bits += _WHOLE_UNDATED_BITS
        elif birth is Birth.OTHER_YEAR and not is_verified:
            bits += _UNVERIFIED_BITS
        if points < SCORE_MIN:
            return SCORE_MIN if bits >= _EVIDENCE_BITS_MIN else 0.0
        return points if bits >= self._bits_min else 0.0

    def _bits(self, words: Sequence[Word], name: ListedName, pairs: Sequence[Pair]) -> float:
        own, places, _ = zip(*pairs, strict=True)
        # Where given names are few, strangers often differ only by one, so a common word costs more than a rare one.
        unpaired = [self._counts.get(word.text, 0) + 1 for at, word in enumerate(words) if at not in own]
        unpaired += [self._counts[word] for place, word in enumerate(name.words) if place not in places]
        bits = -sum(_UNPAIRED_BITS + _UNPAIRED_COMMON_WEIGHT * math.log2(count) for count in unpaired)
        bits -= _PER_WORD_BITS * len(pairs)
        bits -= _AT_END_BITS * (len({0, len(words) - 1} - {*own}) + len({0, len(name.words) - 1} - {*places}))
        if sum(first > second for first, second in pairwise((*places, places[0]))) > 1:  # not just the surname first
            bits -= _SHUFFLED_BITS
        for at, place, score in pairs:
            word, listed = words[at], name.words[place]
            count = self._counts[listed]
            if score == 100:
                bits += math.log2(self._names_total / count)
                bits += _RARE_WORD_BITS + _PER_RARE_LETTER_BITS * len(listed) if count < COMMON_NAMES_MIN else 0
                continue
            # A rare form of a common word is probably that word, and common words have the most spellings.
            fewer, more = sorted((count, self._counts.get(word.text, 0) + 1))
            bits += _RARER_SPELLING_WEIGHT * math.log2(more / fewer) + _COMMON_WORD_WEIGHT * math.log2(count)
            bits += 0 if word.text in self._counts else _UNLISTED_SPELLING_BITS  # probably a typing error
            letters, initials = min(len(word.text), len(listed)), {word.text[0], listed[0]}
            if len(initials - {UNVOWELLED}) > 1:
                bits -= _OTHER_INITIAL_BITS
            if listed in word.scores:
                bits += _RESPELT_BITS - _PER_POINT_BITS * (100 - score)
            else:
                bits += _LOOSE_BITS - _PER_LOOSE_POINT_BITS * (100 - score) - _PER_LOOSE_LETTER_BITS * letters
        return bits

    def _written_bits(
        self, words: Sequence[Word], written: Mapping[str, str], name: ListedName, pairs: Sequence[Pair]
    ) -> float:
        """Weigh the paired words that the subject writes differently from all of the entry's names.

        Shen and Chen have one common spelling, but if the lists write Shen for somebody else, Shen is probably another
        name. A long form that many entries use, such as Muhammad, is more probably a usual transliteration.
        """
        bits = 0.0
        for at, place, score in pairs:
            word, listed = words[at].text, name.words[place]
            form = written.get(word)
            if form is None or form in name.written or UNVOWELLED in (word[0], listed[0]):
                continue
            if score == 100:
                bits += _SAME_SOUND_BITS
            count = self._written_counts.get(form, 0)
            if count and (count < COMMON_NAMES_MIN or min(len(word), len(listed)) < TYPO_LETTERS_MIN):
                bits -= _OTHER_NAME_BITS
        return bits


def _pairs(words: Sequence[Word], name: ListedName) -> list[Pair]:
    """Pair each word with the most similar word of the listed name, and return the pairs in the subject's order."""
    close = [
        (at, place, one.scores[word])
        for at, one in enumerate(words)
        for place, word in enumerate(name.words)
        if word in one.scores
    ]
    if len(close) < 2:
        return close
    pairs, own, listed = list[Pair](), set[int](), set[int]()
    for at, place, score in sorted(close, key=itemgetter(2), reverse=True):
        if at not in own and place not in listed:
            pairs.append((at, place, score))
            own.add(at)
            listed.add(place)
    return sorted(pairs)


def _with_loose_pair(words: Sequence[Word], name: ListedName, pairs: list[Pair]) -> list[Pair]:
    """Add the most similar pair of the remaining words, if they share half of their letters."""
    own, listed, _ = zip(*pairs, strict=True)
    others = [
        (_loosely(one.text, word), at, place)
        for at, one in enumerate(words)
        if at not in own
        for place, word in enumerate(name.words)
        if place not in listed
    ]
    score, at, place = max(others, default=(0.0, 0, 0))
    return sorted([*pairs, (at, place, score)]) if score >= _LOOSE_SCORE_MIN else pairs


def similarity(word: str, other: str) -> float:
    """Return 100 for equal words, less for probable spellings of the same name, and 0 for other words."""
    has_same_consonants = consonants(word) == consonants(other)
    if UNVOWELLED in (word[0], other[0]):
        return _UNVOWELLED_SCORE if has_same_consonants else 0.0
    letters = max(len(word), len(other))
    edits_max = (letters // 3 if letters > 3 else 0) if has_same_consonants else int(letters >= TYPO_LETTERS_MIN)
    edits = OSA.distance(word, other, score_cutoff=edits_max)
    return 100 - (60 if has_same_consonants else 90) * edits / letters if edits <= edits_max else 0.0


def _loosely(word: str, other: str) -> float:
    if UNVOWELLED in (word[0], other[0]):
        word, other = consonants(word), consonants(other)
    return 100 * Indel.normalized_similarity(word, other)


def birth_of(entry: Entry, birth_date: str) -> Birth:
    """Return the best agreement with any of the entry's dates of birth."""
    if not (birth_date and entry.born):
        return Birth.UNKNOWN
    best, year = Birth.OTHER_YEAR, int(birth_date[:4])
    for born in entry.born:
        if born.first == birth_date == born.last:
            return Birth.SAME_DAY
        is_near = int(born.first[:4]) - 1 <= year <= int(born.last[:4]) + 1
        is_same_birthday = born.first == born.last and born.first[5:] == birth_date[5:]
        if born.first <= birth_date <= born.last or (is_near and is_same_birthday):
            best = Birth.SAME_YEAR
        elif is_near and best is Birth.OTHER_YEAR:
            best = Birth.NEAR_YEAR
    return best
