"""Claims due callbacks from the leader, renders, signs and sends each one, and reports the results.

The courier stores nothing. If it dies, the leader gives its unreported callbacks to another edge.
"""

from __future__ import annotations

import asyncio
import hmac
import logging
import time
from base64 import b64encode
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence
from contextlib import aclosing, suppress
from typing import Any

from kibubu.business.v1.callbacks_pb2 import Attempt, Event, Parcel, Report, Verdict
from prometheus_client import CollectorRegistry, Counter

from api_edge.callbacks.sender import Sender
from api_edge.dialect_interface import Dialect
from api_edge.refusals import RefusedError
from api_edge.request import Edge
from kibubu_client.callbacks import CallbackCalls
from kibubu_client.errors import KibubuError
from kibubu_shared.process.http_connections import Answer
from kibubu_shared.process.tasks import cancel_all

_log = logging.getLogger("kibubu.api")
IN_FLIGHT_MAX = 4_096  # slow receivers are served only while half of this capacity is free
REPORT_BYTES_MAX = 512 * 1_024
GATHER_S = 0.02  # reports within this time share one call and one log entry
PAUSE_S = 1.0  # the delay after the nodes could not be reached
STOP_GRACE_S = 1.0

BODY_REPORTED_BYTES_MAX = 16_384
_SUCCESS = range(200, 300)
_OUTCOMES = ("delivered", "refused", "no_answer", "not_rendered")
_UNKNOWN = "unknown"


