"""SIM swaps while the `protection` document is in force, each followed by concurrent withdrawals."""

from __future__ import annotations

import asyncio

from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import TransferCode
from tests.simulation.platform.journal import VOIDED
from tests.simulation.platform.town import DATED, Workload

ALLOWANCE_MINOR, DAY_NS = 60_000, 86_400 * 10**9
_TERMS = f"""cooling_days = 3
cooling_growth = 2
swap_allowance_minor = {ALLOWANCE_MINOR}
wait_h = 0
"""
_SPENDING = (TransferCode.PRINCIPAL, TransferCode.AIRTIME, TransferCode.VOUCHER)


class Protection(Workload):
    async def set_up(self):
        town = self.town
        is_upgraded = int(self.journal.documents["rules", "rules"][-1][1]) >= ATOMIC_GROUPS
        self._is_on = self._is_swapping = is_upgraded and town.world.plan.seed % 40 > 20
        if self._is_on:
            await town.put("protection", DATED + _TERMS)

    async def serve(self):
        town, rng = self.town, self.town.world.rng("swaps")
        while self._is_swapping:
            victim, now_ns = rng.choice(town.customers[:3]), self.journal.now_ns
            if now_ns > self.journal.swaps.get(victim.account, 0) + 3 * DAY_NS:
                await town.update(victim, set_sim_swap_time_ns=now_ns)
                await town.pay(*(town.order("cash_out", victim, town.agent, 25_000 + 100 * at) for at in range(4)))
            await asyncio.sleep(0.3)

    async def finish(self):
        self._is_swapping = False

    async def check(self):
        for customer in self.town.customers if self._is_on else ():
            spent = [one for one in self.journal.moves if one.debit == customer.account and one.code in _SPENDING]
            for one in spent:
                if (day := (one.time_ns - one.swapped_ns) // DAY_NS) < 3:
                    self._check_allowance(customer, spent, one, ALLOWANCE_MINOR * 2**day)

    def _check_allowance(self, customer, spent, last, allowance_minor):
        old = {one.credit for one in spent if one.time_ns <= last.time_ns - 7 * DAY_NS}
        own = {number.encode() for number in (customer.number, *self.town.given_up)}
        counted = [
            one
            for one in spent
            if last.swapped_ns <= one.time_ns <= last.time_ns and one.state != VOIDED
            if one.credit == self.town.agent.account or one.credit not in old
            if not (one.code == TransferCode.AIRTIME and one.narrative in own)
        ]
        if last in counted:
            self.town.count("paid while cooling off")
            total_minor = sum(one.amount_minor for one in counted)
            self.town.require(total_minor <= allowance_minor, f"{customer} paid {total_minor} after a swap: {last}")
