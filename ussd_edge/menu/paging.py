"""Fits what is to be said to a gateway's screens: as much as there is room for, then `98` for more. Nothing is cut, and
a key means the same on every page."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import lru_cache

from msgspec import Struct

from ussd_edge.menu.marks import Input
from ussd_edge.septets import SCREEN_SEPTETS_MAX, length, shortened

NEXT = "98"
_UNBROKEN_SEPTETS_MAX = 60  # the lines of a list are shorter, and stay whole
# Where a longer line may break, best first: behind a sentence, then between words.
_BREAKS = (re.compile(r"(?<=[.?:]) "), re.compile(r"(?<![A-Z]{3}) "), re.compile(" "))


class View(Struct, frozen=True, gc=False):
    """All that a step has to say, in GSM text. `prompt` and `keys` stand on each page."""

    lines: tuple[str, ...]
    keys: tuple[str, ...] = ()
    prompt: str = ""
    outcome: str = "continue"
    ends: bool = False
    takes_next: bool = False  # 98 is an answer here, an amount for one, so it cannot turn a page


@dataclass(slots=True)
class Screen:
    text: str
    ends: bool
    outcome: str  # for the metrics: continue, or how it ended
    path: tuple[Input, ...] = field(default=(), compare=False)  # the inputs that led here, without PINs
    language: str = ""
    depth: int = 0  # how many of them would be lost if the session dropped
    recap: str = ""  # whether money moved, for the next dial

    @property
    def fitted(self) -> str:
        """The text as every phone can show it, within one screen."""
        return shortened(self.text, SCREEN_SEPTETS_MAX)


@lru_cache(maxsize=256)  # menus are the same for every phone, and a step often measures its screen twice
def pages(view: View, more: str, septets_max: int) -> Sequence[str]:
    """Return the pages of a view, at least one. The key for the main menu is left out where that saves a page."""
    whole = "\n".join(filter(None, (*view.lines, view.prompt, *view.keys)))
    if len(whole) <= septets_max and "\n\n" not in f"\n{whole}\n" and length(whole) <= septets_max:
        return (whole,)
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
    """The pages' bodies; all but the last leave `more_septets` free."""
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
    """Parts that each fit a page, with the separator that stands before them."""
    if length(text) <= (room if level else min(room, _UNBROKEN_SEPTETS_MAX)):
        yield separator + text
    elif level == len(_BREAKS):
        raise ValueError("prompt and keys leave no room for a word")
    else:
        for at, part in enumerate(_BREAKS[level].split(text)):
            yield from _pieces(" " if at else separator, part, room, level + 1)


def _last_sentences(text: str, septets_max: int) -> str:
    """A refusal gives its reason first, then what is possible, then the prompt: the reason can be spared best."""
    while length(text) > septets_max and (found := re.search(r"[.?][ \n]", text)):
        text = text[found.end() :]
    return shortened(text, septets_max)
