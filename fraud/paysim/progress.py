"""Prints occasional progress lines during a long read, in a form that suits both terminals and log files."""

from __future__ import annotations

import time
from collections.abc import Callable

EVERY_S = 30.0


class Progress:
    """A progress reporter. Call it with the number of rows just processed; it prints at most every EVERY_S seconds."""

    def __init__(
        self, echo: Callable[[str], None], what: str, total: int = 0, monotonic: Callable[[], float] = time.monotonic
    ) -> None:
        self._echo, self._what, self._monotonic = echo, what, monotonic
        self._of = f" of {total:,}" if total else ""
        self._done, self._last_line_s = 0, monotonic()

    def __call__(self, rows: int) -> None:
        self._done += rows
        if self._monotonic() - self._last_line_s >= EVERY_S:
            self._echo(f"{self._what} {self._done:,}{self._of} rows")
            self._last_line_s = self._monotonic()
