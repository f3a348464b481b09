"""This module implements the session store in Redis, which several edges can share.

It finds the primary at a fixed address, through Sentinels, or in a Redis Cluster.

Redis replicates asynchronously, so a new primary may lack the last writes. Each session therefore has a stamp beside
it: the replication ID and the time of the primary that stored it. Each promotion creates a new ID, so a session with
another ID may be stale. The session's own key and value are unchanged, so edges without stamps can read them.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections import deque
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

from redis import exceptions
from redis.asyncio import BlockingConnectionPool, Redis
from redis.asyncio.cluster import ClusterNode, RedisCluster
from redis.asyncio.connection import parse_url
from redis.asyncio.retry import Retry
from redis.asyncio.sentinel import MasterNotFoundError
from redis.backoff import NoBackoff

from ussd_edge import limits
from ussd_edge.limits import SENTINEL_ANSWER_S_MAX, STORE_CALL_S_MAX
from ussd_edge.store import EmbeddedStore, Found, StoreDownError

_OPTIONS: dict[str, Any] = {
    "socket_timeout": limits.STORE_TIMEOUT_S,
    "socket_connect_timeout": limits.STORE_TIMEOUT_S,
    "decode_responses": True,
    "retry": Retry(NoBackoff(), 0),  # the store decides which calls to retry
}


# These are scripts so that the replication ID and the session come from the same server.
_PRIMARY = """
local info = redis.call('INFO', 'replication')
if string.find(info, 'role:slave', 1, true) then return redis.error_reply('READONLY This is a replica.') end
local id = string.match(info, 'master_replid:(%x+)') or ''
"""
_GET = f"""{_PRIMARY}
local was_promoted = string.find(info, 'master_replid2:0*[1-9a-f]') and 1 or 0
return {{redis.call('GET', KEYS[1]) or '', redis.call('GET', KEYS[2]) or '', id, was_promoted}}
"""
_PUT = f"""{_PRIMARY}
local time = redis.call('TIME')
local at_us = string.format('%s%06d', time[1], time[2])
redis.call('SET', KEYS[1], ARGV[1], 'EX', ARGV[2])
redis.call('SET', KEYS[2], at_us .. ' ' .. id, 'EX', ARGV[2])
return at_us
"""
_FAILURES = (exceptions.RedisError, exceptions.RedisClusterException, OSError)
_NOT_ALLOWED = ("unknown command", "unknown redis command", "no permissions", "can't run this command", "not allowed")
_log = logging.getLogger("kibubu.ussd")


@dataclass(frozen=True, slots=True)
class Replication:
    """The Sentinels or the Cluster nodes. At most one of the two is set."""

    sentinel_urls: tuple[str, ...] = ()
    cluster_nodes: tuple[tuple[str, int], ...] = ()


def _servers_at(url: str, replication: Replication) -> _OneAddress | _Sentinels | _Cluster:
    """Return the way to the primary.

    Each kind says whether a replica replaces a failed primary (`fails_over`). Its `forget` discards the known primary
    after a failed call, because it may have moved.
    """
    if replication.sentinel_urls:
        return _Sentinels(url, replication.sentinel_urls)
    return _Cluster(url, replication.cluster_nodes) if replication.cluster_nodes else _OneAddress(url)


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
            with contextlib.suppress(exceptions.RedisError, OSError):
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


class RedisStore:
    """A session store in Redis.

    `url` is redis://, rediss:// (TLS) or unix://, as for redis-py. With Sentinels, its host is their name for the
    primary.
    """

    is_remote = True

    def __init__(self, url: str, replication: Replication | None = None) -> None:
        self._servers = _servers_at(url, replication or Replication())
        self._connections = asyncio.Semaphore(limits.STORE_CONNECTIONS_MAX)
        self._written = EmbeddedStore()  # local copies replace writes that a failover lost
        self._has_stamps = True

    async def get(self, key: str) -> str | None:
        value = await self._call("GET", key)
        return value if isinstance(value, str) else None

    async def put(self, key: str, value: str, seconds_max: int) -> None:
        await self._call("SET", key, value, "EX", seconds_max)

    async def add(self, key: str, value: str, seconds_max: int) -> bool:
        return bool(await self._call("SET", key, value, "EX", seconds_max, "NX"))

    async def drop(self, key: str) -> None:
        await self._call("DEL", key)

    async def get_session(self, key: str) -> Found:
        answer = await self._script(_GET, key)
        if answer is None:
            return Found(await self.get(key))
        value, stamp, primary_id, was_promoted = answer
        at_us, _, writer_id = stamp.partition(" ")
        may_be_stale = writer_id != primary_id if stamp else bool(was_promoted)
        if may_be_stale and (copy := await self._written.get(key)):
            copy_at_us, _, copied = copy.partition(" ")
            value = copied if int(copy_at_us) > int(at_us or 0) else value
        return Found(value or None, may_be_stale)

    async def put_session(self, key: str, value: str, seconds_max: int) -> None:
        at_us = await self._script(_PUT, key, value, seconds_max)
        if at_us is None:
            await self.put(key, value, seconds_max)
        else:
            await self._written.put(key, f"{at_us} {value}", seconds_max)

    async def close(self) -> None:
        await self._servers.close()

    async def _script(self, script: str, key: str, *arguments: str | int) -> Any:
        """Run a script, or return None if a single server forbids it.

        The braces put the stamp into the session's Cluster slot.
        """
        if not self._has_stamps:
            return None
        try:
            return await self._call("EVAL", script, 2, key, f"kibubu:ussd:stamp:{{{key}}}", *arguments, waits=True)
        except StoreDownError as error:
            if not _is_not_allowed(error.__cause__):
                raise
            _log.warning("Redis must allow EVAL, INFO and TIME, or a fail-over that loses a step is not noticed")
            if self._servers.fails_over:
                raise
        self._has_stamps = False
        return None

    async def _call(self, *command: str | int, waits: bool = False) -> Any:
        failures = 0
        while True:
            try:
                async with asyncio.timeout(STORE_CALL_S_MAX), self._connections:
                    primary: Any = await self._servers.primary()
                    return await primary.execute_command(*command)
            except _FAILURES as error:
                failures += 1
                with contextlib.suppress(*_FAILURES):
                    await self._servers.forget()
                if failures == 1 and isinstance(error, (exceptions.ConnectionError, exceptions.ReadOnlyError)):
                    continue  # the failover may be long over, and only this connection stale
                if not (waits and self._is_transient(error)):
                    raise StoreDownError(type(error).__name__) from error
            await asyncio.sleep(limits.STORE_PAUSE_S)

    def _is_transient(self, error: Exception) -> bool:
        if isinstance(error, exceptions.AuthenticationError) or _is_not_allowed(error):
            return False
        return self._servers.fails_over or isinstance(error, exceptions.ReadOnlyError)


def _is_not_allowed(error: BaseException | None) -> bool:
    """Return whether Redis forbids a command. Inside a script such errors have no code, so the message is matched."""
    return isinstance(error, exceptions.ResponseError) and any(words in str(error).lower() for words in _NOT_ALLOWED)
