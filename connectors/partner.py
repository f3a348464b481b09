"""Carries out one partner's claims, within its own concurrency limit and circuit breaker."""

from __future__ import annotations

import logging
import time
from collections import Counter
from collections.abc import Callable

from kibubu.rails.v1 import rails_pb2 as pb
from yarl import URL

from connectors.adapter import MakeAdapter, PartnerTable, Result, unknown
from connectors.metrics import Metrics
from connectors.provider_http import NotSentError, ProviderError, ProviderHttp

FAULTS_TO_OPEN = 5
OPEN_S = 30.0
TEXT_LENGTH_MAX = 200  # of a provider's message or reference; keeps a batch of reports small
_log = logging.getLogger("kibubu.connectors")


class Breaker:
    """Stops sends after several faults in a row. After a pause, it allows one trial send at a time."""

    def __init__(self) -> None:
        self._faults, self._trial_at_s = 0, 0.0

    @property
    def is_open(self) -> bool:
        return self._faults >= FAULTS_TO_OPEN

    def sends_max(self, concurrency: int, now_s: float) -> int:
        return int(now_s >= self._trial_at_s) if self.is_open else concurrency

    def record(self, now_s: float, *, is_fault: bool) -> None:
        self._faults, self._trial_at_s = self._faults + 1 if is_fault else 0, now_s + OPEN_S


class Partner:
    def __init__(
        self, name: str, table: PartnerTable, make_adapter: MakeAdapter, metrics: Metrics,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:  # fmt: skip
        self.name, self._concurrency, self._metrics, self._clock = name, table.concurrency, metrics, clock
        self._http = ProviderHttp(URL(table.url), timeout_s=table.timeout_s)
        self.adapter = make_adapter(self._http)
        self.in_flight = Counter[int]()  # the claims whose outcome the leader has not yet recorded, by action
        self._breaker = Breaker()
        metrics.breaker_open.labels(name).set_function(lambda: self._breaker.is_open)

    def capacity(self, claims_max: int) -> pb.Capacity:
        """Return how many claims can start now. Queries have their own limit, and go on while the breaker is open."""
        queries = min((self._concurrency + 3) // 4 - self.in_flight[pb.ACTION_QUERY], claims_max // 3)
        sends = self._breaker.sends_max(self._concurrency, self._clock()) - self.in_flight[pb.ACTION_SEND]
        return pb.Capacity(partner=self.name, sends_max=max(min(sends, claims_max - queries), 0), queries_max=queries)

    async def carry_out(self, claim: pb.Claim, lease_end_s: float) -> pb.Report:
        """Send the payment or query its status, and return the report. Any unexpected error gives UNKNOWN."""
        is_send, start_s = claim.action == pb.ACTION_SEND, self._clock()
        action = "send" if is_send else "query"
        try:
            result = await (self._send(claim, lease_end_s) if is_send else self.adapter.query(claim))
        except ProviderError as error:
            result = unknown(str(error))
        except Exception as error:  # Only the type is shown, because the message could contain a secret.
            result = unknown(f"the adapter failed: {type(error).__name__}")
        detail = result.detail[:TEXT_LENGTH_MAX]
        if result.is_fault:
            _log.warning("%s: the %s of payment %s failed: %r", self.name, action, claim.payment_id.hex(), detail)
        if is_send:
            self._record(result)
        outcome = pb.Outcome.Name(result.outcome).removeprefix("OUTCOME_").lower()
        self._metrics.results.labels(self.name, action, outcome).inc()
        self._metrics.seconds.labels(self.name, action).observe(self._clock() - start_s)
        return pb.Report(
            payment_id=claim.payment_id, partner=self.name, outcome=result.outcome, detail=detail,
            provider_reference=result.provider_reference[:TEXT_LENGTH_MAX],
        )  # fmt: skip

    async def _send(self, claim: pb.Claim, lease_end_s: float) -> Result:
        """Make the only call that can deliver this payment."""
        if not claim.HasField("airtime"):
            return Result(pb.OUTCOME_FAILED, "not sent: this connector delivers only airtime", is_fault=True)
        try:
            request = await self.adapter.prepare_send(claim)
        except ProviderError as error:
            return _not_sent(error)
        if self._clock() >= lease_end_s:  # Staff may soon refund the payment.
            return Result(pb.OUTCOME_FAILED, "not sent: the lease ended first", is_fault=True)
        try:
            answer = await self._http.call(request)
        except NotSentError as error:
            return _not_sent(error)
        return self.adapter.read_send(claim, answer)

    def _record(self, result: Result) -> None:
        was_open = self._breaker.is_open
        self._breaker.record(self._clock(), is_fault=result.is_fault)
        if self._breaker.is_open != was_open:
            _log.warning("%s: the circuit breaker is now %s", self.name, "closed" if was_open else "open")

    async def close(self) -> None:
        await self._http.close()


def _not_sent(error: ProviderError) -> Result:
    is_fault = error.is_fault if isinstance(error, NotSentError) else True
    return Result(pb.OUTCOME_FAILED, f"not sent: {error}", is_fault=is_fault)
