"""Gives faults control of the cluster under test, and monitors its leader and each process's memory.

Faults use it to find the leader, to stop and start nodes, and to await recovery.
"""

from __future__ import annotations

import bisect
import contextlib
import dataclasses
import os
import shutil
import subprocess
import threading
import time
from collections import defaultdict
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from random import Random

import psutil

from cluster.chaos.history import Event
from cluster.chaos.network import Network
from cluster.chaos.testbed import ChaosTestbed
from cluster.chaos.traffic import Preload
from cluster.harness.probes import Monitor, memory_bytes, wait_for
from kibubu_shared.admin.calls import Caller, operator_caller
from kibubu_shared.admin.layout import NODE_IDS, Launch, Layout
from kibubu_shared.admin.nodes import processes, services
from kibubu_shared.admin.nodes.health import find_leader, is_serving, listens, node_status
from kibubu_shared.admin.progress import Say

_LEADER_EVERY_S = 0.1
_MEMORY_EVERY_S = 0.5
Samples = list[tuple[int, int]]  # (monotonic ns, bytes)

LEADER_WAIT_S = 30.0
_BUSY_LEADER_S = 5.0  # On a saturated machine, a working leader misses the usual probe's deadline.
RECOVERY_WAIT_S = 120.0
ADDRESS_WAIT_S = 15.0
TRACER_WAIT_S, TRACED_WAIT_S = 2.0, 20.0


class LeaderMonitor(Monitor):
    """Records the time of every change of leader."""

    def __init__(self, layout: Layout) -> None:
        super().__init__(layout, _LEADER_EVERY_S)
        self.changes_ns: list[int] = []
        self._term = 0

    def run(self) -> None:
        with operator_caller(self._layout) as self._caller:
            super().run()

    def _sample(self) -> None:
        for node_id in self._layout.node_ids:
            status = node_status(self._caller, self._layout.api_address(node_id), timeout_s=_LEADER_EVERY_S)
            if status is not None and status.role == "leader" and status.term > self._term:
                self._term = status.term
                self.changes_ns.append(time.monotonic_ns())

    def changes(self, started_ns: int, ended_ns: int) -> int:
        return bisect.bisect(self.changes_ns, ended_ns) - bisect.bisect(self.changes_ns, started_ns)


class MemoryMonitor(Monitor):
    """Samples the memory of every running process of the cluster."""

    def __init__(self, layout: Layout) -> None:
        super().__init__(layout, _MEMORY_EVERY_S)
        self.samples: dict[str, Samples] = defaultdict(list)

    def _sample(self) -> None:
        for path in sorted((self._layout.home / "run").glob("*.json")):
            with contextlib.suppress(psutil.NoSuchProcess):
                if size := memory_bytes(self._layout, path.stem):
                    self.samples[path.stem].append((time.monotonic_ns(), size))


class NotRecoveredError(Exception):
    """The cluster did not recover after a fault. This is a finding, and ends the chaos run."""


class RunStoppedError(Exception):
    """The chaos run was stopped early."""


