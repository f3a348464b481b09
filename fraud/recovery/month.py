"""Runs the measured month of the recovery trial, and applies people's reactions to the obstacles that they meet."""

from __future__ import annotations

import numpy as np

from fraud.recovery.behaviour import Behaviour
from fraud.recovery.defences import Defences
from fraud.simulate import ledger
from fraud.simulate.check import ASSUMED, Row
from fraud.simulate.incident import Actor, Result, Script
from fraud.simulate.population import DAY_NS, HOUR_NS, MODE, PAYER, PIN_RESET, TIME, Ints
from fraud.simulate.replay import SimulationRun
from fraud.trial import Stage
from node.ledger import features as f
from node.ledger.tiers import NS
from node.ledger.usage import SIM_SHIFT, TIER
from node.protection import NO_OBSTACLES, Obstacles

MONTH_NS = 30 * DAY_NS


class TrialMonth(SimulationRun):
    """A population with savings, overdrafts and SIM swaps. Without `defences`, nothing is stopped or reported."""

    def __init__(self, stage: Stage, seed: int, behaviour: Behaviour, defences: Defences | None) -> None:
        super().__init__(stage.population, stage.events, [], defences, stage.columns)
        self.behaviour, self.defences, self.from_ns = behaviour, defences, stage.from_ns
        self.cases = 0
        self._rng = np.random.default_rng([seed, 1])
        self.savings_minor = self._amounts(behaviour.saver_share, behaviour.savings_to_usual)
        self.overdrafts_minor = self._amounts(behaviour.borrower_share, behaviour.overdraft_to_usual)
        own_limits_minor = self._amounts(behaviour.own_limit_share, behaviour.own_limit_to_usual)
        if defences:
            defences.begin(self.columns, own_limits_minor)
        swaps = self._occasions(behaviour.swaps_monthly)
        for account, at_ns in stage.events[stage.events[:, MODE] == PIN_RESET][:, [PAYER, TIME]].tolist():
            self.watch(account)
            if self._rng.random() < behaviour.reset_with_swap_share:
                swaps.append((account, at_ns - HOUR_NS))
        for account, at_ns in swaps:
            self.start(self.swap_sim(account, self._rng.random()), at_ns)

    def _amounts(self, share: float, to_usual: float) -> Ints:
        typical, amounts = self.population.typical, np.zeros(len(self.columns), np.int64)
        has_one = self._rng.random(len(typical)) < share
        amounts[: len(typical)] = has_one * typical * to_usual * self._rng.lognormal(0, 0.5, len(typical))
        return amounts

    def _occasions(self, monthly: float) -> list[tuple[int, int]]:
        customers, rng = self.population.customers, self._rng
        return [
            (int(rng.integers(customers)) + 1, self.from_ns + int(rng.integers(MONTH_NS)))
            for _ in range(round(customers * monthly))
        ]

    def swap_sim(self, account: int, luck: float) -> Script:
        if luck < self.behaviour.swap_recorded_share:
            self.columns[account, TIER] = self.now_ns // NS << SIM_SHIFT
            self.watch(account)
        yield 0

    def watch(self, account: int) -> None:
        if self.columns[account, ledger.WATCH] != ledger.BOTH_WAYS:
            self.columns[account, ledger.WATCH] = 1

    def balance_minor(self, account: int) -> int:
        return max(0, super().balance_minor(account) - self.columns.item(account, f.D_PENDING))

    def reserve(self, account: int, amount_minor: int) -> int:
        """Reserve as much of the amount as the account has, and return that part."""
        amount_minor = min(amount_minor, self.balance_minor(account))
        self.columns[account, f.D_PENDING] += amount_minor
        self.watch(account)
        return amount_minor

    def release(self, account: int, amount_minor: int) -> None:
        self.columns[account, f.D_PENDING] -= amount_minor

    def _attempt(self, actor: Actor, luck: float, id_luck: float) -> tuple[Result, Obstacles]:
        """Take the prepared payment through the defences, and post it if it passes."""
        payment, row = self._payments[self._made - 1], self._rows[self._made - 1]
        obstacles = NO_OBSTACLES
        if self.defences:
            obstacles = self.defences.obstacles(self.columns, payment, row)
            if obstacles.refuses:
                self.defences.note_refusal(self.columns, payment)
                return Result.STOPPED, obstacles
            result = self._meet(self.defences, payment, row, obstacles, actor, luck)
            if result is not Result.PAID:
                return result, obstacles
            if obstacles.checks_id and id_luck < self._fails_id_share(actor):
                return Result.STOPPED, obstacles
            self.defences.note_payment(self.columns, payment, obstacles)
        ledger.post(self.columns, self._bands, payment)
        return Result.PAID, obstacles

    def _fails_id_share(self, actor: Actor) -> float:
        shares = {Actor.THIEF: ASSUMED.thief_knows_share, Actor.MULE: self.behaviour.mule_has_id_share}
        return self.behaviour.agent_checks_share * (1 - shares.get(actor, self.behaviour.owner_has_id_share))

    def _meet(
        self, defences: Defences, payment: Ints, row: Row, obstacles: Obstacles, actor: Actor, luck: float
    ) -> Result:
        """One `luck` decides all of a victim's warnings and challenges, so repeating them achieves nothing."""
        heeds = self.behaviour.heeds_report_share if obstacles.cites_reports else self.behaviour.heeds_warning_share
        if obstacles.warns and actor is Actor.DECEIVED and luck >= 1 - heeds:
            return Result.EXPOSED
        if not obstacles.challenges and not ledger.needs_a_decision(defences.pre_filter, self.columns, payment, row):
            return Result.PAID
        return defences.meet(self.columns, payment, row, actor, luck, must_prove=obstacles.challenges)
