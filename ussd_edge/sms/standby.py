"""This module runs a standby for every shard: it waits for the leader's lease, sends, and hands the lease over.

Each shard has its own state file, and sends only while it holds its lease.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
import math
import os
import time
from collections import deque
from collections.abc import AsyncIterator, Callable, Mapping
from pathlib import Path

import grpc
from kibubu.feed.v1.feed_pb2 import HoldLeaseRequest, HoldLeaseResponse, OutboxProgress, Shard

from kibubu_client import AheadOfLogError, Client, NotAppliedError, UnknownOutcomeError
from ussd_edge.menu.texts import Sentences
from ussd_edge.sms import limits
from ussd_edge.sms.interface import Sms, SmsGateway
from ussd_edge.sms.limits import DRAIN_S_MAX, RENEW_EVERY_S
from ussd_edge.sms.metrics import Metrics
from ussd_edge.sms.outbox import Outbox, OutboxSettings, first_position
from ussd_edge.sms.shard_assignment import EarlierShard, Place, ShardAssignment, place_of
from ussd_edge.sms.source import Source
from ussd_edge.sms.store import OutboxStore

_UPTIME = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)


_NO_LEASES = "stands by: the leader's release does not support leases. If no outbox is sending, finish the upgrade"
_log = logging.getLogger("kibubu.sms")


def uptime_s() -> float:
    """Return the time on a clock that, unlike Linux's monotonic clock, advances while the machine is suspended."""
    return time.clock_gettime(_UPTIME)