@dataclasses.dataclass
class ClusterUnderTest:
    testbed: ChaosTestbed
    caller: Caller
    leaders: LeaderMonitor
    memory: MemoryMonitor
    say: Say
    random: Random
    preload: Preload

    def __post_init__(self) -> None:
        self.layout, self.shims, self.volumes = self.testbed.layout, self.testbed.shims, self.testbed.volumes
        self.events: list[Event] = []
        self._stopping = threading.Event()

    @property
    def network(self) -> Network:
        if self.testbed.network is None:
            raise RuntimeError("this cluster has no network of its own")
        return self.testbed.network

    def leader(self) -> str:
        """Return the leader's ID. Raises NotRecoveredError if there is no leader for LEADER_WAIT_S."""
        find = partial(find_leader, self.caller, self.layout)
        found = wait_for(find, _BUSY_LEADER_S) or wait_for(
            lambda: find(timeout_s=_BUSY_LEADER_S), LEADER_WAIT_S - _BUSY_LEADER_S
        )
        if not found:
            raise NotRecoveredError(f"no leader within {LEADER_WAIT_S:g} s")
        return found

    def followers(self) -> list[str]:
        leader = self.leader()
        return [node_id for node_id in NODE_IDS if node_id != leader]

    def any_follower(self) -> str:
        return self.random.choice(self.followers())

    def kill(self, *names: str) -> None:
        for name in names:
            processes.kill(self.layout.pid_file(name))

    @contextlib.contextmanager
    def paused(self, name: str) -> Iterator[None]:
        processes.pause(self.layout.pid_file(name))
        try:
            yield
        finally:
            processes.resume(self.layout.pid_file(name))

    def start(self, name: str, launch: Launch | None = None) -> None:
        """Start a process, with special `launch` settings for this start only.

        It first waits for the addresses to be free, because an exiting process holds them until its last thread ends.
        """
        addresses = self.layout.addresses(name)
        wait_for(lambda: not any(listens(address) for address in addresses), ADDRESS_WAIT_S)
        layout = self.layout
        if launch is not None:
            layout = dataclasses.replace(layout, launches={**layout.launches, name: launch})
        services.start_service(layout, name)

    def runs(self, name: str) -> bool:
        return processes.find_process(self.layout.pid_file(name)) is not None

    @contextlib.contextmanager
    def traced(self, name: str, injected: str) -> Iterator[None]:
        """Attach strace to a running process during the block, to inject a failure such as `fdatasync:error=EIO`."""
        process = processes.find_process(self.layout.pid_file(name))
        if process is None:
            raise NotRecoveredError(f"{name} does not run")
        call = injected.partition(":")[0]
        command = ["strace", "-f", "-qq", "-o", os.devnull, "-p", str(process.pid)]
        tracer = subprocess.Popen([*command, "-e", f"trace={call}", "-e", f"inject={injected}"])
        try:
            # The call may fail, and the process end, before its last thread is traced.
            if not wait_for(lambda: _is_traced(process.pid, tracer.pid) or not self.runs(name), TRACED_WAIT_S):
                raise NotRecoveredError(f"strace has not attached to every thread of {name} in {TRACED_WAIT_S:g} s")
            yield
        finally:
            tracer.terminate()
            try:
                tracer.wait(TRACER_WAIT_S)
            except subprocess.TimeoutExpired:  # strace may miss the exit of a process with many threads.
                tracer.kill()
                tracer.wait()

    def role(self, node_id: str) -> str:
        """Return a node's role (leader, follower, candidate or joining), or "" if it does not answer."""
        status = node_status(self.caller, self.layout.api_address(node_id))
        return status.role if status is not None else ""

    def applied(self, node_id: str) -> int:
        """Return a node's applied log position, or 0 if it does not answer."""
        status = node_status(self.caller, self.layout.api_address(node_id))
        return status.applied_position if status is not None else 0

    def wait_joined(self, node_id: str) -> None:
        if not wait_for(lambda: self.role(node_id) in ("leader", "follower"), RECOVERY_WAIT_S):
            raise NotRecoveredError(f"{node_id} does not join: it is {self.role(node_id) or 'silent'}")

    def restart_empty(self, node_id: str) -> float:
        """Kill a node if it runs, and start it with an empty disk. Return the monotonic time of the start."""
        self.kill(node_id)
        self.empty_disk(node_id)
        started_s = time.monotonic()
        self.start(node_id)
        return started_s

    def empty_disk(self, node_id: str) -> None:
        """Delete everything in a node's data folder, as if its disk were replaced."""
        for path in self.layout.data_dir(node_id).iterdir():
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink()

    def hold(self, seconds: float) -> None:
        """Wait for this long. Raises RunStoppedError if the run is stopped, so faults must heal in a `finally`."""
        if self._stopping.wait(seconds):
            raise RunStoppedError("the run was stopped")

    def stop(self) -> None:
        self._stopping.set()

    @contextlib.contextmanager
    def strike(self, fault: str, target: str) -> Iterator[Event]:
        """Record one fault. The block injects and heals it; afterwards this waits for the cluster to recover."""
        event = Event(fault, target, time.monotonic_ns())
        self.events.append(event)
        self.say(f"{fault}: {target}")
        try:
            yield event
        finally:
            event.healed_ns = time.monotonic_ns()
        self.recover()
        event.recovered_ns = time.monotonic_ns()
        event.leader_changes = self.leaders.changes(event.started_ns, event.recovered_ns)

    def recover(self) -> None:
        """Restart any node that has exited, and wait until every node serves."""
        restarted = [node_id for node_id in NODE_IDS if not self.runs(node_id)]
        for node_id in restarted:
            self.start(node_id)
        end_s = time.monotonic() + RECOVERY_WAIT_S
        for node_id in NODE_IDS:
            self._wait_serving(node_id, max(end_s - time.monotonic(), 1.0), may_restart=node_id not in restarted)

    def _wait_serving(self, node_id: str, timeout_s: float, *, may_restart: bool) -> None:
        """Wait until a node serves. A fault may have caused an exit that was still in progress, so restart it once."""
        address = self.layout.api_address(node_id)
        if not wait_for(
            lambda: is_serving(self.caller, address) or (may_restart and not self.runs(node_id)), timeout_s
        ):
            tail = processes.log_tail(self.layout.log_file(node_id))
            raise NotRecoveredError(f"{node_id} did not come back within {RECOVERY_WAIT_S:g} s:\n{tail}")
        if may_restart and not self.runs(node_id):
            self.start(node_id)
            self._wait_serving(node_id, timeout_s, may_restart=False)


def _is_traced(pid: int, tracer_pid: int) -> bool:
    """Return whether the tracer is attached to every thread of the process."""
    traced = f"TracerPid:\t{tracer_pid}\n"
    try:
        return all(traced in status.read_text("utf-8") for status in Path(f"/proc/{pid}/task").glob("*/status"))
    except FileNotFoundError, ProcessLookupError:  # A thread has just exited, so the caller polls again.
        return False


@contextlib.contextmanager
def open_cluster(testbed: ChaosTestbed, say: Say, seed: int, preload: Preload) -> Iterator[ClusterUnderTest]:
    layout = testbed.layout
    with LeaderMonitor(layout) as leaders, MemoryMonitor(layout) as memory, operator_caller(layout) as caller:
        cluster = ClusterUnderTest(testbed, caller, leaders, memory, say, Random(seed), preload)
        try:
            yield cluster
        finally:
            cluster.stop()
