"""Runs PostgreSQL for comparison: a primary and two synchronous standbys on loopback, in a folder of their own.

Its double-entry ledger has the same rules: unique IDs, no overdraft, a result for each transfer, and one transaction
per call. PostgreSQL is installed from Debian if missing, and runs as an unprivileged user because it refuses root.
"""

from __future__ import annotations

import os
import pwd
import shutil
import signal
import struct
import subprocess
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote

import numpy as np
import numpy.typing as npt
import psutil
import psycopg
from psycopg.adapt import Dumper

from cluster.bench.load import TransferFeed
from cluster.bench.meters import FOLLOWERS, LEADER
from cluster.bench.peers import PeerError, PeerLoad
from cluster.bench.workloads import Workload
from cluster.harness.probes import wait_for
from cluster.packages import ensure_packages
from kibubu_client.records import TRANSFER
from kibubu_shared.admin.layout import LOOPBACK, free_port_base
from kibubu_shared.admin.nodes.processes import kill_group, log_tail, wait_ended
from kibubu_shared.admin.progress import Say

DATABASE = "postgres"
SUPERUSER = "kibubu"
STANDBYS = ("standby1", "standby2")
OPENING_MINOR = 100_000_000
FUNCTIONS = ("make_transfers", "make_transfers_at_once")  # Same results: row by row, and set-based.
_USERS = ("postgres", "nobody")  # When running as root, the first of these that exists.
_PROGRAMS = Path("/usr/lib/postgresql")  # Debian does not put them on the PATH.
_COMMAND_TIMEOUT_S = 120.0
_READY_TIMEOUT_S = 60.0
_STOP_GRACE_S = 20.0
_SOCKET_PORT = 5_432  # Only part of the socket's file name.
_SETTINGS = """
listen_addresses = '127.0.0.1'
unix_socket_directories = ''
max_connections = 200
shared_buffers = 512MB
wal_level = replica
max_wal_senders = 10
max_wal_size = 4GB
hot_standby = on
fsync = on
full_page_writes = on
synchronous_commit = on
"""
_SCHEMA = """
CREATE TABLE accounts (
    id bigint PRIMARY KEY,
    debits_minor bigint NOT NULL DEFAULT 0,
    credits_minor bigint NOT NULL DEFAULT 0,
    CHECK (credits_minor >= debits_minor)
) WITH (fillfactor = 50);
CREATE TABLE transfers (
    id uuid PRIMARY KEY,
    debit_account bigint NOT NULL,
    credit_account bigint NOT NULL,
    amount_minor bigint NOT NULL CHECK (amount_minor > 0),
    code int NOT NULL,
    made_at timestamptz NOT NULL DEFAULT clock_timestamp()
);
-- A verdict for each: 0 done, 1 id used before, 2 not enough money, 3 no such account. Rows are locked in the order of
-- their numbers first, so that calls never wait for each other in a circle; by a join, for = ANY compares each row with
-- each number.
CREATE FUNCTION make_transfers(ids uuid[], debits bigint[], credits bigint[], amounts bigint[]) RETURNS int[] AS $$
DECLARE
    verdicts int[] := '{}';
    verdict int;
BEGIN
    PERFORM 1 FROM accounts WHERE id IN (SELECT unnest(debits || credits)) ORDER BY id FOR NO KEY UPDATE;
    FOR i IN 1 .. cardinality(ids) LOOP
        verdict := 0;
        INSERT INTO transfers (id, debit_account, credit_account, amount_minor, code)
            VALUES (ids[i], debits[i], credits[i], amounts[i], 1002) ON CONFLICT DO NOTHING;
        IF NOT FOUND THEN
            verdict := 1;
        ELSE
            UPDATE accounts SET debits_minor = debits_minor + amounts[i]
                WHERE id = debits[i] AND credits_minor - debits_minor >= amounts[i];
            IF NOT FOUND THEN
                verdict := 2;
            ELSE
                UPDATE accounts SET credits_minor = credits_minor + amounts[i] WHERE id = credits[i];
                IF NOT FOUND THEN
                    UPDATE accounts SET debits_minor = debits_minor - amounts[i] WHERE id = debits[i];
                    verdict := 3;
                END IF;
            END IF;
            IF verdict > 0 THEN
                DELETE FROM transfers WHERE id = ids[i];
            END IF;
        END IF;
        verdicts := verdicts || verdict;
    END LOOP;
    RETURN verdicts;
END $$ LANGUAGE plpgsql;
-- One insert and one update, where every id is new and every account can pay without what it gets in this call.
CREATE FUNCTION make_transfers_at_once(ids uuid[], debits bigint[], credits bigint[], amounts bigint[])
RETURNS int[] AS $$
DECLARE
    unchanged bigint;
BEGIN
    PERFORM 1 FROM accounts WHERE id IN (SELECT unnest(debits || credits)) ORDER BY id FOR NO KEY UPDATE;
    BEGIN
        INSERT INTO transfers (id, debit_account, credit_account, amount_minor, code)
            SELECT *, 1002 FROM unnest(ids, debits, credits, amounts);
        WITH sums AS (
            SELECT account, sum(paid)::bigint AS paid, sum(got)::bigint AS got
            FROM (
                SELECT unnest(debits) AS account, unnest(amounts) AS paid, 0 AS got
                UNION ALL SELECT unnest(credits), 0, unnest(amounts)
            ) sides GROUP BY account
        ), changed AS (
            UPDATE accounts SET debits_minor = debits_minor + paid, credits_minor = credits_minor + got
            FROM sums WHERE id = account AND credits_minor - debits_minor >= paid RETURNING 1
        ) SELECT (SELECT count(*) FROM sums) - (SELECT count(*) FROM changed) INTO unchanged;
        IF unchanged > 0 THEN
            RAISE check_violation;
        END IF;
        RETURN array_fill(0, ARRAY[cardinality(ids)]);
    EXCEPTION WHEN unique_violation OR check_violation THEN
        RETURN make_transfers(ids, debits, credits, amounts);
    END;
END $$ LANGUAGE plpgsql;
"""

