"""Runs the background integrity scan, which repeatedly reads all stored data at a limited rate.

Passes start a minimum time apart, so that a small ledger is not rescanned constantly. A second thread of this kind
builds missing daily totals (node/storage/books/day_backfill.py).
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Protocol

from node.service import sources
from node.storage.books.scrub import STEP_BYTES


class Steps(Protocol):
    def step(self) -> int:
        """Process about `STEP_BYTES` of data. Return 0 when a pass is complete."""
        ...


class ScrubThread:
    """A thread that runs a scan at a limited rate.

    If the scan fails, `on_damage` is called once on this thread, and must end the process.
    """

    def __init__(
        self, scrubber: Steps, bytes_per_s: float, pass_s_min: float, on_damage: Callable[[BaseException], None]
    ) -> None:
        self._scrubber, self._on_damage = scrubber, on_damage
        self._pause_s, self._pass_s_min = STEP_BYTES / bytes_per_s, pass_s_min
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name="kibubu-scrub", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._stopping.set()
        self._thread.join()

    def _run(self) -> None:
        try:
            pass_began_s = sources.monotonic()
            while not self._stopping.is_set():
                step_began_s = sources.monotonic()
                next_s = step_began_s + self._pause_s
                if not self._scrubber.step():
                    next_s = pass_began_s = max(next_s, pass_began_s + self._pass_s_min)
                self._stopping.wait(max(0.0, next_s - sources.monotonic()))
        except BaseException as error:
            self._on_damage(error)
