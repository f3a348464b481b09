"""An event loop for which no time passes while the process waits for a processor.

A leader gives a payment five seconds. On a busy machine a search may be kept waiting for longer than that, and would
take the unknown outcome for a fault. A payment that really hangs still runs into the limit.
"""

import asyncio
import selectors
import time
from collections.abc import Coroutine
from typing import Any


class _Selector(selectors.DefaultSelector):
    slept_s = 0.0  # of the loop's own will

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        began_s = time.monotonic()
        ready = super().select(timeout)
        self.slept_s += min(time.monotonic() - began_s, timeout or 0.0)
        return ready


class _Loop(asyncio.SelectorEventLoop):
    def __init__(self) -> None:
        self._waits = _Selector()
        super().__init__(self._waits)

    def time(self) -> float:
        return time.process_time() + self._waits.slept_s


def run[T](work: Coroutine[Any, Any, T]) -> T:
    with asyncio.Runner(loop_factory=_Loop) as runner:
        return runner.run(work)
