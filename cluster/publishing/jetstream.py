"""Publishes to NATS JetStream. Each message's ID lets the stream drop a repeat within its duplicate window.

NATS can lose a message and store the next one, so each account has only one unacknowledged message at a time. Different
accounts' messages are sent together.
"""

from __future__ import annotations

import asyncio
import itertools
from collections import defaultdict, deque
from collections.abc import Sequence
from contextlib import suppress

from nats.aio.client import Client
from nats.errors import Error as NatsError
from nats.js.errors import NoStreamResponseError

from cluster.publishing.broker import CONTENT_TYPE, Connection, Message, Outage

ANSWER_WAIT_S, RETRY_S = 5, 0.5
_FAILURES = (NatsError, OSError, EOFError)


class JetStreamBroker:
    def __init__(self, connection: Connection, outage: Outage) -> None:
        """Connect when the first message is published. Raises PublishingError for unusable settings."""
        self._connection, self._tls = connection, connection.tls_context()
        self._servers, self._outage = itertools.cycle(connection.servers), outage
        self._client: Client | None = None
        self._cause: Exception | None = None  # the client raises general errors, and reports their cause separately

    async def publish(self, messages: Sequence[Message]) -> None:
        queues: dict[str, deque[Message]] = defaultdict(deque)
        for one in messages:
            queues[one.key].append(one)
        while True:
            try:
                client = self._client or await self._connect()
                async with asyncio.TaskGroup() as group:
                    for queue in filter(None, queues.values()):
                        group.create_task(self._send(client, queue))
                break
            except* _FAILURES as errors:
                self._outage.report(self._reason(errors.exceptions[0]))
            await self.close()
            await asyncio.sleep(RETRY_S)
        self._outage.end()

    def _reason(self, error: Exception) -> str:
        if isinstance(error, NoStreamResponseError):
            return f"no available stream has the subjects {self._connection.topic}.>"
        cause = self._cause or error
        return str(cause) or type(cause).__name__

    async def _connect(self) -> Client:
        async def note(error: Exception) -> None:
            self._cause = error

        user, password = self._connection.user or None, self._connection.password or None
        self._client, self._cause = Client(), None
        await self._client.connect(
            f"nats://{next(self._servers)}", name="kibubu", tls=self._tls, user=user,
            password=password if user else None, token=None if user else password, error_cb=note,
            allow_reconnect=False, max_reconnect_attempts=1, reconnect_time_wait=0, connect_timeout=ANSWER_WAIT_S,
        )  # fmt: skip
        return self._client

    async def _send(self, client: Client, queue: deque[Message]) -> None:
        stream = client.jetstream(timeout=ANSWER_WAIT_S)
        while queue:
            one = queue[0]
            headers = {"Nats-Msg-Id": one.id, "Content-Type": CONTENT_TYPE}
            await stream.publish(f"{self._connection.topic}.{one.category}", one.body, headers=headers)
            queue.popleft()

    async def close(self) -> None:
        client, self._client = self._client, None
        if client is not None:
            with suppress(*_FAILURES):
                async with asyncio.timeout(ANSWER_WAIT_S):
                    await client.close()
