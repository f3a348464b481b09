"""This module forwards each deliver_sm to the edge as an HTTP call, and returns each answer as a submit_sm."""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import time
from http import HTTPStatus

import aiohttp
from prometheus_client import CollectorRegistry, Counter, Gauge
from smpplib import consts
from yarl import URL

from kibubu_client.proxies import uses_proxy
from kibubu_shared.process.http_client import open_session
from ussd_edge.gateways.interface import SECRET_HEADER
from ussd_edge.smpp import ussd
from ussd_edge.smpp.connection import LinkError
from ussd_edge.smpp.link import NotBoundError, SmppLink
from ussd_edge.smpp.ussd import IN_FLIGHT_MAX, Delivered, LinkSettings, UssdReply

EDGE_TIMEOUT_S = 10.0
SCREEN_S_MAX = 10.0  # for delivering a screen to the centre; by then the network has timed out
THROTTLED_PAUSE_S = 0.5
_TOO_FAST = (consts.SMPP_ESME_RTHROTTLED, consts.SMPP_ESME_RMSGQFUL)
_log = logging.getLogger("kibubu.smpp")


class BridgeMetrics:
    def __init__(self, registry: CollectorRegistry) -> None:
        self.bound = Gauge("kibubu_smpp_bound", "1 while bound to the USSD centre", registry=registry)
        self.last_contact = Gauge(
            "kibubu_smpp_heard_timestamp_seconds", "Time of the centre's last message, or of this process's start",
            registry=registry,
        )  # fmt: skip
        self.steps = Counter("kibubu_smpp_steps", "USSD requests passed to the edge", ["outcome"], registry=registry)


class Bridge:
    def __init__(self, settings: LinkSettings, edge_url: str, secret: str, metrics: BridgeMetrics) -> None:
        self._settings = settings
        self._edge_url = URL(edge_url)
        self._metrics = metrics
        headers = {"Content-Type": "application/json"} | ({SECRET_HEADER.decode(): secret} if secret else {})
        self._http = open_session(
            self._edge_url, headers, timeout_s=EDGE_TIMEOUT_S, connections=IN_FLIGHT_MAX, follows_proxy=uses_proxy()
        )
        self._tasks: set[asyncio.Task[None]] = set()
        self._window = asyncio.Semaphore(settings.window)
        self._paused_until_s = 0.0
        self._link = SmppLink(settings, lambda pdu: self._take(ussd.delivered(pdu, settings)))
        metrics.bound.set_function(lambda: self._link.is_bound)
        metrics.last_contact.set_function(self._link.last_contact_s)

    async def run(self) -> None:
        """Stay bound to the message centre until cancelled."""
        # after a cancellation the connection stays open, so that `close` can finish the steps in flight
        await self._link.start()

    async def close(self) -> None:
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=EDGE_TIMEOUT_S)
        await self._link.close()
        await self._http.close()

    def _take(self, delivered: Delivered) -> None:
        if not delivered.op:
            self._metrics.steps.labels("no_ussd").inc()  # an SMS, which this process does not handle
        elif len(self._tasks) >= IN_FLIGHT_MAX:
            self._metrics.steps.labels("too_many").inc()
        else:
            task = asyncio.create_task(self._pass_on(delivered))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _pass_on(self, delivered: Delivered) -> None:
        fields = {"msisdn": delivered.msisdn, "code": delivered.code, "op": delivered.op, "text": delivered.text}
        if delivered.session is not None:
            fields["session"] = delivered.session
        try:
            async with self._http.post(self._edge_url, data=json.dumps(fields), allow_redirects=False) as reply:
                body = await reply.read()
            answer = json.loads(body) if reply.status == HTTPStatus.OK else None
        except (aiohttp.ClientError, ValueError) as error:
            _log.warning("the edge did not answer: %s", type(error).__name__)
            self._metrics.steps.labels("edge_down").inc()
            return  # a payment is still confirmed by SMS, and a retry of the step does not pay twice
        if answer is None:
            self._metrics.steps.labels("refused").inc()
        elif answer["silent"]:
            self._metrics.steps.labels("ended").inc()
        else:
            is_shown = await self._show(UssdReply(delivered, answer["text"], bool(answer["ends"])))
            self._metrics.steps.labels("answered" if is_shown else "lost").inc()

    async def _show(self, answer: UssdReply) -> bool:
        """Send a screen, and return whether the centre accepted it.

        It is sent again only if it was certainly rejected, because a screen that is shown twice would be answered
        twice.
        """
        fields = ussd.submitted(answer, self._settings)
        with contextlib.suppress(LinkError, TimeoutError):
            async with asyncio.timeout(SCREEN_S_MAX), self._window:
                while (status := await self._submit(fields)) in (*_TOO_FAST, consts.SMPP_ESME_RINVBNDSTS):
                    pass
                return not status
        return False

    async def _submit(self, fields: dict[str, object]) -> int:
        """Submit a screen, and return the centre's status.

        Throttling applies to the whole account, so it pauses all screens.
        """
        await asyncio.sleep(max(0.0, self._paused_until_s - time.monotonic()))
        try:
            status = (await self._link.submit(**fields)).status
        except NotBoundError:
            return int(consts.SMPP_ESME_RINVBNDSTS)
        if status in _TOO_FAST:
            self._paused_until_s = time.monotonic() + THROTTLED_PAUSE_S
        return status
