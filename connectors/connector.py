"""Claims work from the leader, hands it to the partners, and reports the outcomes.

The connector stores nothing. If it dies, the leader offers its payments again, but only for status queries.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from contextlib import suppress
from itertools import islice

from kibubu.rails.v1 import rails_pb2 as pb

from connectors.leader_link import BATCH_MAX, Batcher, CallLeader
from connectors.partner import Partner
from kibubu_client.errors import KibubuError
from kibubu_shared.process.tasks import cancel_all

NAMED_MAX = 2_000  # payments that callbacks have named and the leader has not yet received
POLL_S = 0.1  # after a call that found less than a batch of work; each call costs the leader a few log entries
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
        self._unreported: list[tuple[pb.Claim, pb.Report]] = []
        self._named: dict[bytes, pb.QueryRequest] = {}  # by content, so that repeated callbacks count once
        self._is_claiming = self._is_stopping = False
        self._with_lookups = [partner.name for partner in partners if partner.adapter.deliveries != {"airtime"}]
        self._busy = set(self.partners)
        self._has_room, self._has_finished = asyncio.Event(), asyncio.Event()  # after a report; after the last call
        self._answers = Batcher(self._send_answers)

    async def run(self) -> None:
        """Work until cancelled. Then finish the claimed payments, because an abandoned send may need review."""
        steps = (self._claim_step, self._report_step, self.request_queries, self.claim_lookups, self._balances_step)
        loops = [asyncio.create_task(_repeat(step)) for step in steps]
        try:
            ended, _ = await asyncio.wait(loops, return_when=asyncio.FIRST_COMPLETED)
            ended.pop().result()  # A loop ends only with an unexpected error.
        finally:
            self._is_stopping, end_s = True, time.monotonic() + STOP_GRACE_S
            while (self._is_claiming or self.calls or self._unreported or self._named) and time.monotonic() < end_s:
                await asyncio.sleep(POLL_S)
            await cancel_all([*loops, *self.calls])
            await self._answers.close()

    async def _claim_step(self) -> bool:
        """Claim again at once if the call's size was the limit, and after the next report if a partner's room was."""
        if not (full := [self.partners[name].capacity(BATCH_MAX) for name in await self.claim()]):
            return False
        if all(min(one.sends_max, one.queries_max) < 1 for one in full):
            self._has_room.clear()
            await _wait(self._has_room)
        return True

    async def _report_step(self) -> bool:
        """Report as soon as all calls have finished, and otherwise what has finished within POLL_S."""
        self._has_finished.clear()
        if not await self.report():
            await _wait(self._has_finished)
        return True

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

    async def claim(self) -> set[str]:
        """Claim as much as there is room for, and start it. Return the partners that may have a backlog."""
        if self._is_stopping:
            return set()
        capacities = [partner.capacity(self._share_of(name)) for name, partner in self.partners.items()]
        self._is_claiming, start_s = True, self._clock()
        try:
            response = await self._call_leader("ClaimPayments", pb.ClaimPaymentsRequest(capacities=capacities))
        finally:
            self._is_claiming = False
        claims = [claim for claim in response.claims if claim.action in (pb.ACTION_SEND, pb.ACTION_QUERY)]
        for claim in claims:
            self.partners[claim.partner].in_flight[claim.action] += 1
            self._start(self._carry_out(claim, start_s + claim.lease_ms / 1_000))
        counts = Counter((claim.partner, claim.action) for claim in claims)
        self._busy = {name for name, _ in counts} or self._busy
        return {
            one.partner
            for one in capacities
            for action, count_max in ((pb.ACTION_SEND, one.sends_max), (pb.ACTION_QUERY, one.queries_max))
            if count_max == counts[one.partner, action] and self.partners[one.partner].in_flight[action]
        }

    def _share_of(self, name: str) -> int:
        """Return a partner's part of one call's limit. The partners that had work last time get most of it."""
        if name not in self._busy:
            return IDLE_CLAIMS
        return (BATCH_MAX - IDLE_CLAIMS * (len(self.partners) - len(self._busy))) // len(self._busy)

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
        report = await self.partners[claim.partner].carry_out(claim, lease_end_s)
        self._unreported.append((claim, report))
        if len(self._unreported) == sum(partner.in_flight.total() for partner in self.partners.values()):
            self._has_finished.set()

    async def report(self) -> bool:
        """Report the oldest outcomes, and keep them if that fails. Return whether the batch was full."""
        batch = self._unreported[:BATCH_MAX]
        if batch:
            await self._call_leader("ReportOutcomes", pb.ReportOutcomesRequest(reports=[one for _, one in batch]))
            del self._unreported[: len(batch)]
            for claim, _ in batch:
                self.partners[claim.partner].in_flight[claim.action] -= 1
            self._has_room.set()
        return len(batch) == BATCH_MAX

    def note_callback(self, query: pb.QueryRequest) -> bool:
        """Remember to ask for a payment's status. Return False if too many requests are queued."""
        if len(self._named) >= NAMED_MAX:
            return False
        self._named[query.SerializeToString()] = query
        return True

    async def request_queries(self) -> bool:
        """Pass named payments to the leader. Return False, so that forged callbacks cannot raise the rate of calls."""
        batch = dict(islice(self._named.items(), BATCH_MAX))
        if batch:
            await self._call_leader("RequestQueries", pb.RequestQueriesRequest(queries=batch.values()))
            for key in batch:
                del self._named[key]
        return False


async def _wait(event: asyncio.Event) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(POLL_S):
            await event.wait()


async def _repeat(step: Callable[[], Awaitable[bool]]) -> None:
    while True:
        try:
            if not await step():
                await asyncio.sleep(POLL_S)
        except KibubuError as error:
            _log.warning("a call to the leader failed and will be repeated: %s", error)
            await asyncio.sleep(PAUSE_S)
