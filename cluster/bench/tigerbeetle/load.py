"""Generates the load on TigerBeetle: the same transfers, with small calls batched as Kibubu's client batches them."""

from __future__ import annotations

import asyncio
import itertools
from collections import Counter
from collections.abc import Callable, Sequence

import numpy as np
from tigerbeetle.bindings import Operation

from cluster.bench.feed import TransferFeed
from cluster.bench.load import CallLoad, Tally
from cluster.bench.peers import PeerError
from cluster.bench.tigerbeetle.session import CREATED, EVENTS_MAX, RESULT, TRANSFER, Session
from cluster.bench.workloads import Workload
from kibubu_client.records import Records

SESSIONS_MAX = 4  # Each has one request in flight, matching the entries in flight at Kibubu's leader.
_ONE_CREATED = CREATED.to_bytes(4, "little")
_STATUS_AT = 8


def packed(transfers: Records) -> bytes:
    """Convert Kibubu's transfer records to TigerBeetle's. The IDs increase with time, as TigerBeetle recommends."""
    made = np.zeros(len(transfers), TRANSFER)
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
        if self._waiting_bytes + len(transfers) > EVENTS_MAX * TRANSFER.itemsize:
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
            if len(results) // RESULT.itemsize != len(events) // TRANSFER.itemsize:
                raise PeerError("TigerBeetle did not answer each transfer")
        except PeerError as error:
            for _, answer in calls:
                if not answer.done():
                    answer.set_exception(error)
            return
        at = 0
        for transfers, answer in calls:
            first, at = at, at + len(transfers) // TRANSFER.itemsize * RESULT.itemsize
            if not answer.done():
                answer.set_result(results[first:at])


class TransferLoad:
    def __init__(self, sessions: Sequence[Session], setting: Workload, feed: TransferFeed) -> None:
        """Create the load. `feed` must produce transfers converted by `packed`."""
        self._sessions, self._setting, self._feed = sessions, setting, feed
        self._create = self._spread()
        self.calls = 0

    async def take_quickest_way(self, seconds: float) -> str:
        """Keep the faster method and return its name: one session with large requests, or several with more in
        flight.
        """
        ways = {
            "one session, its calls joined": RequestBatcher(self._sessions[0]).create,
            f"{len(self._sessions)} sessions, the calls spread over them": self._spread(),
        }
        done = Counter[str]()
        for name in (*ways, *reversed(ways)):
            self._create = ways[name]
            done[name] += (await self.run(seconds)).done
        ((quickest, _),) = done.most_common(1)
        self._create = ways[quickest]
        return quickest

    def _spread(self) -> Callable[[bytes], asyncio.Future[bytes]]:
        turns = itertools.cycle([RequestBatcher(one).create for one in self._sessions])
        return lambda transfers: next(turns)(transfers)

    async def run(self, seconds: float) -> Tally:
        return await CallLoad(self._call, self._setting.clients).run(seconds)

    async def _call(self, _others: Counter[str]) -> int:
        """Send one batch. Raises PeerError if a transfer is refused, since no account can run out of money."""
        self.calls += 1
        results, batch = await self._create(self._feed.take()), self._setting.batch
        if batch == 1 and results[_STATUS_AT : _STATUS_AT + len(_ONE_CREATED)] == _ONE_CREATED:
            return 1  # Avoids NumPy, which would dominate the cost of one transfer.
        check_created(results)
        return batch

    async def close(self) -> None:
        for session in self._sessions:
            session.close()


def check_created(results: bytes) -> None:
    """Raise PeerError unless every account or transfer was created."""
    statuses = np.frombuffer(results, RESULT)["status"]
    if (refused := statuses[statuses != CREATED]).size:
        raise PeerError(
            f"TigerBeetle refused {len(refused):,} of {len(statuses):,}, the first with status {refused[0]}"
        )
