"""Knowing a language: finds a sentence, named in English, on a screen in that language."""

from __future__ import annotations

import re
from functools import cache

from ussd_edge.menu.words import Words

_GAPS = {"amount": r"[A-Z]{3}\s[0-9,.]+", "currency": "[A-Z]{3}", "time": "[0-9:]{5}"}


@cache
def _pattern(words: Words, sentence: str, around: str) -> re.Pattern[str]:
    """A page may end between any two words."""
    spaced = re.escape(words(sentence)).replace(r"\ ", r"\s")
    inner = re.sub(r"\\{(\w+)\\}", lambda gap: _GAPS.get(gap[1], "[^?]{1,60}?"), spaced)
    return re.compile(around.replace("...", inner), re.MULTILINE)


class Reading:
    """The pages of one screen that were turned so far."""

    def __init__(self, words: Words, page: str, before: Reading | None = None) -> None:
        self._words = words
        body, more, _ = page.partition(f"\n98 {words('More')}")
        self.text: str = f"{before.text}\n{body}" if before else body
        self.pages: int = before.pages + 1 if before else 1
        self.has_more = bool(more)

    def says(self, *sentences: str) -> bool:
        return any(self._find(one, r"(?:^|[.?:] )...") for one in sentences)

    def asks(self, prompt: str) -> bool:
        above_a_list = self._words.say("{prompt}, or choose:", prompt=self._words(prompt))
        return bool(self._find(prompt, "^...$")) or above_a_list in self.text.split("\n")

    def key_of(self, *items: str) -> str:
        """That of the first one that is offered; "" = none is."""
        return next((found[1] for one in items if (found := self._find(one, r"^(\d+) ...$"))), "")

    def key_beside(self, text: str) -> str:
        found = re.search(rf"^(\d+):? .*{re.escape(text)}", self.text, re.MULTILINE)
        return found[1] if found and text else ""

    def shows(self, *figures: str) -> bool:
        return set(figures) - {""} <= set(re.findall(r"\+?\d(?:[\d,.]*\d)?", self.text))

    @property
    def is_wrong_pin(self) -> bool:
        return any(self._words.wrong_pin(left) in self.text for left in (1, 2))

    def _find(self, sentence: str, around: str) -> re.Match[str] | None:
        return _pattern(self._words, sentence, around).search(self.text)
