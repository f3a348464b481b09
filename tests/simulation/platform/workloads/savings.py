"""Customers save, withdraw and lock. Interest, tax and releases equal those of a plain model with exact fractions."""

from __future__ import annotations

import asyncio
import json
from collections import Counter
from datetime import UTC, datetime
from fractions import Fraction

from node.ledger.columns import AccountKind
from node.ledger.ruleset import ATOMIC_GROUPS
from tests.simulation.platform.journal import net
from tests.simulation.platform.town import DATED, Flow, Party, Workload
from tests.simulation.requests import PIN

BAND_MINOR, BALANCE_MAX_MINOR = 40_000, 150_000
LOW_RATE, HIGH_RATE, LOCK_RATE, TAX = Fraction("0.3"), Fraction("0.5"), Fraction("0.9"), Fraction("0.15")
TERMS = f"""bank = "Simulated"
bands = [{{ from_minor = 0, rate_bps = 3000 }}, {{ from_minor = {BAND_MINOR}, rate_bps = 5000 }}]
locks = [{{ days = 4, rate_bps = 9000 }}]
withholding_tax_bps = 1500
unlock_wait_days = 1
balance_max_minor = {BALANCE_MAX_MINOR}
"""


class Savings(Workload):
    async def set_up(self):
        town, self._savers = self.town, {}  # by customer: the savings account and the locked account
        self._bank = await town.system("savings-bank", AccountKind.SAVINGS)
        self._tax = await town.system("withholding-tax", AccountKind.OTHER)
        # A product that begins on older rules posts daily, and so must go on after an upgrade.
        can_choose = int(self.journal.documents["rules", "rules"][-1][1]) >= ATOMIC_GROUPS
        self._is_monthly = can_choose and town.world.rng("savings").random() < 0.5
        await town.put("savings", DATED + TERMS + 'interest_posting = "daily"' * (can_choose and not self._is_monthly))
        await asyncio.gather(*(self._manage(one, "OPEN") for one in town.customers[::2]))
        town.require(len(self._savers) == len(town.customers[::2]), "a savings account was opened, but is not found")
        self._first_day = self.journal.today

    async def _manage(self, saver, action, **fields):
        own = {"request_id": self.town.new_id(), "msisdn": saver.number, "currency": "KES", "pin": PIN}
        savings = (await self.town.ask("ManageSavings", action=f"SAVINGS_ACTION_{action}", **own, **fields)).savings
        if savings.savings_account:
            self._savers[saver] = max(self._savers.get(saver, ()), (savings.savings_account, savings.locked_account))

    def _order(self, rng, kind, saver, is_locked=False):
        return self.town.order(kind, saver, Party(self._savers[saver][is_locked], ""), self.town.amount_minor(rng))

    async def do_choose(self, rng):
        action = rng.choice(("OPEN", "OPEN", "DECLINE_INTEREST", "ACCEPT_INTEREST"))
        await self._manage(rng.choice(self.town.customers), action)

    async def do_save(self, rng):
        await self.town.pay(*(self._order(rng, "save", one) for one in rng.sample([*self._savers], rng.choice((1, 4)))))

    async def do_withdraw(self, rng):
        order = self._order(rng, "withdraw_savings", rng.choice([*self._savers]))
        order.flows = [Flow(credit, debit, minor) for debit, credit, minor in order.flows]
        await self.town.pay(order)

    async def do_lock(self, rng):
        await self._manage(saver := rng.choice([*self._savers]), "START_LOCK", lock_days=4, target_minor=100_000)
        if self._savers[saver][1]:
            await self.town.pay(self._order(rng, "lock_savings", saver, is_locked=True))
        if rng.random() < 0.3:
            await self._manage(saver, "UNLOCK_EARLY")

    async def check(self):
        for saver, accounts in self._savers.items():
            moves = [one for one in self.journal.moves if one.debit in accounts or one.credit in accounts]
            for day, flows in self._model(saver, [one for one in moves if not one.reference]):
                of_day = [one for one in moves if one.reference == day]
                self.town.explain(f"the savings run of day {day} for wallet {saver.account}", of_day, flows)
            for at, one in enumerate(moves):  # Interest and releases may be posted while a deposit is decided.
                own_minor = net(earlier for earlier in moves[: at + 1] if not earlier.reference).get(accounts[0], 0)
                self.town.require(own_minor <= BALANCE_MAX_MINOR, f"{one} exceeds the largest balance")

    def _model(self, saver, own_moves):
        """Yield each day with the flows that its run owes this saver."""
        saved, locked = self._savers[saver]
        accrued, ordinary, tax_due, earlier = Counter(), Counter(), Counter(), []
        for day in range(self._first_day, self.journal.today):
            bodies = [body for at, body in self.journal.documents["savings-choices", str(saver.account)] if at <= day]
            choices = json.loads(bodies[-1]) if bodies else {}
            balances, flows = net([one for one in own_moves if one.day <= day] + earlier), []
            for account, lock in ((saved, None), *([(locked, choices["lock"])] if choices.get("lock") else [])):
                minor = balances.get(account, 0)
                by_bands = (min(minor, BAND_MINOR) * LOW_RATE + max(minor - BAND_MINOR, 0) * HIGH_RATE) / 365
                accrued[account] += minor * LOCK_RATE / 365 if lock else by_bands
                ordinary[account] += by_bands
                if choices.get("declines_interest"):
                    accrued[account] = ordinary[account] = 0
                if lock and lock.get("is_early"):
                    accrued[account] = ordinary[account]
                waits = self._is_monthly and minor and datetime.fromtimestamp((day + 1) * 86_400, UTC).day != 1
                if lock["last_day"] > day if lock else waits:
                    continue
                interest_minor, accrued[account] = divmod(accrued[account], 1)
                tax_minor, tax_due[account] = divmod(tax_due[account] + interest_minor * TAX, 1)
                ordinary[account] = accrued[account]
                flows += [Flow(self._bank, account, interest_minor), Flow(account, self._tax, tax_minor)]
                if lock:
                    flows.append(Flow(locked, saved, minor + interest_minor - tax_minor))
                if interest_minor:
                    self.town.count("lock released" if lock else "interest paid")
            earlier += flows
            yield day, flows
