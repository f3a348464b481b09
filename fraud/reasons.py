"""Turns the reason codes that the ledger stores with a fraud score into readable phrases."""

from __future__ import annotations

from collections.abc import Iterable

from fraud.words import WORDS
from node.ledger.features import FEATURE_NAMES

__all__ = ["WORDS", "in_words"]


def in_words(reasons: Iterable[int]) -> list[str]:
    """Return a phrase for each reason code. A code is a feature's number + 1; 0 and unknown codes are skipped."""
    names = (FEATURE_NAMES[number - 1] for number in reasons if 0 < number <= len(FEATURE_NAMES))
    return [WORDS.get(name, name.replace("_", " ")) for name in names]
