"""A real PostgreSQL server for tests. It does not sync, and listens only on a socket in its own folder."""

import itertools
import tempfile
from contextlib import contextmanager
from pathlib import Path

import psycopg
import pytest

from cluster.bench.peers import PeerError
from cluster.bench.postgresql import programs, single_server, socket_url
from console.database.engine import Postgres

_SETTINGS = ("fsync=off", "full_page_writes=off", "shared_buffers=32MB", "autovacuum=off")


class Server:
    def __init__(self, folder):
        self._folder, self._numbers = folder, itertools.count()
        with psycopg.connect(socket_url(folder)) as connection:
            # Since version 15, the default writes each page to the log, which takes twice as long.
            self._strategy = "STRATEGY FILE_COPY" if connection.info.server_version >= 150_000 else ""

    def run(self, statement):
        with psycopg.connect(socket_url(self._folder), autocommit=True) as connection:
            connection.execute(statement)

    @contextmanager
    def database(self, template="template1"):
        """Yield a new database, which is empty unless it copies another."""
        name = f"test{next(self._numbers)}"
        self.run(f"CREATE DATABASE {name} TEMPLATE {template} {self._strategy}")
        try:
            yield Postgres(socket_url(self._folder, name))
        finally:
            self.run(f"DROP DATABASE {name} WITH (FORCE)")


@contextmanager
def reachable_folder():
    """Yield a temporary folder that the server's user can enter, which is not so for pytest's own."""
    try:
        programs(print)
    except PeerError as error:
        pytest.skip(str(error))
    with tempfile.TemporaryDirectory(prefix="kibubu-postgres-") as name:
        Path(name).chmod(0o711)
        yield Path(name)


@contextmanager
def running():
    with reachable_folder() as folder, single_server(folder / "server", _SETTINGS, print):
        yield Server(folder / "server")