class Courier:
    def __init__(
        self, client: CallbackCalls, attempt: Callable[[Parcel], Awaitable[Report]], in_flight_max: int = IN_FLIGHT_MAX
    ) -> None:
        self._client, self._attempt, self._in_flight_max = client, attempt, in_flight_max
        self._in_flight = 0  # claimed and not yet reported
        self._reports: list[Report] = []
        self._report_bytes = 0
        self._tasks: set[asyncio.Task[None]] = set()

    async def run(self) -> None:
        try:
            while True:
                await self._claim()
        finally:
            await self._finish()

    async def _claim(self) -> None:
        room = max(self._in_flight_max - self._in_flight, 0)
        try:
            parcels = await self._client.claim_parcels(room, max(room - self._in_flight_max // 2, 0))
        except KibubuError as error:
            _log.warning("could not claim callbacks from the leader, and will try again: %s", type(error).__name__)
            await asyncio.sleep(PAUSE_S)
            return
        self._in_flight += len(parcels)
        for parcel in parcels:
            self._start(self._deliver(parcel))

    async def _deliver(self, parcel: Parcel) -> None:
        report = await self._attempt(parcel)
        if not self._reports or self._report_bytes >= REPORT_BYTES_MAX:
            self._reports, self._report_bytes = [], 0
            self._start(self._report(self._reports))
        self._reports.append(report)
        self._report_bytes += report.ByteSize()

    async def _report(self, reports: list[Report]) -> None:
        await asyncio.sleep(GATHER_S)
        if reports is self._reports:
            self._reports = []
        try:
            await self._client.report_attempts(reports)
        except KibubuError as error:
            _log.warning(
                "could not report %d callback attempts to the leader, so they may be sent again: %s",
                len(reports),
                type(error).__name__,
            )
        finally:
            self._in_flight -= len(reports)

    def _start(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _finish(self) -> None:
        """Give the attempts in flight a short time to finish, so that they are not sent twice, and then cancel them."""
        loop = asyncio.get_running_loop()
        end_s = loop.time() + STOP_GRACE_S
        while self._tasks and loop.time() < end_s:
            await asyncio.wait(self._tasks, timeout=end_s - loop.time())
        await cancel_all(self._tasks)


class Attempts:
    def __init__(self, dialects: Sequence[Dialect], registry: CollectorRegistry) -> None:
        self._dialects = {dialect.name: dialect for dialect in dialects}
        counter = Counter(
            "kibubu_api_callbacks", "Attempts to deliver a callback", ["dialect", "outcome"], registry=registry
        )
        self._counters = {
            name: {outcome: counter.labels(name, outcome) for outcome in _OUTCOMES}
            for name in (*self._dialects, _UNKNOWN)
        }

    async def run(self, edge: Edge) -> None:
        """Claim and send callbacks until the task is cancelled."""
        async with aclosing(Sender(edge.settings.callbacks)) as sender:
            await Courier(edge.client, lambda parcel: self.make(sender, parcel)).run()

    async def make(self, sender: Sender, parcel: Parcel) -> Report:
        """Attempt one callback and return the report for the leader.

        An internal error counts as a failed attempt, because a retry may reach an edge of a newer release.
        """
        try:
            return await self._make(sender, parcel)
        except Exception as error:
            _log.error(
                "could not prepare a callback in the dialect %r; it counts as a failed attempt: %s",
                parcel.event.dialect,
                type(error).__name__,
            )
            self._counters.get(parcel.event.dialect, self._counters[_UNKNOWN])["not_rendered"].inc()
            attempt = Attempt(
                send_time_ns=time.time_ns(), error="an internal error on our side; nothing is wrong with the address"
            )
            return Report(ticket=parcel.ticket, attempt=attempt)

    async def _make(self, sender: Sender, parcel: Parcel) -> Report:
        event = parcel.event
        dialect = self._dialects[event.dialect]
        rendered = dialect.render_callback(event) if dialect.render_callback is not None else None
        if rendered is None:
            return Report(ticket=parcel.ticket)
        url, time_ns, began_s = rendered.url or event.url, time.time_ns(), time.monotonic()
        headers = {"Content-Type": rendered.content_type, **dict(rendered.headers)}
        headers |= signed_headers(parcel.signing_keys[:], event.id, time_ns // 1_000_000_000, rendered.body)
        answer = await sender.send(rendered.method, url, headers, rendered.body, parcel.timeout_ms / 1_000)
        outcome = "delivered" if answer.status in _SUCCESS else "refused" if answer.status else "no_answer"
        self._counters[dialect.name][outcome].inc()
        report, code = Report(verdict=_verdict(dialect, event, answer)), event.operation.consent.code.encode()
        report.ticket.CopyFrom(parcel.ticket)
        attempt = report.attempt
        attempt.send_time_ns, attempt.duration_ms = time_ns, int((time.monotonic() - began_s) * 1_000)
        attempt.method, attempt.url = rendered.method, url
        attempt.body = _masked(code, rendered.body)[:BODY_REPORTED_BYTES_MAX]
        attempt.status, attempt.answer, attempt.error = answer.status, _masked(code, answer.body), answer.error
        return report


def _verdict(dialect: Dialect, event: Event, answer: Answer) -> Verdict | None:
    """Read the business's verdict from its response to a validation request, or return None.

    A rejection counts with any HTTP status, but an acceptance only with 2xx.
    """
    if event.HasField("validation") and answer.status and dialect.read_validation is not None:
        with suppress(RefusedError):
            verdict = dialect.read_validation(answer.body)
            if verdict is not None and (answer.status in _SUCCESS or not verdict.accepted):
                return verdict
    return None


def _masked(code: bytes, body: bytes) -> bytes:
    """Mask an authorisation code in a request or response body. The code can be spent, so it must not reach the log."""
    return body.replace(code, b"*" * len(code)) if code else body


def signed_headers(keys: Iterable[bytes], event_id: str, time_s: int, body: bytes) -> dict[str, str]:
    """Return the signature headers of the Standard Webhooks convention.

    There is one signature for each key. A receiver needs to verify only one of them.
    """
    content = f"{event_id}.{time_s}.".encode() + body
    signatures = " ".join("v1," + b64encode(hmac.digest(key, content, "sha256")).decode() for key in keys)
    return {"webhook-id": event_id, "webhook-timestamp": str(time_s), "webhook-signature": signatures}
