"""Debian's redis-server, started by a test: alone, with a replica and a Sentinel, or as a Cluster."""

from __future__ import annotations

import functools
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import redis

from cluster.packages import EDGE_TEST_PACKAGES, ensure_packages
from ussd_edge.redis_store import RedisStore, Replication

HOST = "127.0.0.1"
_REPLICATING = ("repl-diskless-sync no",)  # which would wait for further replicas


@contextmanager
def held_port() -> Iterator[int]:
    """A port that refuses connections until the test's own server listens on it, and is given to nobody else."""
    with socket.socket() as held:
        held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        held.bind((HOST, 0))
        yield held.getsockname()[1]


def until(is_so: Callable[[], object]) -> None:
    end_s = time.monotonic() + 60
    while True:
        with suppress(redis.ConnectionError, redis.ResponseError):
            if is_so():
                return
        assert time.monotonic() < end_s, "Redis does not get there"
        time.sleep(0.02)


class Server:
    """`settings` are lines of its configuration file. Nothing is saved."""

    def __init__(self, folder: Path, port: int, settings: tuple[str, ...]) -> None:
        self.port, self.url = port, f"redis://{HOST}:{port}/0"
        self._file = folder / f"redis-{port}" / "redis.conf"
        self._file.parent.mkdir()
        self._file.write_text("\n".join((f"port {port}", f"bind {HOST}", 'save ""', *settings, "")))
        self._mode = ["--sentinel"] if any(line.startswith("sentinel") for line in settings) else []
        self._client = redis.Redis.from_url(self.url, decode_responses=True)

    def start(self) -> None:
        command = ["redis-server", str(self._file), *self._mode]
        self._process = subprocess.Popen(command, cwd=self._file.parent, stdout=subprocess.DEVNULL)
        until(self._client.ping)

    def ask(self, *command: str | int) -> Any:
        return self._client.execute_command(*command)

    def pause(self) -> None:
        """It takes connections, and answers none."""
        self._process.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        self._process.send_signal(signal.SIGCONT)

    def stop(self) -> None:
        self._client.close()
        self._process.kill()
        self._process.wait(30)


@functools.cache
def _is_installed() -> bool:
    ensure_packages(EDGE_TEST_PACKAGES)
    return shutil.which("redis-server") is not None


@contextmanager
def running(folder: Path, *settings: str) -> Iterator[Server]:
    if not _is_installed():
        pytest.skip("Debian's redis-server is not here and cannot be installed")
    with held_port() as port:
        server = Server(folder, port, settings)
        try:
            server.start()
            yield server
        finally:
            server.stop()


@dataclass
class Pair:
    """`fail_over` returns when the replica is the primary, and clients can find that out."""

    primary: Server
    replica: Server
    store: Callable[[], RedisStore]
    fail_over: Callable[[], None]

    def catch_up(self) -> None:
        until(lambda: self.replica.ask("INFO", "replication").get("master_link_status") == "up")
        written = self.primary.ask("INFO", "replication")["master_repl_offset"]
        until(lambda: self.replica.ask("INFO", "replication")["master_repl_offset"] >= written)

    def cut_replication(self) -> None:
        """What is written from now on is lost at a fail-over."""
        self.catch_up()
        self.primary.ask("ACL", "SETUSER", "default", "-psync", "-sync")
        self.primary.ask("CLIENT", "KILL", "TYPE", "replica")


@contextmanager
def watched_by_sentinel(folder: Path) -> Iterator[Pair]:
    """The first Sentinel that the store knows is down."""
    with running(folder, *_REPLICATING) as primary, running(folder, f"replicaof {HOST} {primary.port}") as replica:
        until(lambda: replica.ask("INFO", "replication")["master_link_status"] == "up")
        with running(folder, f"sentinel monitor Sessions {HOST} {primary.port} 1") as sentinel, held_port() as down:
            until(lambda: sentinel.ask("SENTINEL", "REPLICAS", "Sessions"))

            def fail_over() -> None:
                until(lambda: sentinel.ask("SENTINEL", "FAILOVER", "Sessions"))
                until(lambda: sentinel.ask("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "Sessions")[1] == str(replica.port))

            sentinels = Replication(sentinel_urls=(f"redis://{HOST}:{down}", sentinel.url))
            yield Pair(primary, replica, lambda: RedisStore("redis://Sessions/0", sentinels), fail_over)


@contextmanager
def as_cluster(folder: Path) -> Iterator[Pair]:
    """One shard has all slots, so that every session is on the server that fails."""
    settings = ("cluster-enabled yes", f"cluster-announce-ip {HOST}", *_REPLICATING)
    with (
        held_port() as bus,
        held_port() as replicas_bus,
        running(folder, *settings, f"cluster-port {bus}") as primary,
        running(folder, *settings, f"cluster-port {replicas_bus}") as replica,
    ):
        primary.ask("CLUSTER", "ADDSLOTSRANGE", 0, 16_383)
        replica.ask("CLUSTER", "MEET", HOST, primary.port, bus)
        until(lambda: replica.ask("CLUSTER", "REPLICATE", primary.ask("CLUSTER", "MYID")))
        until(lambda: all("cluster_state:ok" in one.ask("CLUSTER", "INFO") for one in (primary, replica)))

        def fail_over() -> None:
            replica.ask("CLUSTER", "FAILOVER", "TAKEOVER")

        nodes = Replication(cluster_nodes=((HOST, replica.port),))
        yield Pair(primary, replica, lambda: RedisStore(primary.url, nodes), fail_over)
