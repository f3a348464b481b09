"""Claims work from the leader, hands it to the partners, and reports the outcomes.

The connector stores nothing. If it dies, the leader offers its payments again, but only for status queries.

When a callback confirms a payment that this connector has sent, the connector queries the status without a claim. That
saves two calls to the leader. Any answer but a delivery is dropped, and the leader gets the callback like any other.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence
from contextlib import suppress
from itertools import islice
from typing import Any

from kibubu.rails.v1 import rails_pb2 as pb

from connectors.leader_link import BATCH_MAX, Batcher, CallLeader
from connectors.partner import Partner
from kibubu_client.errors import KibubuError
from kibubu_shared.process.tasks import cancel_all

# Payments that callbacks have named and the leader has not yet received. A partner can confirm a whole backlog at once.
NAMED_MAX = 10_000
POLL_S = 0.1
BATCH_WAIT_S = 0.2  # for more work after less than a batch, because each call costs the cluster a round of Raft
BUSY_CLAIMS, BUSY_WAIT_S = 20, 0.5  # after a call with this many claims, the longer wait gathers fuller batches
OWN_QUERY_WAIT_S = 5.0  # If a query without a claim has not started by then, the leader gets its callback.
IDLE_CLAIMS = 6  # what a partner may get in one call if it had no work in the last one
PAUSE_S = 1.0  # after the leader could not be reached
STOP_GRACE_S = 30.0
BALANCE_PAUSE_S = 60.0
_log = logging.getLogger("kibubu.connectors")


class Connector:
    def __init__(
        self, call_leader: CallLeader, partners: Sequence[Partner], clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._call_leader, self._clock = call_leader, clock
        self.partners = {partner.name: partner for partner in partners}
        self.calls: set[asyncio.Task[None]] = set()  # the sends, queries and look-ups that are running
        self._unreported: list[pb.Report] = []
        self._reports_with_claims = False  # whether the leader recorded the reports of the last claim
        self._batch_max = BATCH_MAX  # the leader's limit for the claims, and for the reports, of one call
        self._named: dict[bytes, pb.QueryRequest] = {}  # by content, so that repeated callbacks count once
        self._callbacks_expected = 0  # one for each send, up to NAMED_MAX
        self._is_claiming = self._is_stopping = False
        self._with_lookups = [partner.name for partner in partners if partner.adapter.deliveries != {"airtime"}]
        self._busy = set(self.partners)
        self._backlogs: dict[str, int] = {}  # by partner, the action for which the leader may have more
        self._claim_wait_s = BATCH_WAIT_S  # the longest wait before the next claim
        self._has_room = asyncio.Event()  # set when all running calls for a backlog have finished
        self._answers = Batcher(self._send_answers)

    async def run(self) -> None:
        """Work until cancelled. Then finish the claimed payments, because an abandoned send may need review."""
        steps = (self._claim_step, self._callbacks_step, self.claim_lookups, self._balances_step)
        loops = [asyncio.create_task(_repeat(step)) for step in steps]
        try:
            ended, _ = await asyncio.wait(loops, return_when=asyncio.FIRST_COMPLETED)
            ended.pop().result()  # A loop ends only with an unexpected error.
        finally:
            self._is_stopping, end_s = True, time.monotonic() + STOP_GRACE_S
            if loops[0].done():  # Restart the failed claim loop, which now only reports.
                loops.append(asyncio.create_task(_repeat(self._claim_step)))
            while (self._is_claiming or self.calls or self._unreported or self._named) and time.monotonic() < end_s:
                await asyncio.sleep(POLL_S)
            await cancel_all([*loops, *self.calls])
            await self._answers.close()

    async def _claim_step(self) -> bool:
        if self._is_stopping or not self._reports_with_claims or len(self._unreported) >= 2 * self._batch_max:
            await self.report()
        self._has_room.clear()
        if not await self.claim() and len(self._unreported) < self._batch_max:
            if all(self.partners[name].in_flight[action] for name, action in self._backlogs.items()):
                self._has_room.clear()  # Waiting for the new calls too joins two small batches into one.
            with suppress(TimeoutError):  # One slow send must not leave a partner's capacity unused for long.
                async with asyncio.timeout(self._claim_wait_s):
                    await self._has_room.wait()
        return True

    async def _callbacks_step(self) -> bool:
        """Return whether to skip the pause of `POLL_S`.

        Each batch of sends allows that once, which bounds the calls that forged callbacks can cause.
        """
        if 0 < len(self._named) < BATCH_MAX:
            await asyncio.sleep(BATCH_WAIT_S)
        is_expected = min(len(self._named), self._callbacks_expected) >= BATCH_MAX
        await self.request_queries()
        return is_expected

    async def _balances_step(self) -> bool:
        try:
            await self.report_balances()
        except KibubuError as error:  # An earlier retry would also call the providers again.
            _log.warning("the providers' balances did not reach the leader: %s", error)
        await asyncio.sleep(BALANCE_PAUSE_S)
        return True

    async def report_balances(self) -> None:
        read = await asyncio.gather(*(partner.read_balance() for partner in self.partners.values()))
        if balances := [one for one in read if one is not None]:
            await self._call_leader("ReportOutcomes", pb.ReportOutcomesRequest(balances=balances))

    async def claim(self) -> bool:
        """Report outcomes, and claim and start what there is room for. Return whether the call's size was the limit."""
        if self._is_stopping:
            return False
        rooms = _limits(partner.capacity(4 * self._batch_max) for partner in self.partners.values())
        capacities = [
            partner.capacity(self._share_of(name), prefers_queries=self._backlogs.get(name) == pb.ACTION_QUERY)
            for name, partner in self.partners.items()
        ]
        running = {(name, action) for name, action in rooms if self.partners[name].in_flight[action]}
        request = pb.ClaimPaymentsRequest(capacities=capacities, reports=self._unreported[: self._batch_max])
        request.claim_id = secrets.token_bytes(16)  # The call's retries share it, and only one response comes back.
        self._is_claiming, self._reports_with_claims, start_s = True, False, self._clock()
        try:
            response = await self._call_with_batch("ClaimPayments", request)
        finally:
            self._is_claiming = False
        self._batch_max = response.batch_max or BATCH_MAX
        if response.is_reported:
            self._reports_with_claims = True
            del self._unreported[: len(request.reports)]
        claims = [claim for claim in response.claims if claim.action in (pb.ACTION_SEND, pb.ACTION_QUERY)]
        for claim in claims:
            self.partners[claim.partner].in_flight[claim.action] += 1
            self._start(self._carry_out(claim, start_s + claim.lease_ms / 1_000))
        counts = Counter[tuple[str, int]]((claim.partner, claim.action) for claim in claims)
        self._busy = {name for name, _ in counts} or self._busy
        full = [key for key, count_max in _limits(capacities).items() if counts[key] == count_max]
        # If a partner has both backlogs, its sends set the pace, and its queries share their calls.
        self._backlogs = dict(key for key in reversed(full) if counts[key] or key in running)
        self._claim_wait_s = POLL_S if self._backlogs else BUSY_WAIT_S if len(claims) >= BUSY_CLAIMS else BATCH_WAIT_S
        return any(0 < counts[key] < rooms[key] for key in self._backlogs.items())

    async def _call_with_batch(self, method: str, request: Any) -> Any:
        try:
            return await self._call_leader(method, request)
        except KibubuError:
            self._batch_max = BATCH_MAX  # The call may have been too large, and every release accepts this size.
            raise

    def _share_of(self, name: str) -> int:
        """Return a partner's part of one call's limit. The partners that had work last time get most of it."""
        if name not in self._busy:
            return IDLE_CLAIMS
        return (self._batch_max - IDLE_CLAIMS * (len(self.partners) - len(self._busy))) // len(self._busy)

    def _start(self, call: Coroutine[None, None, None]) -> None:
        task = asyncio.create_task(call)
        self.calls.add(task)
        task.add_done_callback(self.calls.discard)

    async def claim_lookups(self) -> bool:
        """Wait for look-ups, and start them. Return whether to call again at once."""
        if self._is_stopping or not self._with_lookups:
            return False
        start_s = self._clock()
        response = await self._call_leader("ClaimLookups", pb.ClaimLookupsRequest(partners=self._with_lookups))
        for lookup in response.lookups:
            self._start(self._look_up(lookup))
        return bool(response.lookups) or self._clock() - start_s >= POLL_S

    async def _look_up(self, lookup: pb.Lookup) -> None:
        answer = await self.partners[lookup.payment.partner].look_up(lookup)
        try:
            await self._answers.submit(answer)
        except KibubuError as error:
            _log.warning("the answer to a look-up did not reach the leader: %s", error)

    async def _send_answers(self, answers: list[pb.LookupAnswer]) -> list[None]:
        await self._call_leader("AnswerLookups", pb.AnswerLookupsRequest(answers=answers))
        return [None] * len(answers)

    async def _carry_out(self, claim: pb.Claim, lease_end_s: float) -> None:
        partner = self.partners[claim.partner]
        self._unreported.append(await partner.carry_out(claim, lease_end_s))
        if claim.action == pb.ACTION_SEND:
            self._callbacks_expected = min(self._callbacks_expected + 1, NAMED_MAX)
        self._end_call(partner, claim.action)

    async def _confirm(self, partner: Partner, claim: pb.Claim, callback: pb.QueryRequest) -> None:
        report = await partner.carry_out(claim, self._clock() + OWN_QUERY_WAIT_S)
        if report.outcome == pb.OUTCOME_SETTLED:
            report.is_unclaimed = True
            self._callbacks_expected = max(self._callbacks_expected - 1, 0)
            self._unreported.append(report)
        else:
            self._named[callback.SerializeToString()] = callback
        self._end_call(partner, pb.ACTION_QUERY)

    def _end_call(self, partner: Partner, action: int) -> None:
        partner.in_flight[action] -= 1
        if not partner.in_flight[action] and self._backlogs.get(partner.name) == action:
            self._has_room.set()

    async def report(self) -> None:
        """Report the oldest outcomes without claiming, and keep them if that fails."""
        if batch := self._unreported[: self._batch_max]:
            await self._call_with_batch("ReportOutcomes", pb.ReportOutcomesRequest(reports=batch))
            del self._unreported[: len(batch)]

    def note_callback(self, query: pb.QueryRequest) -> bool:
        """Query a payment's status, or have the leader offer that. Return False if too many requests are queued."""
        partner = self.partners[query.partner]
        if len(self._named) >= NAMED_MAX:
            return False
        may_query = self._batch_max > BATCH_MAX and not self._is_stopping  # See `Report.is_unclaimed`.
        if may_query and (claim := partner.claim_for_callback(query)) is not None:
            partner.in_flight[pb.ACTION_QUERY] += 1
            self._start(self._confirm(partner, claim, query))
        else:
            self._named[query.SerializeToString()] = query
        return True

    async def request_queries(self) -> None:
        if batch := dict(islice(self._named.items(), BATCH_MAX)):
            await self._call_leader("RequestQueries", pb.RequestQueriesRequest(queries=batch.values()))
            self._callbacks_expected = max(self._callbacks_expected - len(batch), 0)
            for key in batch:
                del self._named[key]


def _limits(capacities: Iterable[pb.Capacity]) -> dict[tuple[str, int], int]:
    return {
        (one.partner, action): count_max
        for one in capacities
        for action, count_max in ((pb.ACTION_SEND, one.sends_max), (pb.ACTION_QUERY, one.queries_max))
    }


async def _repeat(step: Callable[[], Awaitable[bool]]) -> None:
    while True:
        try:
            if not await step():
                await asyncio.sleep(POLL_S)
        except KibubuError as error:
            _log.warning("a call to the leader failed and will be repeated: %s", error)
            await asyncio.sleep(PAUSE_S)
