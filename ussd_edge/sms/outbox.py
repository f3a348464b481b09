"""This module runs the outbox: it follows the change feed, stores the messages, sends them and retries failures."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import random
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from itertools import repeat

from kibubu_client import AheadOfLogError, Client
from ussd_edge.menu.texts import Sentences
from ussd_edge.sms import limits
from ussd_edge.sms.formatting import Style
from ussd_edge.sms.gateways.file_sink import FileSink
from ussd_edge.sms.interface import SmsGateway
from ussd_edge.sms.limits import IDLE_S_MAX, RETRY_S_MAX, RETRY_S_MIN, WAITING_MAX
from ussd_edge.sms.metrics import Metrics, ShardGauges
from ussd_edge.sms.sending import Outcome, Queue, QueuedSms, SendRate, failure_of
from ussd_edge.sms.shard_assignment import EVERYTHING, ShardAssignment, place_of
from ussd_edge.sms.source import Source, end_of_the_log, place_at
from ussd_edge.sms.store import OutboxStore

_log = logging.getLogger("kibubu.sms")
_SECOND_NS = 1_000_000_000


@dataclass(frozen=True, slots=True)
class OutboxSettings:
    """An outbox's settings. The starting point applies only while the store has no cursor."""

    style: Style
    from_beginning: bool = False  # start at the beginning of the log, not at its end
    from_ns: int = 0  # if set, start at this time
    age_s_max: int = limits.AGE_S_DEFAULT
    senders: int = limits.SENDERS_DEFAULT  # for each shard
    texts_per_second_max: float = math.inf  # for all shards together


async def first_position(client: Client, settings: OutboxSettings) -> int:
    if settings.from_ns:
        return await place_at(client, settings.from_ns)
    return 1 if settings.from_beginning else await end_of_the_log(client)


