"""Creates TigerBeetle's initial accounts, and afterwards checks each balance against the transfers sent."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import numpy as np
import psutil
from tigerbeetle.bindings import AccountFlags, Operation

from cluster.bench.feed import AMOUNT_MINOR, TransferFeed
from cluster.bench.meters import FOLLOWERS, LEADER
from cluster.bench.peers import PeerError
from cluster.bench.tigerbeetle.load import SESSIONS_MAX, TransferLoad, check_created, packed
from cluster.bench.tigerbeetle.replicas import CLUSTER_ID, Replicas, running_replicas
from cluster.bench.tigerbeetle.session import ACCOUNT, EVENTS_MAX, NativeSession, Session
from cluster.bench.wallets import OPENING_MINOR
from cluster.bench.workloads import REPLICAS, SYNCED_REPLICAS, Workload
from cluster.harness.packed_transfers import IdSource, fresh_batch, template
from kibubu_client.records import TRANSFER, Records
from kibubu_shared.admin.vocabulary import CODE_ISSUE, LEDGER_KES

ANSWER_WAIT_S = 60.0  # TigerBeetle's client has no timeout of its own.


class PeerLedger:
    """Manages accounts 1 to `accounts`, and one more that issues their money. Its methods raise PeerError."""

    def __init__(self, connect: Callable[[], Session], accounts: int) -> None:
        self._connect = connect
        self._numbers = list(range(1, accounts + 1))
        self._ids = IdSource()
        self._loads: list[tuple[int, TransferLoad]] = []  # Each with its batch size.

    def open(self) -> None:
        count = len(self._numbers)
        accounts = np.zeros(count + 1, ACCOUNT)
        accounts["id"]["_low"], accounts["ledger"], accounts["code"] = np.arange(1, count + 2), LEDGER_KES, 1
        accounts["flags"][:count] = AccountFlags.DEBITS_MUST_NOT_EXCEED_CREDITS
        check_created(self._ask(Operation.CREATE_ACCOUNTS, accounts, np.ndarray.tobytes))
        form = template(count, amount_minor=OPENING_MINOR, ledger=LEDGER_KES, code=CODE_ISSUE)
        money = fresh_batch(form, self._ids, np.full(count, count + 1, np.uint64), np.array(self._numbers, np.uint64))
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
        debited, credited = np.zeros(count + 1, np.int64), np.full(count + 1, OPENING_MINOR)
        for batch, load in self._loads:
            feed = TransferFeed(self._numbers, batch)
            for _ in range(load.calls):
                sent = np.frombuffer(feed.take(), TRANSFER)
                np.add.at(debited, sent["debit_account"], AMOUNT_MINOR)
                np.add.at(credited, sent["credit_account"], AMOUNT_MINOR)
        ids = np.column_stack([self._numbers, np.zeros(count)]).astype("<u8")
        found = np.frombuffer(self._ask(Operation.LOOKUP_ACCOUNTS, ids, np.ndarray.tobytes), ACCOUNT)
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
            session = self._connect()
            try:
                pages = (pack(events[at : at + EVENTS_MAX]) for at in range(0, len(events), EVENTS_MAX))
                return b"".join([await asyncio.wait_for(session.ask(operation, one), ANSWER_WAIT_S) for one in pages])
            finally:
                session.close()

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
def running(binary: Path, release: str, folder: Path, accounts: int) -> Iterator[TigerBeetle]:
    """Run TigerBeetle with funded accounts during the block. Raises PeerError."""
    with running_replicas(binary, folder) as replicas:
        books = PeerLedger(partial(NativeSession, CLUSTER_ID, replicas.addresses), accounts)
        try:
            books.open()
            yield TigerBeetle(release, replicas, books)
        except TimeoutError as error:
            replicas.check_running()
            raise PeerError("a call was not answered in time, though TigerBeetle's replicas run") from error
