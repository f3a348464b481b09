"""Makes one attempt to deliver a callback: renders the event in its dialect, signs and sends it, and reports the
result.
"""

from __future__ import annotations

import hmac
import logging
import time
from base64 import b64encode
from collections.abc import Iterable, Sequence
from contextlib import aclosing, suppress

from kibubu.business.v1.callbacks_pb2 import Attempt, Event, Parcel, Report, Verdict
from prometheus_client import CollectorRegistry, Counter

from api_edge.callbacks.connection import Answer
from api_edge.callbacks.courier import Courier
from api_edge.callbacks.sender import Sender
from api_edge.dialect_interface import Dialect
from api_edge.refusals import RefusedError
from api_edge.request import Edge

_log = logging.getLogger("kibubu.api")
BODY_REPORTED_BYTES_MAX = 16_384
_SUCCESS = range(200, 300)
_OUTCOMES = ("delivered", "refused", "no_answer", "not_rendered")
_UNKNOWN = "unknown"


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
        sender = Sender(edge.settings.callbacks)
        async with aclosing(sender):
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

    Return the webhook headers with one signature for each key. A receiver needs to verify only one of them.
    """
    content = f"{event_id}.{time_s}.".encode() + body
    signatures = " ".join("v1," + b64encode(hmac.digest(key, content, "sha256")).decode() for key in keys)
    return {"webhook-id": event_id, "webhook-timestamp": str(time_s), "webhook-signature": signatures}
