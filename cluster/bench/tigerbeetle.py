"""Benchmarks TigerBeetle for comparison: three replicas from the user's binary, with TigerBeetle's own client.

It receives the same transfers as Kibubu, with small calls batched as Kibubu's client batches them. Afterwards each
balance is checked against the transfers sent.

This code follows TigerBeetle's manual and has not been run against a real server. With KIBUBU_TIGERBEETLE=PATH,
tests/cluster/bench/test_tigerbeetle.py runs one.
"""

from __future__ import annotations

import asyncio
import ctypes
import itertools
import re
import shutil
import subprocess
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from functools import partial
from importlib import metadata
from pathlib import Path
from typing import Any, Protocol

import numpy as np
import psutil
from tigerbeetle import bindings
from tigerbeetle.bindings import AccountFlags, Operation

from cluster.bench.accounts import WALLET_OPENING_MINOR
from cluster.bench.load import AMOUNT_MINOR, TransferFeed
from cluster.bench.meters import FOLLOWERS, LEADER
from cluster.bench.peers import PeerError, PeerLoad
from cluster.bench.workloads import REPLICAS, SYNCED_REPLICAS, Workload
from cluster.harness.packed_transfers import IdSource, funding
from cluster.harness.probes import wait_for
from kibubu_client.records import TRANSFER, Records
from kibubu_shared.admin.layout import LOOPBACK, free_port_base
from kibubu_shared.admin.nodes.processes import log_tail
from kibubu_shared.admin.vocabulary import LEDGER_KES

CLUSTER_ID = 25  # 0 is reserved for tests, and a replica warns of it
VERSION_WAIT_S = 10.0
FORMAT_WAIT_S = 300.0  # it writes a gigabyte
LISTEN_WAIT_S = 120.0
_RELEASE = r"([0-9]+)\.([0-9]+)\.([0-9]+)"

EVENTS_MAX = 8_000  # Events per request; the limit is 8,189.
CREATED = int(bindings.CreateTransferStatus.CREATED)
TRANSFER_RECORD, ACCOUNT_RECORD = np.dtype(bindings.CTransfer), np.dtype(bindings.CAccount)
RESULT_RECORD = np.dtype(bindings.CCreateTransferResult)  # One per event. An account's result has the same layout.
_REASONS = {
    bindings.PacketStatus.CLIENT_RELEASE_TOO_LOW: "the binary takes no client as old as the package tigerbeetle here",
    bindings.PacketStatus.CLIENT_RELEASE_TOO_HIGH: "the binary is older than the package tigerbeetle here",
}

SESSIONS_MAX = 4  # Each has one request in flight, matching the entries in flight at Kibubu's leader.
_ONE_CREATED = CREATED.to_bytes(4, "little")
_STATUS_AT = 8

ANSWER_WAIT_S = 60.0  # TigerBeetle's client has no timeout of its own.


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
    """Formats and starts three TigerBeetle replicas on loopback, in production mode.

    TigerBeetle's makers rule out `--development` for benchmarks, so the file system must support direct I/O and the
    kernel io_uring.
    """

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
        if not wait_for(self._listen, LISTEN_WAIT_S):
            raise PeerError(f"TigerBeetle does not listen on {self.addresses} after {LISTEN_WAIT_S:g} s")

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


class Session(Protocol):
    async def ask(self, operation: bindings.Operation, events: bytes) -> bytes:
        """Send events and return the packed results. There is no timeout. Raises PeerError."""

    def close(self) -> None: ...


class NativeSession:
    """A client session with one request in flight, which batches the calls waiting behind it.

    The package's `ClientAsync` creates and checks Python objects for each event and result. That costs more than a
    replica needs for a transfer, so it would measure the load generator instead.

    It is tied to one event loop.
    """

    def __init__(self, cluster_id: int, addresses: str, begin: Callable[..., Any] = bindings.tb_client_init) -> None:
        self._loop = asyncio.get_running_loop()
        self._numbers = itertools.count(1)
        # The library reads a packet and its events until it has answered.
        self._open: dict[int, tuple[asyncio.Future[bytes], bindings.CPacket, bytes]] = {}
        self._client, self._callback = bindings.CClient(), bindings.OnCompletion(self._on_its_thread)
        cluster = (ctypes.c_uint8 * 16)(*cluster_id.to_bytes(16, "little"))
        status = begin(
            ctypes.byref(self._client), ctypes.byref(cluster), addresses.encode(), len(addresses), 0, self._callback
        )
        if status != bindings.InitStatus.SUCCESS:
            raise PeerError(f"TigerBeetle's client cannot start (it needs io_uring): {status.name.lower()}")

    async def ask(self, operation: bindings.Operation, events: bytes) -> bytes:
        number, answer = next(self._numbers), self._loop.create_future()
        data = ctypes.cast(ctypes.c_char_p(events), ctypes.c_void_p)
        packet = bindings.CPacket(user_data=number, data=data, data_size=len(events), operation=operation)
        self._open[number] = answer, packet, events
        if bindings.tb_client_submit(ctypes.byref(self._client), ctypes.byref(packet)) != bindings.ClientStatus.OK:
            del self._open[number]
            raise PeerError("TigerBeetle's client is closed")
        results: bytes = await answer
        return results

    def _on_its_thread(self, _context: int, packet: Any, _timestamp: int, results: int | None, size: int) -> None:
        copied = ctypes.string_at(results, size) if results else b""
        self._loop.call_soon_threadsafe(self._settle, packet[0].user_data, packet[0].status, copied)

    def _settle(self, number: int, status: int, results: bytes) -> None:
        answer, _, _ = self._open.pop(number)
        if answer.done():
            return
        if (known := bindings.PacketStatus(status)) is bindings.PacketStatus.OK:
            answer.set_result(results)
        else:
            answer.set_exception(PeerError(f"TigerBeetle: {_REASONS.get(known, known.name.lower())}"))

    def close(self) -> None:
        """Close the client. Open requests fail."""
        bindings.tb_client_deinit(ctypes.byref(self._client))


