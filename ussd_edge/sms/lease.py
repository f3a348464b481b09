"""This module requests and renews an outbox's lease from the leader, and tracks until when the outbox may send.

The leader's side is node/outputs/feed/outbox_lease.py.
"""

from __future__ import annotations

import itertools
import math
import os
import time
from collections.abc import Callable

import grpc
from kibubu.feed.v1.feed_pb2 import HoldLeaseRequest, HoldLeaseResponse, Shard

from kibubu_client import Client, NotAppliedError, UnknownOutcomeError
from ussd_edge.sms.limits import LEASE_CALL_S, LEASE_USED_SHARE, WITHOUT_LEASES_S

_UPTIME = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)


def uptime_s() -> float:
    """Return the time on a clock that, unlike Linux's monotonic clock, advances while the machine is suspended."""
    return time.clock_gettime(_UPTIME)


class Lease:
    """The lease of one shard.

    All leases of an outbox have the same `holder_id`, by which the leader distributes them.
    """

    def __init__(
        self,
        client: Client,
        clock_s: Callable[[], float] = uptime_s,
        shard: Shard | None = None,
        holder_id: bytes = b"",
    ) -> None:
        client.skip_older_nodes()
        self._client, self._clock_s = client, clock_s
        self._holder_id, self._sequence = holder_id or os.urandom(16), itertools.count(1)
        self.shard = shard or Shard(index=0, count=1)
        self._ends_s = -math.inf
        self.is_unknown_to_nodes = False  # the last call found a leader of release 0.1.0, which has no leases

    def is_valid(self) -> bool:
        return self._clock_s() < self._ends_s

    def end(self) -> None:
        self._ends_s = -math.inf

    async def ask(self, request: HoldLeaseRequest, *, was_alone: bool = False) -> HoldLeaseResponse | None:
        """Call the leader, and return its response, or None if it gave none. The lease is counted from before the call,
        because this process may be suspended during it.

        A leader without leases grants none to another outbox either, so an outbox that was sending continues under it.
        """
        request.holder_id, request.sequence = self._holder_id, next(self._sequence)
        request.shard.CopyFrom(self.shard)
        began_s, self.is_unknown_to_nodes = self._clock_s(), False
        try:
            response = await self._client.hold_outbox_lease(request, LEASE_CALL_S)
        except (NotAppliedError, UnknownOutcomeError) as error:
            cause = error.__cause__  # the error's own type says "unknown" as soon as one node is down
            if isinstance(cause, grpc.aio.AioRpcError) and cause.code() is grpc.StatusCode.UNIMPLEMENTED:
                self.is_unknown_to_nodes = True
                if was_alone or self.is_valid():
                    self._ends_s = began_s + WITHOUT_LEASES_S
            return None
        self._ends_s = began_s + LEASE_USED_SHARE * response.lease_ms / 1_000
        return response
