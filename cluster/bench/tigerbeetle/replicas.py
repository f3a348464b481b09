"""Formats and starts three TigerBeetle replicas on loopback, in production mode.

TigerBeetle's makers rule out `--development` for benchmarks, so the file system must support direct I/O and the kernel
io_uring.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from importlib import metadata
from pathlib import Path

import psutil

from cluster.bench.peers import PeerError
from cluster.bench.workloads import REPLICAS
from kibubu_shared.admin.layout import LOOPBACK, free_port_base
from kibubu_shared.admin.nodes.processes import log_tail

CLUSTER_ID = 25  # 0 is reserved for tests, and a replica warns of it
VERSION_WAIT_S = 10.0
FORMAT_WAIT_S = 300.0  # it writes a gigabyte
LISTEN_WAIT_S = 120.0
_POLL_S = 0.05
_RELEASE = r"([0-9]+)\.([0-9]+)\.([0-9]+)"


def release_of(binary: Path) -> str:
    """Return the binary's version. Raises PeerError if it is not TigerBeetle, or is older than the installed client."""
    said = _run(binary, "version", wait_s=VERSION_WAIT_S)
    found = re.match(rf"TigerBeetle version ({_RELEASE})", said)
    if found is None:
        raise PeerError(f"{binary} is not TigerBeetle: asked for its version, it says {said.strip()[:80]!r}")
    client = metadata.version("tigerbeetle")
    if [int(part) for part in found.groups()[1:]] < [int(part) for part in client.split(".")[:3]]:
        raise PeerError(f"{binary} is TigerBeetle {found[1]}, and its client here needs {client} or a later release")
    return found[1]


def _run(binary: Path, *arguments: str, wait_s: float) -> str:
    try:
        done = subprocess.run(
            [binary, *arguments], stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace",
            timeout=wait_s, check=False,
        )  # fmt: skip
    except OSError as error:
        raise PeerError(f"{binary} cannot be run: {error.strerror}") from error
    except subprocess.TimeoutExpired as error:
        raise PeerError(f"{binary} {arguments[0]}: did not end within {wait_s:g} s") from error
    if done.returncode:
        raise PeerError(f"{binary} {arguments[0]}: ended with {done.returncode}: {done.stderr.strip()[-1_000:]}")
    return done.stdout


@dataclass(slots=True)
class Replicas:
    folder: Path
    ports: range
    children: list[subprocess.Popen[bytes]] = field(default_factory=list)

    @property
    def addresses(self) -> str:
        return ",".join(f"{LOOPBACK}:{port}" for port in self.ports)

    def check_running(self) -> None:
        """Raise PeerError if a replica has exited. Two replicas would continue, but do less work than three."""
        for number, child in enumerate(self.children):
            if child.poll() is not None:
                hint = " (each takes gigabytes of memory)" if child.returncode == -9 else ""
                log = log_tail(self.folder / f"{number}.log")
                raise PeerError(f"TigerBeetle's replica {number} ended with {child.returncode}{hint}:\n{log}")

    def start(self, binary: Path) -> None:
        files = [str(self.folder / f"{CLUSTER_ID}_{number}.tigerbeetle") for number in range(REPLICAS)]
        for number, file in enumerate(files):
            place = (f"--cluster={CLUSTER_ID}", f"--replica={number}", f"--replica-count={REPLICAS}")
            _run(binary, "format", *place, file, wait_s=FORMAT_WAIT_S)
        for number, file in enumerate(files):
            with (self.folder / f"{number}.log").open("wb") as log:
                child = subprocess.Popen(  # in a session of its own, or its CPU would count as the load generator's
                    [binary, "start", f"--addresses={self.addresses}", file], stdin=subprocess.DEVNULL, stdout=log,
                    stderr=subprocess.STDOUT, start_new_session=True,
                )  # fmt: skip
            self.children.append(child)
        end_s = time.monotonic() + LISTEN_WAIT_S
        while not self._listen():
            if time.monotonic() > end_s:
                raise PeerError(f"TigerBeetle does not listen on {self.addresses} after {LISTEN_WAIT_S:g} s")
            time.sleep(_POLL_S)

    def _listen(self) -> bool:
        self.check_running()
        try:
            sockets = [one for child in self.children for one in psutil.Process(child.pid).net_connections("tcp")]
        except psutil.Error:  # It has just exited; the next check reports how.
            return False
        return {one.laddr.port for one in sockets if one.laddr and one.status == psutil.CONN_LISTEN} >= set(self.ports)


@contextmanager
def running_replicas(binary: Path, folder: Path) -> Iterator[Replicas]:
    """Run the replicas during the block, then kill them and delete their data. Raises PeerError."""
    first_port = free_port_base()
    replicas = Replicas(folder, range(first_port, first_port + REPLICAS))
    folder.mkdir(parents=True)
    try:
        replicas.start(binary)
        yield replicas
    finally:
        for child in replicas.children:
            child.kill()
            child.wait()
        shutil.rmtree(folder, ignore_errors=True)
