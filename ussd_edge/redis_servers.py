"""This module finds the Redis primary: at a fixed address, through Sentinels, or in a Redis Cluster."""

from __future__ import annotations

import contextlib
import time
from collections import deque
from dataclasses import dataclass
from typing import Any, Protocol
from urllib.parse import urlsplit

from redis.asyncio import BlockingConnectionPool, Redis
from redis.asyncio.cluster import ClusterNode, RedisCluster
from redis.asyncio.connection import parse_url
from redis.asyncio.retry import Retry
from redis.asyncio.sentinel import MasterNotFoundError
from redis.backoff import NoBackoff
from redis.exceptions import RedisError

from ussd_edge.limits import SENTINEL_ANSWER_S_MAX, STORE_TIMEOUT_S

_OPTIONS: dict[str, Any] = {
    "socket_timeout": STORE_TIMEOUT_S,
    "socket_connect_timeout": STORE_TIMEOUT_S,
    "decode_responses": True,
    "retry": Retry(NoBackoff(), 0),  # the store decides which calls to retry
}


@dataclass(frozen=True, slots=True)
class Replication:
    """The Sentinels or the Cluster nodes. At most one of the two is set."""

    sentinel_urls: tuple[str, ...] = ()
    cluster_nodes: tuple[tuple[str, int], ...] = ()


class Servers(Protocol):
    fails_over: bool  # whether a replica replaces a failed primary

    async def primary(self) -> Redis | RedisCluster: ...

    async def forget(self) -> None:
        """Discard the known primary after a failed call, because it may have moved."""

    async def close(self) -> None: ...


def servers_at(url: str, replication: Replication | None) -> Servers:
    if replication is not None and replication.sentinel_urls:
        return _Sentinels(url, replication.sentinel_urls)
    if replication is not None and replication.cluster_nodes:
        return _Cluster(url, replication.cluster_nodes)
    return _OneAddress(url)


def _client(url: str, **instead: Any) -> Redis:
    return Redis.from_pool(BlockingConnectionPool(**{**_OPTIONS, **parse_url(url), **instead}))


class _OneAddress:
    fails_over = False

    def __init__(self, url: str) -> None:
        self._redis = _client(url)

    async def primary(self) -> Redis:
        return self._redis

    async def forget(self) -> None:
        """Close idle connections.

        A hosted Redis points its name at the new primary, which only new connections reach.
        """
        await self._redis.connection_pool.disconnect(inuse_connections=False)

    async def close(self) -> None:
        await self._redis.aclose()


class _Sentinels:
    """Finds the primary by asking the Sentinels every second. redis-py's own pool asks them only when it connects.

    A deposed primary accepts writes for some more seconds, so two edges could each store their own version of a
    session.
    """

    fails_over = True

    def __init__(self, url: str, sentinel_urls: tuple[str, ...]) -> None:
        self._url = url
        self._name = urlsplit(url).netloc.rpartition("@")[2].partition(":")[0]  # `hostname` would lose its case
        self._sentinels: deque[Any] = deque(map(_client, sentinel_urls))
        self._clients: dict[tuple[str, int], Redis] = {}
        self._address: tuple[str, int] | None = None
        self._ask_at_s = 0.0

    async def primary(self) -> Redis:
        if self._address is None or time.monotonic() >= self._ask_at_s:
            self._ask_at_s = time.monotonic() + SENTINEL_ANSWER_S_MAX
            self._address = await self._ask() or self._address
        if self._address is None:
            raise MasterNotFoundError
        if self._address not in self._clients:
            self._clients[self._address] = _client(self._url, host=self._address[0], port=self._address[1])
        return self._clients[self._address]

    async def _ask(self) -> tuple[str, int] | None:
        """Return the primary's address from the first Sentinel that knows it.

        One that does not moves to the end of the list.
        """
        for sentinel in tuple(self._sentinels):
            with contextlib.suppress(RedisError, OSError):
                found = await sentinel.execute_command("SENTINEL GET-MASTER-ADDR-BY-NAME", self._name)
                if found:
                    return found[0], int(found[1])
            self._sentinels.remove(sentinel)
            self._sentinels.append(sentinel)
        return None

    async def forget(self) -> None:
        self._ask_at_s = 0.0
        self._sentinels.rotate(-1)  # the one that answered may be cut off from the others

    async def close(self) -> None:
        for client in (*self._sentinels, *self._clients.values()):
            await client.aclose()


class _Cluster:
    fails_over = True

    def __init__(self, url: str, nodes: tuple[tuple[str, int], ...]) -> None:
        known = [ClusterNode(host, port) for host, port in nodes]
        # By default the client forgets the nodes that its first map of slots leaves out, such as a young replica.
        self._redis = RedisCluster.from_url(
            url, startup_nodes=known, dynamic_startup_nodes=False, require_full_coverage=False, **_OPTIONS
        )

    async def primary(self) -> RedisCluster:
        return self._redis

    async def forget(self) -> None:
        """Do nothing, because the client follows MOVED and reloads its slot map after a failure."""

    async def close(self) -> None:
        await self._redis.aclose()
        await self._redis.nodes_manager.aclose()  # the call above skips this after a failure
