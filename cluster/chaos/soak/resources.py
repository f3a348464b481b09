"""Samples each process's memory and open files and each ledger's unused space, and checks that they level off."""

from __future__ import annotations

import contextlib
import re
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

import psutil

from cluster.chaos.monitors import Monitor, memory_bytes
from kibubu_client.proxies import open_cluster_url
from kibubu_shared.admin.layout import NODE_IDS, Layout
from kibubu_shared.admin.nodes import processes

SAMPLE_EVERY_S = 2.0
JUDGED_FROM_S = 1_200  # In a shorter run, the caches are still filling.
MEMORY, OPEN_FILES, UNUSED_SPACE = "memory in MiB", "open files", "unused ledger space in MiB"
GROWTH_SHARE_MAX = 0.1
GROWTH_ALLOWED = {MEMORY: 16, OPEN_FILES: 10, UNUSED_SPACE: 16}  # in addition to the share
_UNUSED = re.compile(r"^kibubu_ledger_unused_bytes (\S+)$", re.MULTILINE)
Series = list[tuple[float, float]]  # monotonic seconds, and the value


@dataclass(frozen=True, slots=True)
class Level:
    """The highest value of one resource of one process, in the middle third and in the last third of a run."""

    process: str
    resource: str
    middle: float
    last: float

    @property
    def keeps_growing(self) -> bool:
        return self.last > self.middle * (1 + GROWTH_SHARE_MAX) + GROWTH_ALLOWED[self.resource]

    def __str__(self) -> str:
        return (
            f"{self.process}, {self.resource}: at most {self.middle:,.0f} in the middle third, and {self.last:,.0f} in "
            "the last"
        )


def level_of(process: str, resource: str, series: Series, start_s: float, end_s: float) -> Level:
    def highest(third: int) -> float:
        low_s, high_s = (start_s + (end_s - start_s) * part / 3 for part in (third, third + 1))
        return max((value for at_s, value in series if low_s <= at_s <= high_s), default=0.0)

    return Level(process, resource, highest(1), highest(2))


def check_restarts(pids: Mapping[str, set[int]], kills: Mapping[str, int]) -> Iterator[str]:
    """Yield a problem for each process that was restarted more often than it was killed, which means a crash."""
    for name, seen in pids.items():
        if len(seen) - 1 > kills.get(name, 0):
            yield f"{name} was restarted {len(seen) - 1} times, but killed only {kills.get(name, 0)} times"


class ResourceMonitor(Monitor):
    def __init__(self, layout: Layout, names: Sequence[str]) -> None:
        super().__init__("resource-watch", SAMPLE_EVERY_S)
        self._layout, self._names = layout, names
        self._series: dict[tuple[str, str], Series] = defaultdict(list)
        self.pids: dict[str, set[int]] = defaultdict(set)  # every process that has run under each name

    def levels(self, start_s: float, end_s: float) -> list[Level]:
        return [level_of(*name, series, start_s, end_s) for name, series in sorted(self._series.items())]

    def _look(self) -> None:
        for name in self._names:
            with contextlib.suppress(psutil.Error, OSError):  # The process has just been killed.
                for resource, value in self._sample(name):
                    self._series[name, resource].append((time.monotonic(), value))

    def _sample(self, name: str) -> Iterable[tuple[str, float]]:
        if (process := processes.find_process(self._layout.pid_file(name))) is None:
            return
        self.pids[name].add(process.pid)
        yield MEMORY, memory_bytes(self._layout, name) / 2**20
        yield OPEN_FILES, process.num_fds()
        if name in NODE_IDS:
            with open_cluster_url(f"http://{self._layout.metrics_address(name)}/metrics", timeout_s=2) as page:
                for unused in _UNUSED.findall(page.read().decode()):
                    yield UNUSED_SPACE, float(unused) / 2**20