class Outbox:
    def __init__(
        self,
        client: Client,
        store: OutboxStore,
        gateway: SmsGateway,
        words_of: Mapping[str, Sentences],
        settings: OutboxSettings,
        metrics: Metrics,
        *,
        clock_ns: Callable[[], int] = time.time_ns,
        monotonic: Callable[[], float] = time.monotonic,
        may_send: Callable[[], bool] = lambda: True,
        share: ShardAssignment = EVERYTHING,
    ) -> None:
        """`clock_ns` is the local clock, which never expires a message. `may_send` is checked before each message."""
        self._may_send = may_send
        self._client, self._store, self._gateway = client, store, gateway
        self._source = Source(client, words_of, settings.style, share)
        self._settings, self._metrics = settings, metrics
        self._clock_ns, self._monotonic, self._cluster_clock = clock_ns, monotonic, ClusterClock(monotonic)
        self._age_ns_max = settings.age_s_max * _SECOND_NS
        self._changed, self._settled = asyncio.Event(), asyncio.Event()
        self._is_cursor_valid = asyncio.Event()  # nothing is sent until the cursor is known to fit the nodes' log
        self._removed: list[range] = []  # log positions that a restore removed
        self._erased_ids: set[str] = set()  # queued messages that an erasure has removed from the store
        self._queue, self._pace = Queue(), SendRate(settings.texts_per_second_max / share.count)
        self._in_flight = self._lag = 0
        self._attempts: dict[str, asyncio.Task[None]] = {}  # by SMS ID; none raises, so they need no task group
        self._ended: list[tuple[QueuedSms, Outcome]] = []  # finished attempts that are not stored yet
        self._parts_taken: dict[str, int] = {}  # accepted parts by SMS ID, not stored yet
        self._oldest_ns = 0
        self._requeues_expired = True  # true while expired messages may be within a raised age limit
        self._load()
        metrics.follow(share.index, ShardGauges(lambda: len(self._queue), self._oldest_s, lambda: self._lag, may_send))

    def _load(self) -> None:
        now_s, now_ms = self._monotonic(), self._clock_ns() // 1_000_000
        for one, due_ms in self._store.all_waiting():
            # A message that blocks later ones to its phone is due at once, or they would overtake it.
            left_s = (due_ms - now_ms) / 1_000 if one.attempts >= limits.IN_ORDER_ATTEMPTS else 0.0
            # Cap the delay, in case the local clock was or is wrong.
            self._queue.add(one, now_s + min(max(left_s, 0.0), RETRY_S_MAX))
        self._oldest_ns = self._queue.oldest_ns

    def _oldest_s(self) -> float:
        now_ns = self._cluster_clock.now_ns or self._clock_ns()
        return max(now_ns - self._oldest_ns, 0) / _SECOND_NS if self._oldest_ns else 0.0

    async def run(self) -> None:
        """Read and send until cancelled."""
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._read())
                tasks.create_task(self._send_all())
        finally:
            for task in self._attempts.values():
                task.cancel()
            self._settle()  # store the last results

    async def drain(self) -> None:
        while self._in_flight:
            await asyncio.sleep(limits.SETTLE_S)

    # --- reading the feed -----------------------------------------------------------------------------------------

    async def _read(self) -> None:
        while True:
            try:
                await self._follow()
            except AheadOfLogError as error:
                if not error.next_position:
                    raise
                read_up_to, _ = self._store.cursor or (error.next_position, 0)
                self._removed.append(range(error.next_position, read_up_to + 1))
                dropped = self._store.rewind(error.next_position)
                _log.warning("%s. %d SMS messages about the removed entries will not be sent", error, dropped)
                self._is_cursor_valid.set()

    async def _follow(self) -> None:
        """Read the feed into the queue. Return when reading must restart at a later position."""
        place = self._store.cursor or await self._first_place()
        async with self._source.pages(place) as pages:
            async for page in pages:
                self._is_cursor_valid.set()
                self._metrics.note_contact()
                self._cluster_clock.advance_to(page.applied_timestamp_ns)
                self._erase({event.erasure.account_number for event in page.events if event.HasField("erasure")})
                self._requeue_expired()
                texts = self._source.messages_of(page)
                while len(self._queue) >= WAITING_MAX:  # backpressure: the feed waits until there is room
                    self._settled.clear()
                    await self._settled.wait()
                place = self._source.share.next_place((page.next_position, page.next_offset))
                self._store.append(*place, texts)
                self._lag = max(page.applied_position + 1 - place[0], 0)
                self._add([QueuedSms(sms) for sms in texts])
                if place != (page.next_position, page.next_offset):
                    return

    def _erase(self, accounts: set[int]) -> None:
        """Delete the messages to and about erased customers. The cursor moves afterwards, so a crash repeats this."""
        if accounts:
            self._erased_ids.update(self._store.erase(accounts, self._forgotten_before_ns))
            if isinstance(self._gateway, FileSink):
                self._gateway.erase(accounts)

    @property
    def _forgotten_before_ns(self) -> int:
        return self._cluster_clock.now_ns - self._age_ns_max - limits.TOO_OLD_KEPT_S * _SECOND_NS

    async def _first_place(self) -> tuple[int, int]:
        place = await first_position(self._client, self._settings)
        self._store.append(place, 0, [])
        return place, 0

    def _requeue_expired(self) -> None:
        """Queue expired messages again, in case `age_s_max` was raised."""
        if self._requeues_expired and self._cluster_clock.now_ns and len(self._queue) < WAITING_MAX // 2:
            found = self._store.requeue_expired(self._cluster_clock.now_ns - self._age_ns_max, WAITING_MAX // 2)
            self._requeues_expired = bool(found)
            self._add(found)

    def _add(self, texts: list[QueuedSms]) -> None:
        now_s = self._monotonic()
        for one in texts:
            self._queue.add(one, now_s)
        self._oldest_ns = self._queue.oldest_ns
        self._changed.set()  # even without new messages, because the cluster's time may have advanced

    # --- sending --------------------------------------------------------------------------------------------------

    async def _send_all(self) -> None:
        """Send messages as they become due.

        A sender is free as soon as its own message has finished, however slow the others are.
        """
        await self._is_cursor_valid.wait()
        while True:
            self._changed.clear()
            if self._ended or self._parts_taken:
                if len(self._ended) < self._in_flight:
                    await asyncio.sleep(limits.SETTLE_S)  # let more attempts finish, to store them together
                self._settle()
            due, next_due_s = self._take_due()
            self._start_attempts(due)
            await asyncio.sleep(0)  # messages can finish without awaiting, so yield to the feed reader
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(max(next_due_s, 0.0), IDLE_S_MAX)):
                    await self._changed.wait()

    def _take_due(self) -> tuple[list[QueuedSms], float]:
        """Return the messages to send now, and the seconds until more may be due."""
        oldest_sent_ns, knows_ages = self._cluster_clock.now_ns - self._age_ns_max, self._knows_ages()
        due: list[QueuedSms] = []
        while knows_ages and self._in_flight < self._settings.senders and self._may_send():
            now_s = self._monotonic()
            one = self._queue.take(now_s) if now_s >= self._pace.next_s else None
            if one is None:
                return due, max(self._queue.next_due_s, self._pace.next_s) - now_s
            self._in_flight += 1
            is_erased = one.sms.id in self._erased_ids
            if is_erased or (self._removed and any(place_of(one.sms.id)[0] in gone for gone in self._removed)):
                self._end(one, Outcome.GONE)
            elif one.sms.made_ns < oldest_sent_ns:
                self._end(one, Outcome.TOO_OLD)
            else:
                self._pace.begin(now_s)
                due.append(one)
        return due, IDLE_S_MAX

    def _knows_ages(self) -> bool:
        """Return whether messages' ages can be judged.

        If the local clock finds one too old, only the cluster's time decides.
        """
        if self._cluster_clock.now_ns or not self._oldest_ns:
            return True
        return self._clock_ns() - self._oldest_ns <= self._age_ns_max

    def _start_attempts(self, due: list[QueuedSms]) -> None:
        """Give each message a task, except that a file takes all of them at once."""
        if not isinstance(self._gateway, FileSink):
            for one in due:
                self._attempts[one.sms.id] = asyncio.create_task(self._send_one(one))
        elif due:
            began_s = self._monotonic()
            try:
                self._gateway.send_all([one.sms for one in due])
            except Exception as error:
                self._ended += [(one, failure_of(one, error, self._pace, began_s, self._monotonic())) for one in due]
            else:
                self._ended += zip(due, repeat(Outcome.SENT))
            self._changed.set()

    async def _send_one(self, one: QueuedSms) -> None:
        def on_part(count: int) -> None:
            one.sms = replace(one.sms, parts_taken=count)
            self._parts_taken[one.sms.id] = count
            self._changed.set()

        began_s = self._monotonic()
        try:
            await self._gateway.send(one.sms, on_part)
        except Exception as error:
            self._end(one, failure_of(one, error, self._pace, began_s, self._monotonic()))
        else:
            self._pace.taken()
            self._end(one, Outcome.SENT)
        del self._attempts[one.sms.id]

    def _end(self, one: QueuedSms, outcome: Outcome) -> None:
        self._ended.append((one, outcome))
        self._changed.set()

    def _settle(self) -> None:
        """Store the results of all finished attempts in one transaction.

        A sender is free only after that, so a crash duplicates at most as many messages as there are senders.
        """
        ended, self._ended = self._ended, []
        now_s, now_ms = self._monotonic(), self._clock_ns() // 1_000_000
        ids: dict[Outcome, list[str]] = {outcome: [] for outcome in Outcome}
        again: list[tuple[str, int]] = []
        sent = ids[Outcome.SENT]  # hashing an enum is a Python call
        for one, outcome in ended:
            if outcome is Outcome.SENT:
                sent.append(one.sms.id)
                self._queue.done(one)
                continue
            ids[outcome].append(one.sms.id)
            if outcome in (Outcome.OUTAGE, Outcome.THROTTLED):
                self._queue.put_back(one, now_s)
            elif outcome is Outcome.FAILED:
                pause = pause_s(one.attempts)
                again.append((one.sms.id, now_ms + int(pause * 1_000)))
                self._queue.again(one, now_s + pause)
            else:
                self._queue.done(one)
        done = [*sent, *ids[Outcome.REFUSED], *ids[Outcome.GONE]]
        self._store.settle(done, again, ids[Outcome.TOO_OLD], self._parts_taken.items())
        self._parts_taken.clear()
        self._metrics.note({outcome: own for outcome, own in ids.items() if own})
        if ids[Outcome.TOO_OLD]:
            self._store.forget_too_old(self._forgotten_before_ns)
        self._in_flight -= len(ended)
        self._settled.set()
        self._oldest_ns = self._queue.oldest_ns


def pause_s(attempts: int) -> float:
    """Return an exponential backoff with jitter, so that a recovering gateway does not get all retries at once."""
    longest_s = min(RETRY_S_MIN * 2.0 ** min(attempts, 20), RETRY_S_MAX)
    return longest_s * random.uniform(0.5, 1.0)


class ClusterClock:
    """Estimates the cluster's time.

    The local clock may briefly be a day ahead after a boot or with an empty clock battery, which would make every
    queued message look too old.
    """

    def __init__(self, monotonic: Callable[[], float]) -> None:
        self._monotonic = monotonic
        self._newest_ns, self._received_s = 0, 0.0

    def advance_to(self, timestamp_ns: int) -> None:
        """Record the newest log entry's timestamp, which is a lower bound of the cluster's time."""
        if timestamp_ns > self.now_ns:
            self._newest_ns, self._received_s = timestamp_ns, self._monotonic()

    @property
    def now_ns(self) -> int:
        """The cluster's time, or 0 before any node has responded."""
        if not self._newest_ns:
            return 0
        return self._newest_ns + int((self._monotonic() - self._received_s) * 1e9)
