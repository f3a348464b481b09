"""This module runs additional worker processes of one edge, which share its port and its session store.

The first process starts the others, and serves the sum of all their USSD metrics. If any process exits, all of them
exit, so that the service manager sees one service that is either complete or stopped.
"""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Iterable
from multiprocessing.connection import Connection

import msgspec
from prometheus_client import CollectorRegistry
from prometheus_client.core import Metric

from kibubu_shared.process.http import STOP_S

# set in an additional worker: the descriptor of its link to the first process, and the port
_VARIABLE = "KIBUBU_EDGE_WORKER"
_ANSWER_S_MAX = 2.0
_Sample = tuple[str, str, dict[str, str], float]  # the metric, and its sample's name, labels and value


def port_of_worker() -> int:
    """Return the port to share if this process is an additional worker, and otherwise 0."""
    return int(os.environ.get(_VARIABLE, ":0").partition(":")[2])


def report_to_first(metrics: CollectorRegistry) -> None:
    """In an additional worker, answer the first process's requests for metrics, and stop when that process exits."""
    link = Connection(int(os.environ[_VARIABLE].partition(":")[0]))

    def report() -> None:
        try:
            while link.recv_bytes():
                link.send_bytes(msgspec.json.encode(_samples(metrics)))
        except EOFError, OSError:
            os.kill(os.getpid(), signal.SIGTERM)

    threading.Thread(target=report, name="worker-metrics", daemon=True).start()


class Workers:
    """The first process's handle on the additional workers. It is also the collector of the summed metrics."""

    def __init__(self, own_metrics: CollectorRegistry) -> None:
        self._own_metrics = own_metrics
        self._started: list[tuple[subprocess.Popen[bytes], Connection]] = []
        self._asking = threading.Lock()  # each scrape runs on a thread of its own

    def start(self, count: int, port: int) -> None:
        for _ in range(count):
            own, theirs = socket.socketpair()
            with theirs:
                process = subprocess.Popen(
                    [sys.executable, "-m", "ussd_edge", *sys.argv[1:]], pass_fds=[theirs.fileno()],
                    env=os.environ | {_VARIABLE: f"{theirs.fileno()}:{port}"},
                )  # fmt: skip
            self._started.append((process, Connection(own.detach())))

    def has_lost_one(self) -> bool:
        return any(process.poll() is not None for process, _ in self._started)

    def terminate(self) -> None:
        for process, _ in self._started:
            process.terminate()

    def wait(self) -> None:
        for process, _ in self._started:
            try:
                process.wait(STOP_S + _ANSWER_S_MAX)
            except subprocess.TimeoutExpired:
                process.kill()

    def collect(self) -> Iterable[Metric]:
        """Return the summed metrics.

        Raises OSError if a worker does not answer, because a sum without it would look like a counter reset.
        """
        samples = _samples(self._own_metrics)
        for _, link in self._started:
            with self._asking:
                samples += _ask_worker(link)
        sums: dict[tuple[str, str, tuple[tuple[str, str], ...]], float] = {}
        for metric, name, labels, value in samples:
            key = (metric, name, tuple(labels.items()))
            sums[key] = sums.get(key, 0.0) + value
        metrics = {one.name: Metric(one.name, one.documentation, one.type) for one in self._own_metrics.collect()}
        for (metric, name, pairs), value in sums.items():
            metrics[metric].add_sample(name, dict(pairs), value)
        return metrics.values()


def _ask_worker(link: Connection) -> list[_Sample]:
    while link.poll():  # a late answer to an earlier request
        link.recv_bytes()
    link.send_bytes(b"?")
    if not link.poll(_ANSWER_S_MAX):
        raise TimeoutError("a worker did not report its metrics")
    return msgspec.json.decode(link.recv_bytes(), type=list[_Sample])


def _samples(metrics: CollectorRegistry) -> list[_Sample]:
    return [(metric.name, one.name, one.labels, one.value) for metric in metrics.collect() for one in metric.samples]
