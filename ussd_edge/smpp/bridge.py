"""From the link to the edge and back: each deliver_sm is one HTTP call, each answer one submit_sm."""

from __future__ import annotations

import asyncio
import json
import logging

import httpx
from prometheus_client import CollectorRegistry, Counter, Gauge

from ussd_edge.gateways.seam import SECRET_HEADER
from ussd_edge.smpp import ussd
from ussd_edge.smpp.connection import LinkError
from ussd_edge.smpp.link import SmppLink
from ussd_edge.smpp.ussd import Answer, Delivered, LinkSettings

IN_FLIGHT_MAX = 500  # beyond it a step is dropped: its phone shows the network's own time-out
EDGE_TIMEOUT_S = 10.0
_log = logging.getLogger("kibubu.smpp")


class BridgeMetrics:
    def __init__(self, registry: CollectorRegistry) -> None:
        self.bound = Gauge("kibubu_smpp_bound", "1 while bound to the message centre", registry=registry)
        self.last_contact = Gauge(
            "kibubu_smpp_heard_timestamp_seconds", "When the message centre last said anything, or we began",
            registry=registry,
        )  # fmt: skip
        self.steps = Counter("kibubu_smpp_steps", "Steps passed to the edge", ["outcome"], registry=registry)


class Bridge:
    def __init__(self, settings: LinkSettings, edge_url: str, secret: str, metrics: BridgeMetrics) -> None:
        self._settings = settings
        self._edge_url = edge_url
        self._metrics = metrics
        self._http = httpx.AsyncClient(
            headers={SECRET_HEADER.decode(): secret} if secret else {}, timeout=EDGE_TIMEOUT_S,
            limits=httpx.Limits(max_connections=IN_FLIGHT_MAX),
        )  # fmt: skip
        self._tasks: set[asyncio.Task[None]] = set()
        self._link = SmppLink(settings, lambda pdu: self._take(ussd.delivered(pdu, settings.session_field)))
        metrics.bound.set_function(lambda: self._link.is_bound)
        metrics.last_contact.set_function(self._link.last_contact_s)

    async def run(self) -> None:
        """Bound for ever, as far as the message centre allows it."""
        await self._link.start()  # cancelled here, the connection is left to `close`, for what is under way

    async def close(self) -> None:
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=EDGE_TIMEOUT_S)
        await self._link.close()
        await self._http.aclose()

    def _take(self, delivered: Delivered) -> None:
        if not delivered.op:
            self._metrics.steps.labels("no_ussd").inc()  # an SMS, which is nobody's here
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
            reply = await self._http.post(self._edge_url, content=json.dumps(fields))
            answer = reply.json() if reply.status_code == httpx.codes.OK else None
        except (httpx.HTTPError, ValueError) as error:
            _log.warning("the edge does not answer: %s", type(error).__name__)
            self._metrics.steps.labels("edge_down").inc()
            return  # a payment is still confirmed by SMS, and a retry of the step does not pay twice
        if answer is None:
            self._metrics.steps.labels("refused").inc()
        elif answer["silent"]:
            self._metrics.steps.labels("ended").inc()
        else:
            self._answer(Answer(delivered, answer["text"], bool(answer["ends"])))

    def _answer(self, answer: Answer) -> None:
        try:
            self._link.post(**ussd.submitted(answer, self._settings))
        except LinkError:
            self._metrics.steps.labels("lost").inc()  # as a phone that hung up loses it
        else:
            self._metrics.steps.labels("answered").inc()
