"""This module implements the session store in Redis, which several edges can share.

Redis replicates asynchronously, so a new primary may lack the last writes. Each session therefore has a stamp beside
it: the replication ID and the time of the primary that stored it. Each promotion creates a new ID, so a session with
another ID may be stale. The session's own key and value are unchanged, so edges without stamps can read them.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from typing import Any

from redis import exceptions

from ussd_edge.limits import STORE_CALL_S_MAX, STORE_CONNECTIONS_MAX, STORE_PAUSE_S
from ussd_edge.redis_servers import Replication, servers_at
from ussd_edge.store import EmbeddedStore, Found, StoreDownError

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


class RedisStore:
    """A session store in Redis.

    `url` is redis://, rediss:// (TLS) or unix://, as for redis-py. With Sentinels, its host is their name for the
    primary.
    """

    is_remote = True

    def __init__(self, url: str, replication: Replication | None = None) -> None:
        self._servers = servers_at(url, replication)
        self._connections = asyncio.Semaphore(STORE_CONNECTIONS_MAX)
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
            return await self._call("EVAL", script, 2, key, f"kibubu:ussd:stamp:{{{key}}}", *arguments, is_patient=True)
        except StoreDownError as error:
            if not _is_not_allowed(error.__cause__):
                raise
            _log.warning("Redis must allow EVAL, INFO and TIME, or a fail-over that loses a step is not noticed")
            if self._servers.fails_over:
                raise
        self._has_stamps = False
        return None

    async def _call(self, *command: str | int, is_patient: bool = False) -> Any:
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
                if not (is_patient and self._may_pass(error)):
                    raise StoreDownError(type(error).__name__) from error
            await asyncio.sleep(STORE_PAUSE_S)

    def _may_pass(self, error: Exception) -> bool:
        if isinstance(error, exceptions.AuthenticationError) or _is_not_allowed(error):
            return False
        return self._servers.fails_over or isinstance(error, exceptions.ReadOnlyError)


def _is_not_allowed(error: BaseException | None) -> bool:
    """Return whether Redis forbids a command. Inside a script such errors have no code, so the message is matched."""
    return isinstance(error, exceptions.ResponseError) and any(words in str(error).lower() for words in _NOT_ALLOWED)
