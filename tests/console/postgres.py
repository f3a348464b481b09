"""A real PostgreSQL server for tests. It does not sync, and listens only on a socket in its own folder."""

import itertools
import os
import shutil
import signal
import subprocess
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path

import psycopg
import pytest

from cluster.bench.peers import PeerError
from cluster.bench.postgresql import programs, unprivileged_user
from console.database.engine import Postgres

_SETTINGS = ("fsync=off", "full_page_writes=off", "listen_addresses=", "shared_buffers=32MB", "autovacuum=off")
_READY_S = 60


class Server:
    def __init__(self, folder):
        self._folder, self._numbers = folder, itertools.count()

    def url(self, name):
        return f"postgresql://kibubu@/{name}?host={self._folder}"

    def run(self, statement):
        with psycopg.connect(self.url("postgres"), autocommit=True) as connection:
            connection.execute(statement)

    @contextmanager
    def database(self):
        """Yield a new, empty database."""
        name = f"test{next(self._numbers)}"
        self.run(f"CREATE DATABASE {name}")
        try:
            yield Postgres(self.url(name))
        finally:
            self.run(f"DROP DATABASE {name} WITH (FORCE)")


@contextmanager
def running():
    try:
        binaries, user = programs(print), unprivileged_user()
    except PeerError as error:
        pytest.skip(str(error))
    # The server's user cannot enter pytest's own temporary folders.
    with tempfile.TemporaryDirectory(prefix="kibubu-postgres-") as name:
        folder = Path(name)
        if user is not None:
            shutil.chown(folder, user)
        how = {"cwd": folder, "user": user, "env": {"PATH": os.defpath}}
        create = [binaries / "initdb", "-D", "data", "-U", "kibubu", "-A", "trust", "-E", "UTF8", "--locale=C", "-N"]
        subprocess.run(create, check=True, capture_output=True, **how)
        start = [binaries / "postgres", "-D", "data", "-k", folder, *(f"--{setting}" for setting in _SETTINGS)]
        with (folder / "log").open("wb") as log, subprocess.Popen(start, stdout=log, stderr=log, **how) as process:
            try:
                yield _ready(Server(folder), process, folder / "log")
            finally:
                process.send_signal(signal.SIGQUIT)


def _ready(server, process, log):
    end_s = time.monotonic() + _READY_S
    while True:
        try:
            server.run("SELECT 1")
        except psycopg.OperationalError:
            assert process.poll() is None, log.read_text()
            assert time.monotonic() < end_s, log.read_text()
            time.sleep(0.05)
        else:
            return server
