"""Tracks the progress of long-running work. cluster/command_tree.py draws it as a bar on a terminal.

Every command has a bar with its own name. Work that can name or count its steps opens another bar, which is shown
instead.
"""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Iterable, Iterator

Say = Callable[[str], None]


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
    """Open a progress bar for the duration of the block. Nothing is drawn unless standard error is a terminal."""
    open_bars.append(opened := Bar(label, total))
    try:
        yield opened
    finally:
        open_bars.remove(opened)


def counted[Item](label: str, items: Iterable[Item], total: int | None = None) -> Iterator[Item]:
    with bar(label, total) as opened:
        for item in items:
            yield item
            opened.advance()


@contextlib.contextmanager
def paused() -> Iterator[None]:
    """Hide the progress bar, for example during a prompt or while another program uses the terminal."""
    with bar(""):
        with drawing:
            for erase in erasers:
                erase()
        yield
