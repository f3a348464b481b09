"""One of several outboxes: it stands by until it gets the lease, sends while it holds it, and hands it over."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Callable, Mapping
from functools import partial

from kibubu.feed.v1.feed_pb2 import HoldLeaseRequest, HoldLeaseResponse, OutboxProgress

from kibubu_client import Client
from ussd_edge.menu.texts import Sentences
from ussd_edge.sms.lease import Lease
from ussd_edge.sms.limits import DRAIN_S_MAX, RENEW_EVERY_S, UNREPORTED_ENTRIES_MAX
from ussd_edge.sms.metrics import Metrics
from ussd_edge.sms.outbox import Outbox, OutboxSettings, first_position
from ussd_edge.sms.seam import SmsGateway
from ussd_edge.sms.store import OutboxStore
from ussd_edge.sms.takeover import take_over
from ussd_edge.sms.texts import texts_of

_log = logging.getLogger("kibubu.sms")


class Standby:
    def __init__(
        self, client: Client, lease: Lease, store: OutboxStore, make_gateway: Callable[[], SmsGateway],
        words_of: Mapping[str, Sentences], settings: OutboxSettings, metrics: Metrics,
    ) -> None:  # fmt: skip
        self._client, self._lease, self._store, self._make_gateway = client, lease, store, make_gateway
        self._words_of, self._settings, self._metrics = words_of, settings, metrics
        self._outbox: Outbox | None = None  # set once the store is up to date
        self._state = ""

    async def run(self) -> None:
        """Until it is cancelled."""
        # "now" is the moment of the start, however much later the first lease comes.
        start = 0 if self._store.cursor else await first_position(self._client, self._settings)
        while True:
            response = await self._take()
            if response is None and self._lease.is_valid():
                response = await self._send_alone()
            if response is not None and response.lease_ms:
                if self._store.cursor is None and not response.HasField("progress"):
                    self._store.take_in(start, 0, [])
                await self._hold(response.progress)
            elif response is not None:
                self._enter(f"stands by: {response.holder_name or 'nobody yet'} has the lease")
            elif self._lease.is_unknown_to_nodes:
                self._enter("stands by: the leader's release knows no leases. If no outbox sends, finish the upgrade")
            await asyncio.sleep(RENEW_EVERY_S)

    async def _take(self) -> HoldLeaseResponse | None:
        has_begun = self._store.cursor is not None
        request = HoldLeaseRequest(takes=True, has_begun=has_begun)
        response = await self._lease.ask(request, was_alone=has_begun and not self._store.is_one_of_several)
        if response is not None:
            self._store.become_one_of_several()
            self._metrics.note_contact()
        return response

    async def _send_alone(self) -> HoldLeaseResponse:
        """Until a leader knows leases; returns its answer."""
        self._enter("goes on alone: the leader's release knows no leases")
        async with self._sending(OutboxProgress()):
            while (response := await self._take()) is None:
                await asyncio.sleep(RENEW_EVERY_S)
        return response

    async def _hold(self, progress: OutboxProgress) -> None:
        try:
            async with self._sending(progress):
                await self._renew()
        except asyncio.CancelledError:
            await self._lease.ask(HoldLeaseRequest(gives_up=True, progress=self._progress()))
            raise

    async def _renew(self) -> None:
        """Until another has the lease. A report is an entry of the log itself, so a new place alone is no news."""
        reported_changes, reported_position = -1, 0
        while True:
            changes, (position, _) = self._store.changes, self._store.cursor or (0, 0)
            has_news = changes != reported_changes or position - reported_position > UNREPORTED_ENTRIES_MAX
            progress = self._progress() if has_news else None
            response = await self._lease.ask(HoldLeaseRequest(progress=progress))
            if response is not None and not response.lease_ms:
                return
            if response is not None and progress is not None:
                reported_changes, reported_position = changes, position
            self._enter("has the lease and sends" if self._lease.is_valid() else "pauses: no leader renews its lease")
            await asyncio.sleep(RENEW_EVERY_S)

    def _progress(self) -> OutboxProgress | None:
        if self._outbox is None or (cursor := self._store.cursor) is None:
            return None
        return OutboxProgress(next_position=cursor[0], next_offset=cursor[1], waiting_ids=self._store.waiting_ids())

    @contextlib.asynccontextmanager
    async def _sending(self, progress: OutboxProgress) -> AsyncIterator[None]:
        self._outbox = None
        async with asyncio.TaskGroup() as tasks:
            sending = tasks.create_task(self._send(progress))
            try:
                yield
            finally:
                self._lease.end()
                await self._drain()
                sending.cancel()
                self._metrics.stand_by()

    async def _send(self, progress: OutboxProgress) -> None:
        write = partial(texts_of, words_of=self._words_of, style=self._settings.style)
        await take_over(self._client, self._store, progress, write)
        gateway = self._make_gateway()  # only now, as a message centre allows few binds
        try:
            self._outbox = Outbox(
                self._client, self._store, gateway, self._words_of, self._settings, self._metrics,
                may_send=self._lease.is_valid,
            )  # fmt: skip
            await self._outbox.run()
        finally:
            await gateway.close()

    async def _drain(self) -> None:
        if self._outbox is not None:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._outbox.until_none_is_on_its_way(), DRAIN_S_MAX)

    def _enter(self, state: str) -> None:
        if state != self._state:
            self._state = state
            _log.info("this outbox %s", state)
