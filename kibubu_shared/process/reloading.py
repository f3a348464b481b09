"""Reloads certificates and keys while a process runs. The files are checked every second, and at once on SIGHUP."""

from __future__ import annotations

import contextlib
import logging
import queue
import signal
import threading
from collections.abc import Iterable
from typing import Protocol

from prometheus_client import CollectorRegistry
from prometheus_client.core import GaugeMetricFamily, Metric

RELOAD_EVERY_S = 1.0
_log = logging.getLogger("kibubu.process")


class Reloadable(Protocol):
    problem: str  # why the files on disk were rejected; empty if they are in use

    def reload(self) -> None: ...


def survive_sighup() -> None:
    """Make SIGHUP harmless until a `Reloader` starts. Unlike SIG_IGN, a handler is not inherited by child processes."""
    signal.signal(signal.SIGHUP, lambda *_: None)


class Reloader:
    """A background thread that reloads files, so that a slow disk delays no call. It is also a metrics collector."""

    def __init__(self, **by_setting: Reloadable | None) -> None:
        self._files = {setting: one for setting, one in by_setting.items() if one is not None}
        self._signals: queue.SimpleQueue[int] = queue.SimpleQueue()  # SimpleQueue is safe to use in a signal handler

    def start(self, registry: CollectorRegistry) -> None:
        """Start reloading for the rest of the process's life. Call this from the main thread."""
        registry.register(self)
        signal.signal(signal.SIGHUP, lambda number, _: self._signals.put(number))
        threading.Thread(target=self._run, name="reloader", daemon=True).start()

    def _run(self) -> None:
        while True:
            is_signalled = False
            with contextlib.suppress(queue.Empty):
                is_signalled = bool(self._signals.get(timeout=RELOAD_EVERY_S))
            for one in self._files.values():
                one.reload()
            if is_signalled:
                problems = "; ".join(one.problem for one in self._files.values() if one.problem)
                _log.info("SIGHUP: %s", problems or "the certificates and keys on the disk are in use")

    def collect(self) -> Iterable[Metric]:
        refused = GaugeMetricFamily(
            "kibubu_file_refused", "1 if a replaced certificate or key was rejected", labels=["setting"]
        )
        for setting, one in self._files.items():
            refused.add_metric([setting], bool(one.problem))
        yield refused