def packed(transfers: Records) -> bytes:
    """Convert Kibubu's transfer records to TigerBeetle's. The IDs increase with time, as TigerBeetle recommends."""
    made = np.zeros(len(transfers), TRANSFER_RECORD)
    made["id"]["_low"], made["id"]["_high"] = transfers["id_lo"], transfers["id_hi"]
    made["debit_account_id"]["_low"] = transfers["debit_account"]
    made["credit_account_id"]["_low"] = transfers["credit_account"]
    made["amount"]["_low"] = transfers["amount_minor"]
    made["ledger"], made["code"] = transfers["ledger"], transfers["code"]
    return made.tobytes()


class RequestBatcher:
    """Combines the calls made in one iteration of the event loop into one request to the client library."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._waiting: list[tuple[bytes, asyncio.Future[bytes]]] = []
        self._waiting_bytes = 0
        self._tasks: set[asyncio.Task[None]] = set()

    def create(self, transfers: bytes) -> asyncio.Future[bytes]:
        loop = asyncio.get_running_loop()
        if self._waiting_bytes + len(transfers) > EVENTS_MAX * TRANSFER_RECORD.itemsize:
            self._send()
        if not self._waiting:
            loop.call_soon(self._send)
        self._waiting.append((transfers, answer := loop.create_future()))
        self._waiting_bytes += len(transfers)
        return answer

    def _send(self) -> None:
        calls, self._waiting, self._waiting_bytes = self._waiting, [], 0
        if calls:
            self._tasks.add(task := asyncio.create_task(self._ask(calls)))
            task.add_done_callback(self._tasks.discard)

    async def _ask(self, calls: list[tuple[bytes, asyncio.Future[bytes]]]) -> None:
        events = b"".join([one for one, _ in calls])
        try:
            results = await self._session.ask(Operation.CREATE_TRANSFERS, events)
            if len(results) // RESULT_RECORD.itemsize != len(events) // TRANSFER_RECORD.itemsize:
                raise PeerError("TigerBeetle did not answer each transfer")
        except PeerError as error:
            for _, answer in calls:
                if not answer.done():
                    answer.set_exception(error)
            return
        at = 0
        for transfers, answer in calls:
            first, at = at, at + len(transfers) // TRANSFER_RECORD.itemsize * RESULT_RECORD.itemsize
            if not answer.done():
                answer.set_result(results[first:at])


class TransferLoad(PeerLoad):
    """Sends large requests on one session, or spreads the calls over several sessions with more in flight."""

    def __init__(self, sessions: Sequence[Session], setting: Workload, feed: TransferFeed) -> None:
        """Create the load. `feed` must produce transfers converted by `packed`."""
        super().__init__(self._call, setting.clients)
        self._sessions, self._setting, self._feed = sessions, setting, feed
        self.way = f"{len(sessions)} sessions, the calls spread over them"
        self.ways = self._batchers = {
            "one session, its calls joined": itertools.repeat(RequestBatcher(sessions[0])),
            self.way: itertools.cycle(map(RequestBatcher, sessions)),
        }
        self.calls = 0

    async def _call(self, _others: Counter[str]) -> int:
        """Send one batch. Raises PeerError if a transfer is refused, since no account can run out of money."""
        self.calls += 1
        results, batch = await next(self._batchers[self.way]).create(self._feed.take()), self._setting.batch
        if batch == 1 and results[_STATUS_AT : _STATUS_AT + len(_ONE_CREATED)] == _ONE_CREATED:
            return 1  # Avoids NumPy, which would dominate the cost of one transfer.
        check_created(results)
        return batch

    async def close(self) -> None:
        for session in self._sessions:
            session.close()


def check_created(results: bytes) -> None:
    """Raise PeerError unless every account or transfer was created."""
    statuses = np.frombuffer(results, RESULT_RECORD)["status"]
    if (refused := statuses[statuses != CREATED]).size:
        raise PeerError(
            f"TigerBeetle refused {len(refused):,} of {len(statuses):,}, the first with status {refused[0]}"
        )


class PeerLedger:
    """Manages accounts 1 to `accounts`, and one more that issues their money. Its methods raise PeerError."""

    def __init__(self, connect: Callable[[], Session], accounts: int) -> None:
        self._connect = connect
        self._numbers = list(range(1, accounts + 1))
        self._ids = IdSource()
        self._loads: list[tuple[int, TransferLoad]] = []  # Each with its batch size.

    def open(self) -> None:
        count = len(self._numbers)
        accounts = np.zeros(count + 1, ACCOUNT_RECORD)
        accounts["id"]["_low"], accounts["ledger"], accounts["code"] = np.arange(1, count + 2), LEDGER_KES, 1
        accounts["flags"][:count] = AccountFlags.DEBITS_MUST_NOT_EXCEED_CREDITS
        check_created(self._ask(Operation.CREATE_ACCOUNTS, accounts, np.ndarray.tobytes))
        money = funding(self._ids, count + 1, self._numbers, WALLET_OPENING_MINOR)
        check_created(self._ask(Operation.CREATE_TRANSFERS, money, packed))

    def load(self, setting: Workload) -> TransferLoad:
        sessions = [self._connect() for _ in range(min(setting.clients, SESSIONS_MAX))]
        load = TransferLoad(sessions, setting, TransferFeed(self._numbers, setting.batch, ids=self._ids, pack=packed))
        self._loads.append((setting.batch, load))
        return load

    def check(self, done: int) -> str:
        """Verify every balance and return a summary line.

        The seeded feeds are replayed, since recording would slow the load.
        """
        count = len(self._numbers)
        debited, credited = np.zeros(count + 1, np.int64), np.full(count + 1, WALLET_OPENING_MINOR)
        for batch, load in self._loads:
            feed = TransferFeed(self._numbers, batch)
            for _ in range(load.calls):
                sent = np.frombuffer(feed.take(), TRANSFER)
                np.add.at(debited, sent["debit_account"], AMOUNT_MINOR)
                np.add.at(credited, sent["credit_account"], AMOUNT_MINOR)
        ids = np.column_stack([self._numbers, np.zeros(count)]).astype("<u8")
        found = np.frombuffer(self._ask(Operation.LOOKUP_ACCOUNTS, ids, np.ndarray.tobytes), ACCOUNT_RECORD)
        if found["id"]["_low"].tolist() != self._numbers:
            raise PeerError(f"TigerBeetle's books are wrong: it has {len(found):,} of {count:,} accounts")
        is_wrong = (found["debits_posted"]["_low"] != debited[1:]) | (found["credits_posted"]["_low"] != credited[1:])
        moved = int(debited.sum()) // AMOUNT_MINOR
        if is_wrong.any() or moved < done:
            raise PeerError(
                f"TigerBeetle's books are wrong: {int(is_wrong.sum()):,} accounts differ from the "
                f"{moved:,} transfers that were sent; {done:,} were acknowledged"
            )
        return f"tigerbeetle: {moved:,} transfers; debits and credits of each of {count:,} accounts agree with them"

    def _ask(self, operation: Operation, events: Records, pack: Callable[[Records], bytes]) -> bytes:
        async def by_pages() -> bytes:
            with closing(self._connect()) as session:
                pages = (pack(events[at : at + EVENTS_MAX]) for at in range(0, len(events), EVENTS_MAX))
                return b"".join([await asyncio.wait_for(session.ask(operation, one), ANSWER_WAIT_S) for one in pages])

        return asyncio.run(by_pages())


class TigerBeetle:
    def __init__(self, release: str, replicas: Replicas, books: PeerLedger) -> None:
        self._release, self._replicas, self._books = release, replicas, books

    def description(self) -> str:
        return (
            f"tigerbeetle {self._release}: {REPLICAS} replicas, {SYNCED_REPLICAS} of them synced before a reply; "
            "the CPU of the first counts as the leader's"
        )

    def watched(self) -> list[tuple[str, psutil.Process]]:
        self._replicas.check_running()
        children = enumerate(self._replicas.children)
        return [(FOLLOWERS if number else LEADER, psutil.Process(child.pid)) for number, child in children]

    async def load(self, setting: Workload) -> TransferLoad:
        return self._books.load(setting)

    def check(self, done: int) -> str:
        self._replicas.check_running()
        return self._books.check(done)


@contextmanager
def running_tigerbeetle(binary: Path, release: str, folder: Path, accounts: int) -> Iterator[TigerBeetle]:
    """Run TigerBeetle with funded accounts during the block. Raises PeerError."""
    with running_replicas(binary, folder) as replicas:
        books = PeerLedger(partial(NativeSession, CLUSTER_ID, replicas.addresses), accounts)
        try:
            books.open()
            yield TigerBeetle(release, replicas, books)
        except TimeoutError as error:
            replicas.check_running()
            raise PeerError("a call was not answered in time, though TigerBeetle's replicas run") from error
