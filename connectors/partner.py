"""Carries out one partner's claims and look-ups, within its own concurrency limit and circuit breaker."""

from __future__ import annotations

import asyncio
import logging
import math
import time
from collections import Counter, OrderedDict, deque
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, nullcontext
from functools import cache
from http import HTTPStatus
from typing import Any

from kibubu.rails.v1 import rails_pb2 as pb
from msgspec.structs import replace
from prometheus_client import CollectorRegistry
from yarl import URL

from connectors.adapter import TEXT_LENGTH_MAX, Adapter, PartnerConfig, Result, unknown
from connectors.leader_link import CallLeader, LeaderLink
from connectors.metrics import Metrics
from connectors.provider_http import NoAnswerError, NoConnectionError, NotSentError, ProviderError, ProviderHttp
from kibubu_client.errors import NotAppliedError

FAULTS_TO_OPEN = 5
OPEN_S = 30.0
QUERIES_AHEAD_S, QUERIES_AHEAD_MAX = 2.0, 400
ACCEPTED_KEYS_MAX = 20_000  # two for each payment of the default backlog
CALLBACK_RECENT_S = 5.0  # how long `Capacity.has_callbacks` stays set after a callback starts a query here
_log = logging.getLogger("kibubu.connectors")


class Breaker:
    """Stops sends after several faults in a row. After a pause, it allows one trial send at a time.

    One payer's refusals count as one fault, because a large amount or an odd number can provoke almost any error code.
    """

    def __init__(self) -> None:
        self._faults, self._trial_at_s = 0, 0.0
        self._refused = set[int]()  # the payers whose refusals are among the faults

    @property
    def is_open(self) -> bool:
        return self._faults >= FAULTS_TO_OPEN

    def sends_max(self, concurrency: int, now_s: float) -> int:
        return int(now_s >= self._trial_at_s) if self.is_open else concurrency

    def record(self, now_s: float, *, is_fault: bool, refused_payer: int = 0) -> None:
        self._trial_at_s = now_s + OPEN_S
        if not is_fault:
            self._faults = 0
            self._refused.clear()
        elif not self.is_open and refused_payer not in self._refused:
            self._faults += 1
            self._refused |= {refused_payer} - {0}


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
        self._timeout = asyncio.timeout if self.adapter.needs_timeouts else nullcontext
        self._lookups_running = 0
        self.in_flight = Counter[int]()  # the claims that have no outcome yet, by action
        self._queries_max = (table.concurrency + 3) // 4
        self._querying = asyncio.Semaphore(self._queries_max)
        self._answer_times_s = deque[float](maxlen=QUERIES_AHEAD_MAX)  # of the latest queries
        # The accepted sends that no callback or query has followed yet, by payment ID and by provider's reference.
        self._accepted, self._callback_time_s = OrderedDict[bytes | str, pb.Claim](), -math.inf
        self._breaker = Breaker()
        self._results, self._seconds = cache(metrics.results.labels), cache(metrics.seconds.labels)
        metrics.breaker_open.labels(name).set_function(lambda: self._breaker.is_open)

    def capacity(self, claims_max: int, *, prefers_queries: bool = False) -> pb.Capacity:
        """Return how many claims to take now. Queries have their own limit, and go on while the breaker is open.

        A send must start at once, because its outcome is unknown if the connector dies. Queries can wait their turn, so
        as many more are taken as the partner has answered in the last QUERIES_AHEAD_S. If `claims_max` is too small for
        both, sends get two thirds. With `prefers_queries` they keep a fifth, so that a backlog of sends is noticed.
        """
        now_s = self._clock()
        queries = max(self._queries_ahead_max(now_s) - self.in_flight[pb.ACTION_QUERY], 0)
        sends = self._breaker.sends_max(self._concurrency, now_s) - self.in_flight[pb.ACTION_SEND]
        reserved = claims_max * 4 // 5 if prefers_queries else claims_max // 3
        sends = max(min(sends, claims_max - min(queries, reserved)), 0)
        return pb.Capacity(
            partner=self.name, sends_max=sends, queries_max=min(queries, claims_max - sends),
            has_callbacks=now_s < self._callback_time_s + CALLBACK_RECENT_S,
        )  # fmt: skip

    def _queries_ahead_max(self, now_s: float) -> int:
        answered = self._answer_times_s
        while answered and answered[0] < now_s - QUERIES_AHEAD_S:
            answered.popleft()
        return self._queries_max + len(answered)

    def claim_for_callback(self, callback: pb.QueryRequest) -> pb.Claim | None:
        """Return the query for a callback that confirms a send of this connector, or None to leave it to the leader.

        Each send allows one such query, which bounds what forged callbacks can cause. Half of the room for queries is
        left to the leader's claims.
        """
        claim, now_s = self._accepted.get(callback.payment_id or callback.provider_reference), self._clock()
        if claim is None:
            return None
        self._forget(claim)
        if callback.denies_delivery or 2 * self.in_flight[pb.ACTION_QUERY] >= self._queries_ahead_max(now_s):
            return None
        claim.action, self._callback_time_s = pb.ACTION_QUERY, now_s
        return claim

    def _remember(self, sent: pb.Claim, provider_reference: str) -> None:
        (claim := pb.Claim()).CopyFrom(sent)  # The original would keep its whole response in memory.
        claim.provider_reference = provider_reference
        self._accepted[claim.payment_id] = self._accepted[provider_reference or claim.payment_id] = claim
        while len(self._accepted) > ACCEPTED_KEYS_MAX:
            self._accepted.popitem(last=False)

    def _forget(self, claim: pb.Claim) -> None:
        self._accepted.pop(claim.payment_id, None)
        self._accepted.pop(claim.provider_reference, None)

    async def carry_out(self, claim: pb.Claim, lease_end_s: float) -> pb.Report:
        """Send the payment or query its status, and return the report. Any unexpected error gives UNKNOWN."""
        if claim.action == pb.ACTION_SEND:
            report = await self._carry_out(claim, lease_end_s)
            if report.outcome == pb.OUTCOME_ACCEPTED:
                self._remember(claim, report.provider_reference)
            return report
        self._forget(claim)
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
            self._record(result, claim.payer_account)
        elif not result.is_fault:
            self._answer_times_s.append(self._clock())
        self._count(action, pb.Outcome.Name(result.outcome).removeprefix("OUTCOME_"), start_s)
        report = result.report(claim.payment_id, self.name)
        report.memo = claim.memo
        return report

    async def read_balance(self) -> pb.ReportedBalance | None:
        try:
            balance = await self.adapter.balance()
        except Exception as error:
            _log.warning("%s: the balance could not be read: %r", self.name, _described(error)[:TEXT_LENGTH_MAX])
            self._metrics.balance_unknown.labels(self.name).set(1)
            return None
        if balance is not None:
            balance.partner = self.name
            self._metrics.balance_unknown.labels(self.name).set(0)
            self._metrics.balance.labels(self.name, balance.currency).set(balance.amount_minor)
        return balance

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
        self._results(self.name, action, outcome.lower()).inc()
        self._seconds(self.name, action).observe(self._clock() - start_s)

    async def _query(self, claim: pb.Claim) -> Result:
        if not self._handles(claim):
            return unknown("the partner's adapter does not handle this kind of payment")
        async with self._timeout(2 * self._timeout_s):  # for one call, and a login or a callback
            return await self.adapter.query(claim)

    async def _send(self, claim: pb.Claim, lease_end_s: float) -> Result:
        """Make the only call that can deliver this payment."""
        if not self._handles(claim):
            return _not_sent(NotSentError("the partner's adapter does not handle this kind of payment"))
        try:
            try:
                async with self._timeout(max(lease_end_s - self._clock(), 0)):
                    request = await self.adapter.prepare_send(claim)
            except Exception as error:
                return _not_sent(error)
            if self._clock() >= lease_end_s:  # Staff may soon refund the payment.
                return _not_sent(NotSentError("the lease ended first"))
            try:
                answer = await self._http.call(request)
            except NotSentError as error:
                return _not_sent(error)
            async with self._timeout(self._timeout_s):
                result = await self.adapter.read_send(claim, answer)
            if result.is_fault and answer.status < HTTPStatus.TOO_MANY_REQUESTS:  # Higher statuses report an outage.
                return replace(result, is_refusal=answer.status != HTTPStatus.UNAUTHORIZED)
            return result
        finally:
            self.adapter.end_send(claim)

    def _record(self, result: Result, payer: int) -> None:
        was_open = self._breaker.is_open
        self._breaker.record(self._clock(), is_fault=result.is_fault, refused_payer=payer if result.is_refusal else 0)
        if self._breaker.is_open != was_open:
            _log.warning("%s: the circuit breaker is now %s", self.name, "closed" if was_open else "open")

    async def close(self) -> None:
        await self.adapter.close()
        await self._leader.close()
        await self._http.close()


@asynccontextmanager
async def without_leader(name: str, config: PartnerConfig) -> AsyncIterator[Adapter]:
    """Open a partner's adapter for a command that only calls the provider."""

    async def no_leader(method: str, request: Any) -> Any:
        raise NotAppliedError("this program does not call the ledger")

    partner = Partner(name, config, no_leader, Metrics(CollectorRegistry()))
    try:
        yield partner.adapter
    finally:
        await partner.close()


def _described(error: Exception) -> str:
    """For an unexpected error, return only the type, because the message could contain a secret."""
    if isinstance(error, TimeoutError):
        return "no answer in time"
    return str(error) if isinstance(error, ProviderError) else f"the adapter failed: {type(error).__name__}"


def _not_sent(error: Exception) -> Result:
    is_fault = error.is_fault if isinstance(error, NotSentError) else True
    is_outage = isinstance(error, NoConnectionError | NoAnswerError | TimeoutError)
    return Result(pb.OUTCOME_FAILED, f"not sent: {_described(error)}", is_fault=is_fault, is_refusal=not is_outage)
