"""Everyday payments, and what operators and fraud analysts do meanwhile."""

from __future__ import annotations

import asyncio

from node.ledger.columns import AccountFlag
from node.ledger.ruleset import ATOMIC_GROUPS
from node.service.supervision import PAUSABLE, PAUSED_BY_RESTORE
from tests.simulation.platform.journal import POSTED, RESERVED, VOIDED
from tests.simulation.platform.town import MAKER, Workload
from tests.simulation.requests import PIN, WRONG_PIN


class Payments(Workload):
    async def set_up(self):
        self._forgetful = list(self.town.customers)  # Each enters a wrong PIN only once, so none is locked.

    def _order(self, rng, payer):
        town, friend = self.town, rng.choice([one for one in self.town.customers if one != payer])
        ways = [("send_money", friend)] * 3 + [
            ("pay_till", town.till),
            ("pay_bill", town.paybill),
            ("cash_out", town.agent),
        ]
        kind, payee = rng.choice(ways)
        order = town.order(kind, payer, payee, town.amount_minor(rng), reference="A1" if kind == "pay_bill" else "")
        if payer in self._forgetful and rng.random() < 0.1:
            self._forgetful.remove(payer)
            order.request.pin = WRONG_PIN
        return order

    async def do_pay(self, rng):
        await self.town.pay(self._order(rng, rng.choice(self.town.customers)))

    async def do_pay_together(self, rng):
        await self.town.pay(*(self._order(rng, payer) for payer in rng.choices(self.town.customers, k=6)))

    async def do_repeat(self, rng):
        answered = [one for one in self.town.orders if one.outcome and one.outcome.position and one.request.pin == PIN]
        await self.town.pay(*rng.sample(answered, min(len(answered), 4)))

    async def check(self):
        for one in self.town.orders:
            self.town.require(
                one.request.pin == PIN or not one.is_accepted, f"{one.number:x} was paid with a wrong PIN"
            )


class Operators(Workload):
    _restores = 0

    async def serve(self):
        while True:
            await asyncio.sleep(0.3)
            await self.finish()

    async def finish(self):
        """Resume after each restore. These restores lose nothing, so the partners' statements have no mismatch."""
        town = self.town
        if self._restores != (restores := len(self.journal.documents["generation", "generation"])):
            if int(self.journal.documents["rules", "rules"][-1][1]) < ATOMIC_GROUPS:
                return
            await asyncio.gather(*(town.put("job", "paused = false", job) for job in sorted(PAUSED_BY_RESTORE)))
            for one in (await town.ask("ListReconciledDays", MAKER)).partners:
                for day in one.lost_days:
                    period = {"partner": one.partner, "currency": one.currency, "first_day": day, "last_day": day}
                    await town.attempt("RecordStatement", MAKER, period=period, read_time_ns=1, source="empty")
            self._restores = restores

    async def do_freeze(self, rng):
        customer = rng.choice(self.town.customers)
        for change in ("add", "remove"):
            await self.town.update(customer, change_flags={change: AccountFlag.FROZEN})
            await asyncio.sleep(rng.random() * (change == "add"))

    async def do_pause_a_job(self, rng):
        if int(self.journal.documents["rules", "rules"][-1][1]) >= ATOMIC_GROUPS:
            await self.town.put("job", "paused = true", name := rng.choice(sorted(PAUSABLE)))
            await asyncio.sleep(rng.random())
            await self.town.put("job", "paused = false", name)
            self.town.count("job paused")


class FraudReview(Workload):
    async def set_up(self):
        self._verdicts = {}

    def _held(self):
        return [one for one in self.town.orders if one.outcome and one.outcome.status_name == "held_for_review"]

    async def do_decide(self, rng):
        for order in self._held()[-2:]:
            verdict, state = rng.choice((("VERDICT_RELEASE", POSTED), ("VERDICT_REFUSE", VOIDED)))
            answer = await self.town.attempt(
                "DecideHeldPayment", "analyst/maker", payment_id=order.payment.payment_id, verdict=verdict
            )
            if answer is None:  # A legal freeze forbids a release.
                self.town.require(state == POSTED, f"the held payment {order.number:x} could not be refused")
            elif not answer.status and not answer.analysts_missing:
                self.town.require(
                    self._verdicts.setdefault(order, state) == state, f"{order.number:x} has two verdicts"
                )
                self.town.count(f"hold {state}")

    async def check(self):
        for order in self._held():
            state, allowed = self.town.state_of(order), {self._verdicts.get(order, one) for one in (RESERVED, VOIDED)}
            self.town.require(state in allowed, f"the held payment {order.number:x} is {state} without that verdict")