Connection = psycopg.AsyncConnection[tuple[Any, ...]]
_ARRAY_HEADER = struct.Struct(">5i")  # dimensions, has nulls, the elements' type, their number, the first index


@dataclass(frozen=True, slots=True)
class DatabaseServer:
    name: str
    port: int
    process: psutil.Process


@dataclass(frozen=True, slots=True)
class Peer:
    primary: DatabaseServer
    standbys: tuple[DatabaseServer, ...]
    version: str
    accounts: int
    acks: int

    def description(self) -> str:
        standbys = len(self.standbys)
        return f"postgresql {self.version}: a primary, {standbys} standbys, {self.acks} of them synced before a reply"

    async def load(self, setting: Workload) -> PostgreSqlLoad:
        connect = psycopg.AsyncConnection.connect
        connections = [await connect(self.conninfo, autocommit=True) for _ in range(setting.clients)]
        return PostgreSqlLoad(connections, TransferFeed(list(range(1, self.accounts + 1)), setting.batch))

    def check(self, done: int) -> str:
        """Verify the sums and that at least `done` transfers exist, and return a summary line. Raises PeerError."""
        with psycopg.connect(self.conninfo) as connection:
            row = connection.execute(
                "SELECT sum(debits_minor)::bigint, sum(credits_minor)::bigint, (SELECT count(*) FROM transfers), "
                "(SELECT coalesce(sum(amount_minor), 0)::bigint FROM transfers) FROM accounts"
            ).fetchone()
        if row is None:
            raise PeerError("PostgreSQL: there are no accounts")
        debited, credited, count, moved = (int(value) for value in row)
        if debited != moved or credited != moved + self.accounts * OPENING_MINOR or count < done:
            raise PeerError(
                f"PostgreSQL's books are wrong: debits {debited}, credits {credited}, {count} transfers of "
                f"{moved}, {done} were acknowledged"
            )
        totals = f"{count:,} transfers, {self.accounts:,} accounts"
        return f"postgresql {self.version}: {totals}, debits and credits agree with them"

    @property
    def conninfo(self) -> str:
        return _conninfo(self.primary.port)

    def watched(self) -> list[tuple[str, psutil.Process]]:
        """Return the role and process of every current process of the three servers."""
        servers = [(LEADER, self.primary), *((FOLLOWERS, standby) for standby in self.standbys)]
        return [
            (role, process)
            for role, server in servers
            for process in [server.process, *server.process.children(recursive=True)]
        ]


def programs(say: Say, root: Path = _PROGRAMS) -> Path:
    """Return the newest version's folder of initdb and postgres, installing it if needed. Raises PeerError."""
    if not _found(root):
        for line in ensure_packages({"postgres": "postgresql"}):
            say(line)
    found = _found(root)
    if found is None:
        raise PeerError("PostgreSQL is not installed, and this is not root with apt: install Debian's postgresql")
    return found


def _found(root: Path) -> Path | None:
    versions = [path.parent.parent for path in root.glob("*/bin/initdb") if path.parent.parent.name.isdecimal()]
    return max(versions, key=lambda path: int(path.name)) / "bin" if versions else None


