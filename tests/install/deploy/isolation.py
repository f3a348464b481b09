"""Runs servers in namespaces of their own, where they can reach nothing but each other and cannot outlive the test."""

import os
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil
import pytest

from tests.install.environments import OUTSIDE, run

# The kernel ends every process and removes every mount when the first process of these namespaces ends.
UNSHARE = ("unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
_HOLD = "ip link set lo up; mount -t tmpfs tmpfs /dev/shm; echo ready; cat; exit"  # Ends when its input is closed.
_WAIT_S_MAX = 600
_POLL_S = 0.5


class Isolated:
    """A network with only a loopback interface, and the servers that were started in it."""

    def __init__(self, holder_pid: int, folder: Path) -> None:
        self.folder = folder
        processes = f"--pid=/proc/{holder_pid}/ns/pid_for_children"
        self.enter = ("nsenter", f"--target={holder_pid}", "--net", "--ipc", "--mount", processes)
        self.environment = {"PATH": OUTSIDE["PATH"], "HOME": str(folder), "KUBECONFIG": str(folder / "kubeconfig")}
        self.servers: dict[str, subprocess.Popen] = {}

    def run(self, *command, status: int = 0) -> str:
        return run(*self.enter, "env", f"--chdir={self.folder}", *command, env=self.environment, status=status)

    def shell(self, script: str, status: int = 0) -> str:
        return self.run("bash", "-eo", "pipefail", "-c", script, status=status)

    def start(self, name: str, *command) -> None:
        with (self.folder / f"{name}.log").open("w") as log:
            self.servers[name] = subprocess.Popen(
                [*self.enter, *command], env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def stop(self, name: str) -> None:
        """Kill a server and all its processes, and wait until they have ended."""
        server = self.servers.pop(name)
        processes = psutil.Process(server.pid).children(recursive=True)
        for process in reversed(processes):
            with suppress(psutil.NoSuchProcess):
                process.kill()
        server.wait()
        psutil.wait_procs(processes, timeout=_WAIT_S_MAX)

    def end_sleep(self, name: str) -> None:
        """End a server's `sleep` command, as if its time had passed. Raise AssertionError if it does not sleep."""
        for process in psutil.Process(self.servers[name].pid).children(recursive=True):
            with suppress(psutil.NoSuchProcess):
                if process.name() == "sleep":
                    assert float(process.cmdline()[1]) < _WAIT_S_MAX
                    return process.kill()
        raise AssertionError(f"{name} does not sleep")

    def wait_for(self, check: Callable[[], object]) -> None:
        """Repeat a check until it raises no AssertionError. Fail at once, with its log, if a server has ended."""
        end_s = time.monotonic() + _WAIT_S_MAX
        while True:
            for name, server in self.servers.items():
                assert server.poll() is None, f"{name} has ended:\n{(self.folder / f'{name}.log').read_text()[-4_000:]}"
            try:
                check()
            except AssertionError:
                if time.monotonic() > end_s:
                    raise
                time.sleep(_POLL_S)
            else:
                return


def skip_without_namespaces() -> None:
    if os.geteuid() != 0:
        pytest.skip("only root can create the namespaces that this test needs")
    trial = subprocess.run(["sh", "-c", f"{' '.join(UNSHARE)} --net ip link set lo up"], capture_output=True, text=True)
    if trial.returncode:
        pytest.skip(f"this machine cannot create a network namespace: {trial.stderr.strip()}")


@contextmanager
def isolated(folder: Path) -> Iterator[Isolated]:
    skip_without_namespaces()
    command = [*UNSHARE, "--net", "--ipc", "sh", "-ec", _HOLD]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout.readline() == b"ready\n"
        network = Isolated(holder.pid, folder)
        try:
            yield network
        finally:
            holder.stdin.close()
            for server in network.servers.values():
                server.wait()
