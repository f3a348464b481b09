"""Generates the load on PostgreSQL. NumPy packs the arrays, so the generator costs no more than Kibubu's."""

from __future__ import annotations

import struct
from collections import Counter
from dataclasses import dataclass
from typing import Any

import numpy as np
import numpy.typing as npt
import psutil
import psycopg
from psycopg.adapt import Dumper

from cluster.bench.load import CallLoad, Tally, TransferFeed
from cluster.bench.postgresql import FUNCTIONS, Peer, check
from cluster.bench.workloads import Workload
from kibubu_client.records import TRANSFER

Connection = psycopg.AsyncConnection[tuple[Any, ...]]
_ARRAY_HEADER = struct.Struct(">5i")  # dimensions, has nulls, the elements' type, their number, the first index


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
    """Convert packed transfers into arrays of IDs, debit accounts, credit accounts and amounts."""
    records = np.frombuffer(packed, TRANSFER)
    numbers = (_Bigints.of(records[name]) for name in ("debit_account", "credit_account", "amount_minor"))
    return _Uuids.of(records["id_hi"], records["id_lo"]), *numbers


class PostgreSqlLoad:
    """Gives each caller a connection. Each call is one prepared statement in one transaction."""

    def __init__(self, connections: list[Connection], feed: TransferFeed) -> None:
        self._connections, self._feed = connections, feed
        self._free = [connection.cursor(binary=True) for connection in connections]
        self.function = FUNCTIONS[0]

    @classmethod
    async def connect(cls, peer: Peer, setting: Workload, accounts: int) -> PostgreSqlLoad:
        connect = psycopg.AsyncConnection.connect
        connections = [await connect(peer.conninfo, autocommit=True) for _ in range(setting.clients)]
        return cls(connections, TransferFeed(list(range(1, accounts + 1)), setting.batch))

    async def take_quickest_way(self, seconds: float) -> str:
        """Keep the faster SQL function and return its name.

        Each runs twice, because the first runs warm the server up.
        """
        done = Counter[str]()
        for self.function in (*FUNCTIONS, *reversed(FUNCTIONS)):
            done[self.function] += (await self.run(seconds)).done
        self.function = done.most_common(1)[0][0]
        return self.function

    async def run(self, seconds: float) -> Tally:
        return await CallLoad(self._call, len(self._connections)).run(seconds)

    async def _call(self, others: Counter[str]) -> int:
        cursor = self._free.pop()
        await cursor.execute(f"SELECT {self.function}(%b, %b, %b, %b)", arguments(self._feed.take()), prepare=True)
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


@dataclass(frozen=True, slots=True)
class PostgreSql:
    """Adapts PostgreSQL's servers and load to the `RunningPeer` interface."""

    servers: Peer
    accounts: int
    acks: int

    def description(self) -> str:
        version, standbys = self.servers.version, len(self.servers.standbys)
        return f"postgresql {version}: a primary, {standbys} standbys, {self.acks} of them synced before a reply"

    def watched(self) -> list[tuple[str, psutil.Process]]:
        return self.servers.watched()

    async def load(self, setting: Workload) -> PostgreSqlLoad:
        return await PostgreSqlLoad.connect(self.servers, setting, self.accounts)

    def check(self, done: int) -> str:
        return check(self.servers, self.accounts, done)
