"""The outbox: follows the change feed, keeps what is to be sent, sends it, and tries again what failed."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import random
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from kibubu_client import AheadOfLogError, Client
from ussd_edge.menu.texts import Sentences
from ussd_edge.sms.limits import (
    AGE_S_DEFAULT,
    IDLE_S_MAX,
    RETRY_S_MAX,
    RETRY_S_MIN,
    SENDERS_DEFAULT,
    SETTLE_S,
    TOO_OLD_KEPT_S,
    WAITING_MAX,
)
from ussd_edge.sms.metrics import Metrics
from ussd_edge.sms.nodes_time import NodesTime
from ussd_edge.sms.places import end_of_the_log, place_at
from ussd_edge.sms.queue import Queue, Waiting
from ussd_edge.sms.seam import SmsFailedError, SmsGateway, SmsRefusedError
from ussd_edge.sms.store import OutboxStore
from ussd_edge.sms.texts import position_of, texts_of
from ussd_edge.sms.writing import Style

_log = logging.getLogger("kibubu.sms")
_SECOND_NS = 1_000_000_000
_SENT, _FAILED, _REFUSED, _TOO_OLD, _GONE = "sent", "failed", "refused", "too_old", "gone"


@dataclass(frozen=True, slots=True)
class OutboxSettings:
    """The starting point applies only while the store has no cursor."""

    style: Style
    from_beginning: bool = False  # of the log; else from the first start on
    from_ns: int = 0  # or from this time on
    age_s_max: int = AGE_S_DEFAULT
    senders: int = SENDERS_DEFAULT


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
    ) -> None:
        """`clock_ns`: the machine's own clock, by which no text is judged."""
        self._client, self._store, self._gateway = client, store, gateway
        self._words_of, self._settings, self._metrics = words_of, settings, metrics
        self._clock_ns, self._monotonic, self._nodes = clock_ns, monotonic, NodesTime(monotonic)
        self._age_ns_max = settings.age_s_max * _SECOND_NS
        self._changed = asyncio.Event()
        self._is_in_place = asyncio.Event()  # nothing is sent until the cursor is known to fit the nodes' log
        self._gone: list[range] = []  # positions of a log that a restore has ended
        self._queue = Queue()
        self._on_their_way = 0
        self._ended: list[tuple[Waiting, str]] = []  # with what became of the attempt, not noted yet
        self._oldest_ns = 0
        self._brings_back = True  # as long as there may be texts that are not too old any more
        self._load()
        metrics.follow(lambda: len(self._queue), self._oldest_s)

    def _load(self) -> None:
        now_s, now_ms = self._monotonic(), self._clock_ns() // 1_000_000
        for one, due_ms in self._store.all_waiting():
            # No pause is longer, whatever this machine's clock was or is.
            self._queue.add(one, now_s + min(max((due_ms - now_ms) / 1_000, 0.0), RETRY_S_MAX))
        self._oldest_ns = self._queue.oldest_ns

    def _oldest_s(self) -> float:
        now_ns = self._nodes.now_ns or self._clock_ns()
        return max(now_ns - self._oldest_ns, 0) / _SECOND_NS if self._oldest_ns else 0.0

    async def run(self) -> None:
        """Until it is cancelled."""
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._read())
                tasks.create_task(self._send_all(tasks))
        finally:
            self._settle()  # what was sent in the last moment

    # --- in -------------------------------------------------------------------------------------------------------

    async def _read(self) -> None:
        while True:
            try:
                await self._follow()
            except AheadOfLogError as error:
                if not error.next_position:
                    raise
                read_up_to, _ = self._store.cursor or (error.next_position, 0)
                self._gone.append(range(error.next_position, read_up_to + 1))
                dropped = self._store.go_back(error.next_position)
                _log.warning("%s. %d texts of what is gone are not sent", error, dropped)
                self._is_in_place.set()

    async def _follow(self) -> None:
        position, offset = self._store.cursor or await self._first_place()
        async for page in self._client.pages(position, offset, transfers=False, notices=True):
            self._is_in_place.set()
            self._metrics.note_contact()
            self._nodes.advance_to(page.applied_timestamp_ns)
            self._bring_back()
            texts = [sms for event in page.events for sms in texts_of(event, self._words_of, self._settings.style)]
            while len(self._queue) >= WAITING_MAX:  # backpressure: the feed waits until there is room
                await asyncio.sleep(IDLE_S_MAX)
            self._store.take_in(page.next_position, page.next_offset, texts)
            self._metrics.lag.set(max(page.applied_position + 1 - page.next_position, 0))
            self._add([Waiting(sms) for sms in texts])

    async def _first_place(self) -> tuple[int, int]:
        place = 1
        if self._settings.from_ns:
            place = await place_at(self._client, self._settings.from_ns)
        elif not self._settings.from_beginning:
            place = await end_of_the_log(self._client)
        self._store.take_in(place, 0, [])
        return place, 0

    def _bring_back(self) -> None:
        """Queues old texts again, in case `age_s_max` was raised."""
        if self._brings_back and self._nodes.now_ns and len(self._queue) < WAITING_MAX // 2:
            found = self._store.bring_back(self._nodes.now_ns - self._age_ns_max, WAITING_MAX // 2)
            self._brings_back = bool(found)
            self._add(found)

    def _add(self, texts: list[Waiting]) -> None:
        for one in texts:
            self._queue.add(one, self._monotonic())
        self._oldest_ns = self._queue.oldest_ns
        self._changed.set()  # also where the nodes' time alone is new

    # --- out ------------------------------------------------------------------------------------------------------

    async def _send_all(self, tasks: asyncio.TaskGroup) -> None:
        """Each sender is free for the next text as soon as its own has ended, however slow the others are."""
        await self._is_in_place.wait()
        while True:
            self._changed.clear()
            if self._ended:
                if len(self._ended) < self._on_their_way:
                    await asyncio.sleep(SETTLE_S)  # others may end, and are noted with it
                self._settle()
            may_send = self._can_judge()
            while may_send and self._on_their_way < self._settings.senders:
                one = self._queue.take(self._monotonic())
                if one is None:
                    break
                self._on_their_way += 1
                tasks.create_task(self._send_one(one))
            is_waiting = may_send and self._on_their_way < self._settings.senders
            next_due_s = self._queue.next_due_s - self._monotonic() if is_waiting else IDLE_S_MAX
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(max(next_due_s, 0.0), IDLE_S_MAX)):
                    await self._changed.wait()

    def _can_judge(self) -> bool:
        """Where this machine's clock finds a text too old, only the nodes' time can tell."""
        if self._nodes.now_ns or not self._oldest_ns:
            return True
        return self._clock_ns() - self._oldest_ns <= self._age_ns_max

    async def _send_one(self, one: Waiting) -> None:
        self._ended.append((one, await self._attempt(one)))
        self._changed.set()

    async def _attempt(self, one: Waiting) -> str:
        if any(position_of(one.sms) in gone for gone in self._gone):
            return _GONE
        if self._nodes.now_ns - one.sms.made_ns > self._age_ns_max:
            return _TOO_OLD
        try:
            await self._gateway.send(one.sms)
        except SmsRefusedError as error:
            _log.warning("text %s was refused for good: %s", one.sms.id, error)
            return _REFUSED
        except SmsFailedError as error:
            _log.warning("text %s was not sent, attempt %d: %s", one.sms.id, one.attempts + 1, error)
            return _FAILED
        except Exception as error:
            # The name only: what it says may quote the text.
            _log.error("text %s was not sent, attempt %d: %s", one.sms.id, one.attempts + 1, type(error).__name__)
            return _FAILED
        return _SENT

    def _settle(self) -> None:
        """Note what became of all that ended, in one transaction. Only then is a sender free again: so a crash makes no
        more texts come twice than there are senders."""
        ended, self._ended = self._ended, []
        now_s, now_ms = self._monotonic(), self._clock_ns() // 1_000_000
        ids: dict[str, list[str]] = {outcome: [] for outcome in (_SENT, _REFUSED, _TOO_OLD, _GONE)}
        again: list[tuple[str, int]] = []
        for one, outcome in ended:
            self._metrics.texts.labels(outcome).inc()
            if outcome == _FAILED:
                pause = pause_s(one.attempts)
                again.append((one.sms.id, now_ms + int(pause * 1_000)))
                self._queue.again(one, now_s + pause)
            else:
                ids[outcome].append(one.sms.id)
                self._queue.done(one)
        self._store.settle([*ids[_SENT], *ids[_REFUSED], *ids[_GONE]], again, ids[_TOO_OLD])
        if ids[_TOO_OLD]:
            self._store.forget_too_old(self._nodes.now_ns - self._age_ns_max - TOO_OLD_KEPT_S * _SECOND_NS)
        self._on_their_way -= len(ended)
        self._oldest_ns = self._queue.oldest_ns


def pause_s(attempts: int) -> float:
    """Growing pauses with jitter, so that a gateway that recovers does not get all retries at once."""
    longest_s = min(RETRY_S_MIN * 2.0 ** min(attempts, 20), RETRY_S_MAX)
    return longest_s * random.uniform(0.5, 1.0)