def unprivileged_user() -> str | None:
    """Return the user to run the servers as, or None if the current user is not root."""
    if os.geteuid() != 0:
        return None
    known = {entry.pw_name for entry in pwd.getpwall()}
    for name in _USERS:
        if name in known:
            return name
    raise PeerError(f"PostgreSQL refuses root, and there is no user {' or '.join(_USERS)} to run it as")


@contextmanager
def running(folder: Path, accounts: int, acks: int, say: Say) -> Iterator[Peer]:
    """Run the three servers with accounts numbered from 1, and delete everything afterwards. Raises PeerError.

    `acks` standbys must sync before each reply.
    """
    servers = _Servers(folder, say)
    try:
        yield servers.up(accounts, acks)
    except psycopg.Error as error:
        raise PeerError(f"PostgreSQL: {error}") from error
    finally:
        servers.stop()
        shutil.rmtree(folder, ignore_errors=True)


@contextmanager
def single_server(folder: Path, settings: Sequence[str], say: Say) -> Iterator[DatabaseServer]:
    """Run one server that listens only on a socket in `folder`, and keep its data there. Raises PeerError."""
    servers = _Servers(folder, say)
    try:
        yield servers.single(settings)
    finally:
        servers.stop()


def socket_url(folder: Path, database: str = DATABASE) -> str:
    """Return the URL of a database of `single_server`."""
    return f"postgresql://{SUPERUSER}@/{database}?host={quote(str(folder))}"