class Lease:
    """The lease of one shard.

    All leases of an outbox have the same `holder_id`, by which the leader distributes them. The leader's side is
    node/outputs/feed/outbox_lease.py.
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
            response = await self._client.hold_outbox_lease(request, limits.LEASE_CALL_S)
        except (NotAppliedError, UnknownOutcomeError) as error:
            cause = error.__cause__  # the error's own type says "unknown" as soon as one node is down
            if isinstance(cause, grpc.aio.AioRpcError) and cause.code() is grpc.StatusCode.UNIMPLEMENTED:
                self.is_unknown_to_nodes = True
                if was_alone or self.is_valid():
                    self._ends_s = began_s + limits.WITHOUT_LEASES_S
            return None
        self._ends_s = began_s + limits.LEASE_USED_SHARE * response.lease_ms / 1_000
        return response


class Standby:
    def __init__(
        self, client: Client, lease: Lease, store: OutboxStore, make_gateway: Callable[[], SmsGateway],
        words_of: Mapping[str, Sentences], settings: OutboxSettings, metrics: Metrics, *, is_alone: bool = False,
    ) -> None:  # fmt: skip
        """`is_alone` says that no other outbox runs, so this one may send under a leader without leases."""
        self._client, self._lease, self._store, self._make_gateway = client, lease, store, make_gateway
        self._words_of, self._settings, self._metrics = words_of, settings, metrics
        self._is_alone = is_alone
        self._outbox: Outbox | None = None  # set once the store is up to date
        self._start, self._state = 0, ""

    async def run(self) -> None:
        """Wait for the lease and send while holding it, until cancelled."""
        if self._store.cursor is None:
            self._start = await first_position(self._client, self._settings)
        while True:
            response = await self._take()
            if response is None and self._lease.is_valid():
                response = await self._send_alone()
            if response is not None and response.lease_ms:
                await self._hold(response)
            elif response is not None:
                self._log_state(f"stands by: {response.holder_name or 'nobody yet'} has the lease")
            elif self._lease.is_unknown_to_nodes:
                self._log_state(_NO_LEASES)
            await asyncio.sleep(RENEW_EVERY_S)

    async def publish_progress(self) -> None:
        """Report the progress of a state file that has only run alone to the leader, where the shards find it."""
        while self._store.cursor is not None and not self._store.is_one_of_several:
            response = await self._lease.ask(HoldLeaseRequest(takes=True, has_begun=True))
            if response is not None and response.lease_ms:
                await self._catch_up(response)
                reported = await self._lease.ask(HoldLeaseRequest(progress=self._stored_progress()))
                if reported is not None and reported.lease_ms:
                    self._store.become_one_of_several()
                    await self._lease.ask(HoldLeaseRequest(gives_up=True))
                    return
            elif response is not None and not response.holder_name:
                _log.warning(
                    "other outboxes started before this one, so the unsent messages in its state file may never be sent"
                )
                self._store.become_one_of_several()
            elif self._lease.is_unknown_to_nodes:
                self._log_state(_NO_LEASES)
            await asyncio.sleep(RENEW_EVERY_S)

    async def _take(self) -> HoldLeaseResponse | None:
        has_begun = self._store.cursor is not None
        request = HoldLeaseRequest(takes=True, has_begun=has_begun)
        was_alone = self._is_alone or (has_begun and not self._store.is_one_of_several)
        if (response := await self._lease.ask(request, was_alone=was_alone)) is not None:
            self._store.become_one_of_several()
            self._metrics.note_contact()
        return response

    async def _send_alone(self) -> HoldLeaseResponse:
        """Send without a lease until a leader supports leases, and return that leader's response."""
        self._log_state("sends without a lease: the leader's release does not support leases")
        async with self._sending(HoldLeaseResponse()):
            while (response := await self._take()) is None:
                await asyncio.sleep(RENEW_EVERY_S)
        return response

    async def _hold(self, taken: HoldLeaseResponse) -> None:
        try:
            async with self._sending(taken):
                is_wanted = await self._renew()
        except asyncio.CancelledError:
            await self._give_up()
            raise
        if is_wanted:
            await self._give_up()

    async def _give_up(self) -> None:
        await self._lease.ask(HoldLeaseRequest(gives_up=True, progress=self._progress()))

    async def _renew(self) -> bool:
        """Renew the lease until it is lost (False) or another outbox should have it (True).

        A progress report is itself a log entry, so a new position alone is not reported.
        """
        reported_changes, reported_position = -1, 0
        while True:
            changes, (position, _) = self._store.changes, self._store.cursor or (0, 0)
            is_report_due = changes != reported_changes or position - reported_position > limits.UNREPORTED_ENTRIES_MAX
            progress = self._progress() if is_report_due else None
            response = await self._lease.ask(HoldLeaseRequest(progress=progress))
            if response is not None and (not response.lease_ms or response.is_wanted_by_another):
                return response.is_wanted_by_another
            if response is not None and progress is not None:
                reported_changes, reported_position = changes, position
            self._log_state(
                "has the lease and sends" if self._lease.is_valid() else "pauses: no leader renews its lease"
            )
            await asyncio.sleep(RENEW_EVERY_S)

    def _progress(self) -> OutboxProgress | None:
        return self._stored_progress() if self._outbox is not None else None

    def _stored_progress(self) -> OutboxProgress | None:
        if (cursor := self._store.cursor) is None:
            return None
        return OutboxProgress(next_position=cursor[0], next_offset=cursor[1], waiting_ids=self._store.waiting_ids())

    @contextlib.asynccontextmanager
    async def _sending(self, taken: HoldLeaseResponse) -> AsyncIterator[None]:
        self._outbox = None
        async with asyncio.TaskGroup() as tasks:
            sending = tasks.create_task(self._send(taken))
            try:
                yield
            finally:
                self._lease.end()
                await self._drain()
                sending.cancel()
                self._metrics.stand_by(self._lease.shard.index)

    async def _send(self, taken: HoldLeaseResponse) -> None:
        share = await self._catch_up(taken)
        gateway = self._make_gateway()  # created only now, because a message centre allows few binds
        try:
            self._outbox = Outbox(
                self._client, self._store, gateway, self._words_of, self._settings, self._metrics,
                may_send=self._lease.is_valid, share=share,
            )  # fmt: skip
            await self._outbox.run()
        finally:
            await gateway.close()

    async def _catch_up(self, taken: HoldLeaseResponse) -> ShardAssignment:
        earlier = [await _earlier(self._client, other) for other in taken.of_other_counts]
        share = ShardAssignment(self._lease.shard.index, self._lease.shard.count, earlier)
        if self._store.cursor is None and not taken.HasField("progress"):
            if taken.start_position and not self._settings.from_ns:  # "Now" is when any outbox first asked for a lease.
                self._start = min(self._start, taken.start_position)
            self._store.append(*share.first_place((self._start, 0)), [])
        await take_over(Source(self._client, self._words_of, self._settings.style, share), self._store, taken.progress)
        return share

    async def _drain(self) -> None:
        if self._outbox is not None:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._outbox.drain(), DRAIN_S_MAX)

    def _log_state(self, state: str) -> None:
        if state != self._state:
            self._state, shard = state, self._lease.shard
            _log.info("this outbox %s%s", state, f" (shard {shard.index + 1} of {shard.count})" * (shard.count > 1))


