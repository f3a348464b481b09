"""This module splits a view into pages that fit a gateway's screen size.

`98` shows the next page, and a key has the same meaning on every page.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from functools import lru_cache

from msgspec import Struct

from ussd_edge.menu.fields import CHOICE, Field
from ussd_edge.menu.marks import Input
from ussd_edge.septets import SCREEN_SEPTETS_MAX, is_basic, length, shortened

NEXT = "98"
_UNBROKEN_SEPTETS_MAX = 60  # list lines are shorter than this, and are never split
# The places at which a longer line may break, best first: after a sentence, then between words.
_BREAKS = (re.compile(r"(?<=[.?:]) "), re.compile(r"(?<![A-Z]{3}) "), re.compile(" "))


class View(Struct, frozen=True, gc=False):
    """The whole content of one step, in the GSM alphabet. `prompt` and `keys` are repeated on each page."""

    lines: tuple[str, ...]
    keys: tuple[str, ...] = ()
    prompt: str = ""
    outcome: str = "continue"
    ends: bool = False
    takes_next: bool = False  # 98 is a valid input here, such as an amount, so it cannot turn a page


class Screen(Struct, gc=False):
    text: str
    ends: bool
    outcome: str  # for the metrics: "continue", or how the session ended
    path: tuple[Input, ...] = ()  # the inputs that led here, without PINs
    language: str = ""
    depth: int = 0  # how many inputs would be lost if the session dropped
    recap: str = ""  # says at the next dial whether money moved
    expected: Field = CHOICE  # the next input's field, set only for session_position.py
    measured_text: str = ""  # the text as `pages` returned it, which need not be measured again

    @property
    def fitted(self) -> str:
        """The text in the GSM alphabet, cut to the size of one screen."""
        return self.text if self.text is self.measured_text else shortened(self.text, SCREEN_SEPTETS_MAX)


def pages(view: View, more: str, septets_max: int) -> Sequence[str]:
    """Return the pages of a view, at least one. The key for the main menu is left out where that saves a page."""
    whole = "\n".join(filter(None, (*view.lines, view.prompt, *view.keys)))
    if len(whole) <= septets_max and "\n\n" not in f"\n{whole}\n" and is_basic(whole):
        return (whole,)
    return _fitted_pages(view, more, septets_max)


@lru_cache(maxsize=256)  # long menus are the same for every phone, and a step often measures its screen twice
def _fitted_pages(view: View, more: str, septets_max: int) -> Sequence[str]:
    lines = [line for text in view.lines for line in text.split("\n") if line]
    prompt = [view.prompt] if view.prompt else []
    for keys in (view.keys, view.keys[:1]):
        whole = "\n".join([*lines, *prompt, *keys])
        if len(whole) <= septets_max and length(whole) <= septets_max:
            return (whole,)
    if view.takes_next:
        return (_last_sentences("\n".join([*lines, *prompt]), septets_max),)
    footer, more_line = "".join(f"\n{line}" for line in (*prompt, *view.keys)), f"\n{NEXT} {more}"
    *first, last = _filled(lines, septets_max - length(footer), length(more_line))
    return (*(body + more_line + footer for body in first), last + footer)


def _filled(lines: list[str], room: int, more_septets: int) -> Iterator[str]:
    """Yield the body of each page. All but the last leave `more_septets` free."""
    pieces = [piece for line in lines for piece in _pieces("\n", line, room - more_septets)]
    sizes = [length(piece) for piece in pieces]
    start, used, left = 0, -1, sum(sizes)  # a page's first separator is not shown
    for at, size in enumerate(sizes):
        if used + left > room and used + size > room - more_septets:
            yield "".join(pieces[start:at])[1:]
            start, used = at, -1
        used, left = used + size, left - size
    yield "".join(pieces[start:])[1:]


def _pieces(separator: str, text: str, room: int, level: int = 0) -> Iterator[str]:
    """Yield parts of the text that each fit a page, each with the separator before it."""
    if length(text) <= (room if level else min(room, _UNBROKEN_SEPTETS_MAX)):
        yield separator + text
    elif level == len(_BREAKS):
        raise ValueError("prompt and keys leave no room for a word")
    else:
        for at, part in enumerate(_BREAKS[level].split(text)):
            yield from _pieces(" " if at else separator, part, room, level + 1)


def _last_sentences(text: str, septets_max: int) -> str:
    """Drop sentences from the start until the text fits.

    A refusal gives the reason, then the options, then the prompt, and the reason is the least necessary.
    """
    while length(text) > septets_max and (found := re.search(r"[.?][ \n]", text)):
        text = text[found.end() :]
    return shortened(text, septets_max)
