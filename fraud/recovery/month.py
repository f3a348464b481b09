"""Runs the measured month of the recovery trial: people's reactions, and each victim's report and recovery."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass

import numpy as np

from fraud.recovery.behaviour import TAKEOVER, Behaviour, Crime, awake_ns, delay_ns
from fraud.recovery.defences import Complaint, Defences, Recipient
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
RETURNED, KEPT = "returned", "kept"


class TrialMonth(SimulationRun):
    """A population with savings, overdrafts and SIM swaps. Without `defences`, nothing is stopped or reported."""

    def __init__(self, stage: Stage, seed: int, behaviour: Behaviour, defences: Defences | None) -> None:
        super().__init__(stage.population, stage.events, [], defences, stage.columns)
        self.behaviour, self.defences, self.from_ns = behaviour, defences, stage.from_ns
        self.cases = 0
        self.reported: set[Recipient] = set()  # by the thieves' victims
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


@dataclass(slots=True, eq=False)
class StolenFunds:
    """What is left of one payment of stolen money."""

    account: int  # 0 while the payment waits to go to a partner
    left_minor: int
    step: int  # 1 at the first recipient; a waiting payment has the step of its payer
    is_saved: bool = False
    was_saved: bool = False
    locks: int = 0


class VictimCase:
    """Follows one victim's money, and simulates the report and the recovery.

    Only stolen money is recovered. A mule who knows the rules keeps no money of their own within reach.
    """

    def __init__(self, month: TrialMonth, crime: Crime, seed: int) -> None:
        """Draw all of the victim's chances now, so that they are the same under any defences."""
        self._month, self._crime = month, crime
        self.loot: list[StolenFunds] = []
        self.ends_minor = Counter[str]()  # by exit, RETURNED or KEPT
        self.recipients: dict[Recipient, int] = {}  # with the time of the last payment
        self.taken_minor, self.is_over, self._is_aware = 0, False, False
        rng, behaviour = np.random.default_rng([seed, 2]), month.behaviour
        self._report_luck, self._menu_luck, self._verdict_luck = rng.random(3)
        hours = (crime.notice_h * behaviour.notice_factor, behaviour.menu_h, behaviour.care_h, behaviour.analyst_h)
        self._notice_ns, self._menu_ns, self._care_ns, self._analyst_ns = (delay_ns(rng, one) for one in hours)
        self._began_ns = 0

    def end(self, loot: StolenFunds, how: str, amount_minor: int) -> None:
        loot.left_minor -= amount_minor
        self.ends_minor[how] += amount_minor

    def lock(self, loot: StolenFunds) -> None:
        if loot.account and not loot.locks:
            self.end(loot, KEPT, loot.left_minor - self._month.reserve(loot.account, loot.left_minor))
        loot.locks += 1

    def unlock(self, loot: StolenFunds) -> None:
        loot.locks -= 1
        if loot.account and not loot.locks:
            self._month.release(loot.account, loot.left_minor)

    def give_back(self, loot: StolenFunds) -> None:
        self.lock(loot)
        if loot.account:
            self._month.release(loot.account, loot.left_minor)
            self._month.columns[loot.account, f.D_POSTED] += loot.left_minor
        self.end(loot, RETURNED, loot.left_minor)

    def alert(self, victim: int, *, at_once: bool = False) -> None:
        """Start the time after which the victim notices."""
        month = self._month
        if month.defences and (at_once or not self._began_ns):
            self._began_ns = self._began_ns or month.now_ns
            wait_ns = 0 if at_once else awake_ns(month.now_ns, self._notice_ns)
            month.start(self._react(month.defences, victim), month.now_ns + wait_ns)

    def review(self, loot: StolenFunds, wait_ns: int) -> Script:
        """Have an analyst examine the victim's waiting payment, as promptly and as accurately as a report."""
        month = self._month
        month.cases += 1
        yield (review_ns := awake_ns(month.now_ns, self._analyst_ns))
        if review_ns < wait_ns and self._verdict_luck < month.behaviour.upheld_share:
            self.is_over = True
            self.give_back(loot)

    def _react(self, defences: Defences, victim: int) -> Script:
        if self._is_aware:
            return
        month, behaviour = self._month, self._month.behaviour
        self._is_aware = True
        self.is_over |= self._crime.group != TAKEOVER
        for by_menu, wait_ns in ((True, self._menu_ns), (False, self._care_ns)):
            yield wait_ns
            if not by_menu or self._menu_luck < behaviour.menu_share:
                self._report(defences, victim, by_menu)
        if not self._disputes():
            return
        month.cases += 1
        yield awake_ns(month.now_ns, self._analyst_ns)
        if self._verdict_luck < behaviour.upheld_share:
            month.burnt_mules.update(loot.account for loot in self.loot)
            month.burnt_mules.update(to - month.population.customers for _, to in self.recipients if to)
            for loot in self.loot:
                self.give_back(loot)
        else:
            defences.reject(victim, tuple(self.recipients), month.now_ns)

    def _disputes(self) -> bool:
        shares = self._month.behaviour.report_shares
        return any(self.taken_minor > from_minor and self._report_luck < share for from_minor, share in shares)

    def _report(self, defences: Defences, victim: int, by_menu: bool) -> None:
        """Every victim secures the wallet, but not every victim disputes the payments."""
        month, recipients = self._month, tuple(self.recipients) if self._disputes() else ()
        has_line, paid_ns = not self._crime.takes_line, max(self.recipients.values(), default=0)
        knows_pin = has_line or month.columns.item(victim, f.PIN_SET) < self._began_ns
        reach = defences.report(Complaint(victim, month.now_ns, paid_ns, recipients, by_menu, has_line, knows_pin))
        self.is_over |= reach.secures
        month.reported.update(recipients)
        for loot in self.loot:
            if not loot.step:
                if reach.secures and self._report_luck < month.behaviour.cancels_share:
                    self.give_back(loot)
            elif recipients and loot.step <= reach.steps and (reach.includes_savings or not loot.is_saved):
                month.start(self.hold(loot, reach.hold_ns), month.now_ns)

    def hold(self, loot: StolenFunds, hold_ns: int) -> Script:
        self.lock(loot)
        yield hold_ns
        self.unlock(loot)
