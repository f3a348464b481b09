"""Carries out one partner's claims and look-ups, within its own concurrency limit and circuit breaker."""

from __future__ import annotations

import asyncio
import logging
import time
from collections import Counter, deque
from collections.abc import Callable

from kibubu.rails.v1 import rails_pb2 as pb
from yarl import URL

from connectors.adapter import TEXT_LENGTH_MAX, PartnerConfig, Result, unknown
from connectors.leader_link import CallLeader, LeaderLink
from connectors.metrics import Metrics
from connectors.provider_http import NotSentError, ProviderError, ProviderHttp

FAULTS_TO_OPEN = 5
OPEN_S = 30.0
QUERIES_AHEAD_S, QUERIES_AHEAD_MAX = 2.0, 400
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
        self, name: str, config: PartnerConfig, call_leader: CallLeader, metrics: Metrics,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:  # fmt: skip
        table = config.table
        self.name, self._concurrency, self._metrics, self._clock = name, table.concurrency, metrics, clock
        self._http = ProviderHttp(URL(table.url), timeout_s=table.timeout_s, tls=config.tls)
        self._leader = LeaderLink(name, call_leader, metrics.discrepancies.labels(name).inc)
        self._timeout_s = table.timeout_s
        self.adapter = config.make_adapter(self._http, self._leader)
        self._lookups_running = 0
        self.in_flight = Counter[int]()  # the claims whose outcome the leader has not yet recorded, by action
        self._queries_max = (table.concurrency + 3) // 4
        self._querying = asyncio.Semaphore(self._queries_max)
        self._answer_times_s = deque[float](maxlen=QUERIES_AHEAD_MAX)  # of the latest queries
        self._breaker = Breaker()
        metrics.breaker_open.labels(name).set_function(lambda: self._breaker.is_open)

    def capacity(self, claims_max: int) -> pb.Capacity:
        """Return how many claims to take now. Queries have their own limit, and go on while the breaker is open.

        A send must start at once, because its outcome is unknown if the connector dies. Queries can wait their turn, so
        as many more are taken as the partner has answered in the last QUERIES_AHEAD_S.
        """
        now_s, answered = self._clock(), self._answer_times_s
        while answered and answered[0] < now_s - QUERIES_AHEAD_S:
            answered.popleft()
        queries = max(self._queries_max + len(answered) - self.in_flight[pb.ACTION_QUERY], 0)
        sends = self._breaker.sends_max(self._concurrency, now_s) - self.in_flight[pb.ACTION_SEND]
        sends = max(min(sends, claims_max - min(queries, claims_max // 3)), 0)
        return pb.Capacity(partner=self.name, sends_max=sends, queries_max=min(queries, claims_max - sends))

    async def carry_out(self, claim: pb.Claim, lease_end_s: float) -> pb.Report:
        """Send the payment or query its status, and return the report. Any unexpected error gives UNKNOWN."""
        if claim.action == pb.ACTION_SEND:
            return await self._carry_out(claim, lease_end_s)
        async with self._querying:
            if self._clock() >= lease_end_s:  # The leader offers the query again.
                return Result(pb.OUTCOME_UNKNOWN, "").report(claim.payment_id, self.name)
            return await self._carry_out(claim, lease_end_s)

    async def _carry_out(self, claim: pb.Claim, lease_end_s: float) -> pb.Report:
        is_send, start_s = claim.action == pb.ACTION_SEND, self._clock()
        action = "send" if is_send else "query"
        try:
            result = await (self._send(claim, lease_end_s) if is_send else self._query(claim))
        except Exception as error:
            result = unknown(_described(error))
        if result.is_fault:
            detail = result.detail[:TEXT_LENGTH_MAX]
            _log.warning("%s: the %s of payment %s failed: %r", self.name, action, claim.payment_id.hex(), detail)
        if is_send:
            self._record(result)
        elif not result.is_fault:
            self._answer_times_s.append(self._clock())
        self._count(action, pb.Outcome.Name(result.outcome).removeprefix("OUTCOME_"), start_s)
        return result.report(claim.payment_id, self.name)

    async def look_up(self, lookup: pb.Lookup) -> pb.LookupAnswer:
        """Return the partner's answer, or UNAVAILABLE if it is late, unusable or beyond the concurrency limit."""
        answer, start_s = pb.LookupAnswer(result=pb.LOOKUP_RESULT_UNAVAILABLE), self._clock()
        if self._lookups_running < self._concurrency and self._handles(lookup.payment):
            self._lookups_running += 1
            try:
                async with asyncio.timeout(min(lookup.timeout_ms / 1_000, self._timeout_s)):
                    answer = await self.adapter.look_up(lookup.payment)
            except Exception as error:
                _log.warning("%s: a look-up failed: %r", self.name, _described(error)[:TEXT_LENGTH_MAX])
            finally:
                self._lookups_running -= 1
        self._count("lookup", pb.LookupResult.Name(answer.result).removeprefix("LOOKUP_RESULT_"), start_s)
        answer.lookup_id, answer.name = lookup.lookup_id, answer.name[:TEXT_LENGTH_MAX]
        answer.code = answer.code[:TEXT_LENGTH_MAX]
        return answer

    def _handles(self, claim: pb.Claim) -> bool:
        return claim.WhichOneof("delivery") in self.adapter.deliveries

    def _count(self, action: str, outcome: str, start_s: float) -> None:
        self._metrics.results.labels(self.name, action, outcome.lower()).inc()
        self._metrics.seconds.labels(self.name, action).observe(self._clock() - start_s)

    async def _query(self, claim: pb.Claim) -> Result:
        if not self._handles(claim):
            return unknown("the partner's adapter does not handle this kind of payment")
        async with asyncio.timeout(2 * self._timeout_s):  # for one call, and a login or a callback
            return await self.adapter.query(claim)

    async def _send(self, claim: pb.Claim, lease_end_s: float) -> Result:
        """Make the only call that can deliver this payment."""
        if not self._handles(claim):
            return _not_sent(NotSentError("the partner's adapter does not handle this kind of payment"))
        try:
            try:
                async with asyncio.timeout(max(lease_end_s - self._clock(), 0)):
                    request = await self.adapter.prepare_send(claim)
            except Exception as error:
                return _not_sent(error)
            if self._clock() >= lease_end_s:  # Staff may soon refund the payment.
                return _not_sent(NotSentError("the lease ended first"))
            try:
                answer = await self._http.call(request)
            except NotSentError as error:
                return _not_sent(error)
            async with asyncio.timeout(self._timeout_s):
                return await self.adapter.read_send(claim, answer)
        finally:
            self.adapter.end_send(claim)

    def _record(self, result: Result) -> None:
        was_open = self._breaker.is_open
        self._breaker.record(self._clock(), is_fault=result.is_fault)
        if self._breaker.is_open != was_open:
            _log.warning("%s: the circuit breaker is now %s", self.name, "closed" if was_open else "open")

    async def close(self) -> None:
        await self.adapter.close()
        await self._leader.close()
        await self._http.close()


def _described(error: Exception) -> str:
    """For an unexpected error, return only the type, because the message could contain a secret."""
    if isinstance(error, TimeoutError):
        return "no answer in time"
    return str(error) if isinstance(error, ProviderError) else f"the adapter failed: {type(error).__name__}"


def _not_sent(error: Exception) -> Result:
    is_fault = error.is_fault if isinstance(error, NotSentError) else True
    return Result(pb.OUTCOME_FAILED, f"not sent: {_described(error)}", is_fault=is_fault)
