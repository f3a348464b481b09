"""In the seeds without an airtime partner, the node's own simulated provider delivers or refuses each purchase."""

from __future__ import annotations

import asyncio

from node.ledger.columns import AccountKind
from tests.simulation.platform.journal import POSTED, VOIDED
from tests.simulation.platform.town import Party, Workload

# The provider refuses a number that ends in 8, and confirms one that ends in 9 only at the third attempt.
FATES = {"254733000001": POSTED, "254733000008": VOIDED, "254733000009": POSTED}
THIRD_ATTEMPT_S = 4.0


class Airtime(Workload):
    def actions(self):
        return super().actions() if self.town.world.settings.airtime_provider == "simulated" else []

    async def set_up(self):
        self._account, self._purchases = await self.town.system("airtime", AccountKind.AIRTIME), []

    async def do_buy(self, rng):
        town = self.town
        orders = [
            town.order("buy_airtime", one, Party(self._account, rng.choice([*FATES])), town.amount_minor(rng))
            for one in rng.sample(town.customers, rng.choice((1, 5)))
        ]
        self._purchases += orders
        await town.pay(*orders)

    async def finish(self):
        if any(self.town.state_of(one) not in (POSTED, VOIDED, None) for one in self._purchases):
            await asyncio.sleep(THIRD_ATTEMPT_S)

    async def check(self):
        town = self.town
        for order in (one for one in self._purchases if one.is_accepted):
            state, has_expired = town.state_of(order), any(one.has_expired for one in town.moves_of(order))
            town.require(
                has_expired or state == FATES[order.payment.payee],
                f"the airtime {order.number:x} for {order.payment.payee} is {state}",
            )
            town.count(f"airtime {state}")