async def _earlier(client: Client, shard: Shard) -> EarlierShard:
    while True:
        try:
            progress = await client.outbox_progress(shard)
        except NotAppliedError, UnknownOutcomeError:
            await asyncio.sleep(RENEW_EVERY_S)  # without a leader no message is sent anyway
        else:
            place = (progress.next_position, progress.next_offset)
            return EarlierShard(shard.index, shard.count, place, frozenset(progress.waiting_ids))


async def take_over(source: Source, store: OutboxStore, progress: OutboxProgress) -> None:
    """Merge an outbox's state file with the progress that the nodes have stored.

    Either may be ahead. A message stays queued only if neither of them, nor a shard from an earlier shard count, has
    finished it.
    """
    own_place, their_place = store.cursor or (0, 0), (progress.next_position, progress.next_offset)
    waiting = set(progress.waiting_ids)
    store.settle([one for one in store.waiting_ids() if place_of(one) < their_place and one not in waiting], [])
    # The file records no accounts, so only the feed shows which earlier shard such a message belonged to.
    doubtful = {one for one in store.waiting_ids() if place_of(one) < source.share.earlier_end}
    store.settle(list(doubtful - {sms.id for sms in await _rebuilt(source, doubtful)}), [])
    if own_place < their_place:
        missing = {one for one in waiting if place_of(one) >= own_place}
        store.append(*their_place, await _rebuilt(source, missing))


async def _rebuilt(source: Source, ids: set[str]) -> list[Sms]:
    """Rebuild those of the messages that this shard must still send. Only the feed pages that contain one are read."""
    places, texts = deque(sorted({place_of(one) for one in ids})), list[Sms]()
    while places:
        written, next_place = await _page_at(source, places[0])
        texts += [sms for sms in written if sms.id in ids]
        while places and places[0] < next_place:
            places.popleft()
    return texts


async def _page_at(source: Source, place: Place) -> tuple[list[Sms], Place]:
    try:
        async with source.pages(place) as pages:
            page = await anext(pages)
            while (page.next_position, page.next_offset) <= place:  # this node has yet to apply it
                page = await anext(pages)
    except AheadOfLogError:
        return [], (place[0] + 1, 0)  # a restore removed this entry
    return source.messages_of(page), (page.next_position, page.next_offset)


def shard_file(book_file: Path, index: int, count: int) -> Path:
    return book_file.with_name(f"{book_file.stem}.{index + 1}-of-{count}{book_file.suffix}")


async def run_shards(
    count: int, book_file: Path, store: OutboxStore, lease: Callable[..., Lease],
    standby: Callable[[Lease, OutboxStore], Standby],
) -> None:  # fmt: skip
    """Run all shards until cancelled.

    `store` is `book_file` itself, which is used if there is only one shard. Raises OutboxStoreError.
    """
    holder_id = os.urandom(16)
    whole = standby(lease(holder_id=holder_id), store)
    if count == 1:
        await whole.run()
        return
    with contextlib.ExitStack() as files:
        stores = [
            files.enter_context(contextlib.closing(OutboxStore(shard_file(book_file, index, count))))
            for index in range(count)
        ]
        await whole.publish_progress()
        store.become_one_of_several()
        async with asyncio.TaskGroup() as tasks:
            for index, own in enumerate(stores):
                tasks.create_task(standby(lease(shard=Shard(index=index, count=count), holder_id=holder_id), own).run())
