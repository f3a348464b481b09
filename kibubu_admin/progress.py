"""How long-running work reports its progress: a line at a time, and on a terminal by a bar (cluster/progress_line.py).

Every command has a bar under its own name. Work that can name or count its steps opens another, which takes its place.
"""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from typing import TypeVar

Say = Callable[[str], None]
_Item = TypeVar("_Item")


class Bar:
    def __init__(self, label: str, total: int | None) -> None:
        self.label, self.total, self.done = label, total, 0
        self.start_s = time.monotonic()

    def advance(self, steps: int = 1) -> None:
        self.done += steps

    def update(self, done: int, total: int) -> None:
        self.done, self.total = done, total


open_bars: list[Bar] = []
erasers: list[Callable[[], None]] = []
drawing = threading.RLock()


@contextlib.contextmanager
def bar(label: str, total: int | None = None) -> Iterator[Bar]:
    """Costs nothing and shows nothing where standard error is no terminal."""
    open_bars.append(opened := Bar(label, total))
    try:
        yield opened
    finally:
        open_bars.remove(opened)


def counted(label: str, items: Iterable[_Item], total: int | None = None) -> Iterator[_Item]:
    with bar(label, total) as opened:
        for item in items:
            yield item
            opened.advance()


@contextlib.contextmanager
def paused() -> Iterator[None]:
    """While a person is asked, another program has the terminal, or the command only listens."""
    with bar(""):
        with drawing:
            for erase in erasers:
                erase()
        yield
