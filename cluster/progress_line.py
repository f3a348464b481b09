"""Draws the innermost progress bar on the terminal's last line, and erases it before anything else is printed.

Rich's live display is not used: it would redirect standard output to the bar's stream, and would have to be imported
even by commands that finish before a bar is shown.
"""

from __future__ import annotations

import contextlib
import os
import sys
import threading
import time
from collections.abc import Iterator
from typing import Any, TextIO

from kibubu_shared.admin import progress

DELAY_S = 1.0  # a command that ends sooner shows no bar
_REDRAW_S = 0.1
_CELLS, _PULSE_CELLS = 24, 4
_ERASE = "\r\x1b[K"


@contextlib.contextmanager
def drawn() -> Iterator[None]:
    if not sys.stderr.isatty() or os.environ.get("TERM") == "dumb":
        yield
        return
    line, ended, streams = _Line(sys.stderr), threading.Event(), (sys.stdout, sys.stderr)
    thread = threading.Thread(target=line.draw_until, args=(ended,), daemon=True)
    sys.stdout, sys.stderr = (_Erasing(stream, line) for stream in streams)
    progress.erasers.append(line.erase)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()
        progress.erasers.remove(line.erase)
        sys.stdout, sys.stderr = streams


def text_of(bar: progress.Bar, elapsed_s: float) -> str:
    if bar.total:
        cells, count = "#" * (_CELLS * min(bar.done, bar.total) // bar.total), f"{bar.done:,}/{bar.total:,}  "
    else:
        cells = "-" * (int(elapsed_s / _REDRAW_S) % (_CELLS - _PULSE_CELLS + 1)) + "#" * _PULSE_CELLS
        count = f"{bar.done:,}  " if bar.done else ""
    minutes, seconds = divmod(int(elapsed_s), 60)
    return f"[{cells:-<{_CELLS}}]  {count}{minutes}:{seconds:02}  {bar.label}"


class _Line:
    def __init__(self, terminal: TextIO) -> None:
        self._terminal = terminal
        self._is_drawn = False

    def draw_until(self, ended: threading.Event) -> None:
        ended.wait(DELAY_S)
        with contextlib.suppress(OSError):  # The work continues if the terminal is gone.
            while not ended.wait(_REDRAW_S):
                with progress.drawing:
                    self._draw()
            self.erase()

    def _draw(self) -> None:
        bars = list(progress.open_bars)
        if bars and all(bar.label for bar in bars):
            columns = os.get_terminal_size(self._terminal.fileno()).columns or 80
            self._write(text_of(bars[-1], time.monotonic() - bars[-1].start_s)[: columns - 1])

    def erase(self) -> None:
        if self._is_drawn:
            self._write("")

    def _write(self, text: str) -> None:
        self._is_drawn = bool(text)
        self._terminal.write(_ERASE + text)
        self._terminal.flush()


class _Erasing:
    def __init__(self, stream: TextIO, line: _Line) -> None:
        self._stream, self._line = stream, line

    def write(self, text: str) -> int:
        with progress.drawing:
            self._line.erase()
            return self._stream.write(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)
