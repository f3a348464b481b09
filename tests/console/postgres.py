"""A real PostgreSQL server for tests. It does not sync, and listens only on a socket in its own folder."""

import itertools
import tempfile
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import psycopg
import pytest

from cluster.bench.peers import PeerError
from cluster.bench.postgresql import programs, single_server, socket_url
from console.database.engine import Postgres

_SETTINGS = ("fsync=off", "full_page_writes=off", "shared_buffers=32MB", "autovacuum=off")
_WATCH = """
    CREATE SCHEMA reuse;
    CREATE TABLE reuse.cursor AS TABLE search_index.cursor;
    CREATE TABLE reuse.version AS TABLE alembic_version;
    CREATE TABLE reuse.changes (query text);
    CREATE FUNCTION reuse.note() RETURNS event_trigger LANGUAGE plpgsql
        AS 'BEGIN INSERT INTO reuse.changes VALUES (current_query()); END';
    CREATE EVENT TRIGGER note ON ddl_command_end EXECUTE FUNCTION reuse.note();
    SET session_replication_role = replica  -- No trigger runs for this connection.
"""
_IS_SPOILT = """
    SELECT EXISTS (SELECT FROM reuse.changes WHERE query !~ '^(CREATE TABLE|ALTER TABLE payments ATTACH .*) payments_')
        OR EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid())
"""
_EMPTYING = """
    SELECT format(
        CASE WHEN relispartition THEN 'DROP TABLE %s' WHEN relkind = 'S' THEN 'SELECT setval(%L, 1, false)'
        ELSE 'TRUNCATE %s CASCADE' END, oid::regclass)
    FROM pg_class WHERE relnamespace IN ('public'::regnamespace, 'search_index'::regnamespace) AND relkind IN ('r', 'S')
        AND (relispartition OR pg_relation_size(oid) > 0)
"""
_REFILLING = ("INSERT INTO search_index.cursor TABLE reuse.cursor", "INSERT INTO alembic_version TABLE reuse.version")


class Server:
    def __init__(self, folder):
        self._folder, self._numbers = folder, itertools.count()

    def run(self, statement):
        with psycopg.connect(socket_url(self._folder), autocommit=True) as connection:
            connection.execute(statement)

    @contextmanager
    def database(self, template="template1"):
        """Yield a new database, which is empty unless it copies another."""
        name = f"test{next(self._numbers)}"
        self.run(f"CREATE DATABASE {name} TEMPLATE {template}")
        try:
            yield Postgres(socket_url(self._folder, name))
        finally:
            self.run(f"DROP DATABASE {name} WITH (FORCE)")


class ReusedDatabase(ExitStack):
    """A copy of a template that has the console's tables. Emptying the used tables is much quicker than copying all.

    The copy is replaced if a test has changed a table's definition or left a connection open.
    """

    def __init__(self, server, template):
        super().__init__()
        self._server, self._template, self.connection = server, template, None

    def emptied(self):
        with suppress(psycopg.OperationalError):  # A test may have ended every connection.
            if (db := self.connection) and not db.execute(_IS_SPOILT).fetchone()[0]:
                db.execute(";".join([*(one for (one,) in db.execute(_EMPTYING)), *_REFILLING]))
                return self._place
        self.close()
        self._place = self.enter_context(self._server.database(self._template))
        self.connection = self.enter_context(psycopg.connect(self._place.url, autocommit=True))
        self.connection.execute(_WATCH)
        return self._place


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