class _Servers:
    def __init__(self, folder: Path, say: Say) -> None:
        self._folder = folder
        self._bin = programs(say)
        self._user = unprivileged_user()
        self._groups: list[int] | None = [] if self._user is not None else None
        self._started: list[DatabaseServer] = []

    def _create(self, *options: str) -> None:
        self._folder.mkdir(parents=True, mode=0o700)
        if self._user is not None:
            shutil.chown(self._folder, self._user)
        data = str(self._folder / "primary")
        self._run("initdb", "-D", data, "-U", SUPERUSER, "-A", "trust", "-E", "UTF8", "--locale=C", *options)

    def single(self, settings: Sequence[str]) -> DatabaseServer:
        if not self._folder.exists():
            self._create("--no-sync")
        options = [f"--{one}" for one in ("listen_addresses=", f"unix_socket_directories={self._folder}", *settings)]
        return self._start("primary", _SOCKET_PORT, *options, conninfo=socket_url(self._folder))

    def up(self, accounts: int, acks: int) -> Peer:
        self._create()
        with (self._folder / "primary" / "postgresql.conf").open("a", encoding="utf-8") as file:
            file.write(_SETTINGS)
        primary = self._start("primary", free_port_base())
        standbys = tuple(self._add_standby(name, primary.port, at) for at, name in enumerate(STANDBYS, start=1))
        with psycopg.connect(_conninfo(primary.port), autocommit=True) as connection:
            names = ", ".join(STANDBYS)
            connection.execute(f"ALTER SYSTEM SET synchronous_standby_names = 'ANY {int(acks)} ({names})'")
            connection.execute("SELECT pg_reload_conf()")
            _wait(lambda: _synced(connection) == len(STANDBYS), "both standbys are in sync")
            connection.execute(_SCHEMA)
            connection.execute(
                "INSERT INTO accounts (id, credits_minor) SELECT n, %s FROM generate_series(1, %s) n",
                (OPENING_MINOR, accounts),
            )
            connection.execute("VACUUM ANALYZE")
            version = str(connection.info.server_version // 10_000)
        return Peer(primary, standbys, version, accounts, acks)

    def _add_standby(self, name: str, primary_port: int, at: int) -> DatabaseServer:
        source = f"{_conninfo(primary_port)} application_name={name}"
        self._run("pg_basebackup", "-D", str(self._folder / name), "-d", source, "-R", "-X", "stream", "-c", "fast")
        return self._start(name, primary_port + at)

    def _run(self, program: str, *arguments: str) -> None:
        command = [str(self._bin / program), *arguments]
        try:
            done = subprocess.run(
                command, cwd=self._folder, user=self._user, extra_groups=self._groups, capture_output=True, text=True,
                timeout=_COMMAND_TIMEOUT_S, check=False,
            )  # fmt: skip
        except (OSError, subprocess.SubprocessError) as error:
            raise PeerError(
                f"{program} cannot be run in {self._folder} as {self._user or 'this user'}: {error}; "
                "KIBUBU_HOME must name a folder that this user may reach"
            ) from error
        if done.returncode:
            raise PeerError(f"{program}: {done.stderr.strip()}")

    def _start(self, name: str, port: int, *options: str, conninfo: str = "") -> DatabaseServer:
        log_file = self._folder / f"{name}.log"
        with log_file.open("ab") as log:
            child = subprocess.Popen(
                [str(self._bin / "postgres"), "-D", str(self._folder / name), "-p", str(port), *options],
                cwd=self._folder, user=self._user, extra_groups=self._groups, stdin=subprocess.DEVNULL, stdout=log,
                stderr=subprocess.STDOUT, start_new_session=True,
            )  # fmt: skip
        server = DatabaseServer(name, port, psutil.Process(child.pid))
        child.returncode = 0  # It is monitored and stopped through psutil.
        self._started.append(server)
        _wait(lambda: _answers(server, conninfo or _conninfo(port), log_file), f"{name} answers")
        return server

    def stop(self) -> None:
        """Shut the servers down, standbys first, and kill any that do not exit."""
        for server in reversed(self._started):
            try:
                server.process.send_signal(signal.SIGINT)
            except psutil.NoSuchProcess:
                continue
            if not wait_ended(server.process, _STOP_GRACE_S):
                kill_group(server.process)
                wait_ended(server.process, _STOP_GRACE_S)


def _conninfo(port: int) -> str:
    return f"host={LOOPBACK} port={port} user={SUPERUSER} dbname={DATABASE}"


def _answers(server: DatabaseServer, conninfo: str, log_file: Path) -> bool:
    if wait_ended(server.process, 0):
        raise PeerError(f"{server.name} ended:\n{log_tail(log_file)}")
    try:
        psycopg.connect(conninfo, connect_timeout=2).close()
    except psycopg.OperationalError:
        return False
    return True


def _synced(connection: psycopg.Connection[tuple[object, ...]]) -> int:
    query = "SELECT count(*) FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum')"
    row = connection.execute(query).fetchone()
    return int(str(row[0])) if row else 0


def _wait(is_so: Callable[[], bool], what: str) -> None:
    if not wait_for(is_so, _READY_TIMEOUT_S):
        raise PeerError(f"PostgreSQL: timed out after {_READY_TIMEOUT_S:g} s waiting until {what}")


class _Array(bytes):
    """An array in PostgreSQL's binary format."""

    ELEMENT: str

    @classmethod
    def of(cls, *words: npt.NDArray[Any]) -> _Array:
        """Build an array from the 64-bit words of its elements, most significant word first."""
        rows = np.empty(len(words[0]), [("length", ">i4"), ("words", ">u8", (len(words),))])
        rows["length"], rows["words"] = 8 * len(words), np.column_stack(words)
        return cls(_ARRAY_HEADER.pack(1, 0, psycopg.adapters.types[cls.ELEMENT].oid, len(rows), 1) + rows.tobytes())


class _Uuids(_Array):
    ELEMENT = "uuid"


class _Bigints(_Array):
    ELEMENT = "int8"


class _AsItIs(Dumper):
    format = psycopg.pq.Format.BINARY

    def __init__(self, cls: type[_Array], context: Any = None) -> None:
        super().__init__(cls, context)
        self.oid = psycopg.adapters.types[cls.ELEMENT].array_oid

    def dump(self, obj: bytes) -> bytes:
        return obj


psycopg.adapters.register_dumper(_Array, _AsItIs)


def arguments(packed: bytes) -> tuple[bytes, ...]:
    """Convert packed transfers into arrays of IDs, debit accounts, credit accounts and amounts.

    NumPy packs the arrays, so that this load generator costs no more than Kibubu's.
    """
    records = np.frombuffer(packed, TRANSFER)
    numbers = (_Bigints.of(records[name]) for name in ("debit_account", "credit_account", "amount_minor"))
    return _Uuids.of(records["id_hi"], records["id_lo"]), *numbers


class PostgreSqlLoad(PeerLoad):
    """Gives each caller a connection. Each call is one prepared statement in one transaction."""

    def __init__(self, connections: list[Connection], feed: TransferFeed) -> None:
        super().__init__(self._call, len(connections))
        self._connections, self._feed = connections, feed
        self._free = [connection.cursor(binary=True) for connection in connections]
        self.ways, self.way = FUNCTIONS, FUNCTIONS[0]

    async def _call(self, others: Counter[str]) -> int:
        cursor = self._free.pop()
        await cursor.execute(f"SELECT {self.way}(%b, %b, %b, %b)", arguments(self._feed.take()), prepare=True)
        row = await cursor.fetchone()
        self._free.append(cursor)
        verdicts = row[0] if row else []
        done = int(verdicts.count(0))
        if done < len(verdicts):
            others["refused"] += len(verdicts) - done
        return done

    async def close(self) -> None:
        for connection in self._connections:
            await connection.close()
