"""Measures losses after recovery over several populations, and what the defences cost honest customers.

Every tactic is played against the defences. Each kind of fraud is then reported with the tactic that takes most over
all the populations, so thieves learn what works, but cannot foresee one victim's reaction.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from statistics import fmean, stdev

import numpy as np

from fraud.friction import MONTH_DAYS
from fraud.model import Model
from fraud.recovery.behaviour import CRIMES, SCAM, TACTICS, TAKEOVER, Behaviour, delay_ns
from fraud.recovery.defences import Complaint, Defences, Defend
from fraud.recovery.month import KEPT, MONTH_NS, RETURNED, TrialMonth, VictimCase
from fraud.recovery.thieves import EXITS, OVERDRAFT, SAVINGS, ThievesMonth
from fraud.simulate.check import ASSUMED
from fraud.simulate.incident import Actor, Result, Script
from fraud.simulate.population import AMOUNT, KIND, PAYEE, PAYER, RAILS, TIME, Typology
from fraud.trial import Figures, Stage
from node.ledger import features as f
from node.ledger.columns import AccountKind

INTERRUPTIONS = ("challenges", "warnings", "id_checks", "delays", "refusals", "false_holds", "lock_outs")
_PERIOD_NS = MONTH_NS // 2
SEEDS = {"tuning": (101, 102, 103, 104, 105), "reporting": tuple(range(9_011, 9_021))}
CUSTOMERS = 10_000  # in each of those populations
BASELINE = Path(__file__).with_name("baseline.json")  # release 0.3.0 on the reporting seeds
LARGE_LOSS_MINOR = 10_000_00
BEHAVIOUR = Behaviour()

Totals = dict[str, Counter[str]]  # by kind of fraud


class HonestMonth(TrialMonth):
    """Measures what the defences cost honest customers, in a month with false reports and without thieves.

    The thieves have their own runs, because the trial has so many that most new accounts would be mules.
    """

    defences: Defences

    def __init__(self, stage: Stage, seed: int, behaviour: Behaviour, defences: Defences) -> None:
        super().__init__(stage, seed, behaviour, defences)
        self._counts, self._money_minor = Counter[str](), Counter[str]()
        self._interrupted: set[tuple[int, int]] = set()  # account and period
        self._lies_left = Counter[int]()
        self._sent: defaultdict[int, list[tuple[int, int]]] = defaultdict(list)  # payees and amounts, by payer
        for account, at_ns in self._occasions(behaviour.cheats_monthly):
            self.start(self._turn_cheat(account), at_ns)
        for account, at_ns in self._occasions(behaviour.lock_outs_monthly):
            self.start(self._lock_out(account, self._rng.random() < behaviour.stranger_knows_id_share), at_ns)

    def measure(self) -> dict[str, float]:
        """Run the month. Counts are for 1,000 customers who pay in 15 days, averaged over the month's halves."""
        history = self.history()
        rows = history.payers <= self.population.customers
        payers = len(np.unique(2 * history.payers[rows] + (history.times_ns[rows] - self.from_ns) // _PERIOD_NS))
        paid_minor, money = int(history.amounts_minor[rows].sum()), self._money_minor
        self.cases += self.defences.reviews
        return {name: 1_000 * self._counts[name] / payers for name in INTERRUPTIONS} | {
            "interrupted_share": len(self._interrupted) / payers,
            "delayed_money_share": (money["delays"] + money["refusals"] + money["false_holds"]) / paid_minor,
            "refused_money_share": money["refusals"] / paid_minor,
            "unneeded_money_share": money["unneeded"] / paid_minor,
            "cheated_money_share": money["cheated"] / paid_minor,
        }

    def _interrupt(self, how: str, account: int, amount_minor: int = 0) -> None:
        self._counts[how] += 1
        self._money_minor[how] += amount_minor
        self._interrupted.add((account, self._period()))

    def _period(self) -> int:
        return (self.now_ns - self.from_ns) // _PERIOD_NS

    def _settle(self, actor: Actor, luck: float) -> Result:
        payment, defences = self._payments[self._made - 1].tolist(), self.defences
        self.now_ns, payer, payee, amount_minor = (payment[field] for field in (TIME, PAYER, PAYEE, AMOUNT))
        if amount_minor > self.balance_minor(payer):
            self._interrupt("delays", payer, amount_minor)
            return Result.STOPPED
        luck = hash((self.now_ns, payer)) % 1_009 / 1_009  # the same under any defences
        challenges, reviews = len(defences.challenged), defences.reviews
        result, obstacles = self._attempt(actor, luck, luck)
        is_paid = result is Result.PAID
        for how, happened in (
            ("challenges", len(defences.challenged) > challenges),
            ("warnings", obstacles.warns),
            ("id_checks", obstacles.checks_id),
            ("refusals", not is_paid),
            ("delays", is_paid and (defences.reviews > reviews or (obstacles.waits_ns and payment[KIND] in RAILS))),
        ):
            if happened:
                self._interrupt(how, payer, amount_minor)
        if is_paid and defences.is_reviewed(payment[KIND], obstacles):
            self.cases += 1
            self._interrupted.add((payer, self._period()))  # The analyst calls, even if no screen warned.
        if is_paid and obstacles.waits_ns and payment[KIND] not in RAILS:
            self.start(self._wait(payee, amount_minor, obstacles.waits_ns, luck), self.now_ns)
        if is_paid and self.columns.item(payee, f.KIND) in (AccountKind.CUSTOMER, AccountKind.TILL):
            self._sent[payer].append((payee, amount_minor))
            if self._lies_left[payer]:
                self._lies_left[payer] -= 1
                self.start(self._dispute(payer, payee, amount_minor), self.now_ns)
        return result

    def _wait(self, payee: int, amount_minor: int, wait_ns: int, luck: float) -> Script:
        if luck < self.behaviour.needs_at_once_share:
            self._interrupt("delays", payee, amount_minor)
        else:
            self._money_minor["unneeded"] += amount_minor
        reserved_minor = self.reserve(payee, amount_minor)
        yield wait_ns
        self.release(payee, reserved_minor)

    def _turn_cheat(self, account: int) -> Script:
        self._lies_left[account] = self.behaviour.reports_per_cheat
        self.watch(account)
        yield 0

    def _dispute(self, payer: int, payee: int, amount_minor: int) -> Script:
        """Have a buyer report a genuine payment, by the channel that holds more."""
        paid_ns, rng, earlier = self.now_ns, np.random.default_rng(self.now_ns), len(self._sent[payee])
        self.watch(payee)
        yield delay_ns(rng, self.behaviour.cheat_h)
        complaints = (Complaint(payer, self.now_ns, paid_ns, ((payee, 0),), by_menu) for by_menu in (True, False))
        reach = max(map(self.defences.report, complaints), key=lambda one: one.steps)
        self.cases += 1
        steps, holds = [[(payee, amount_minor)], self._sent[payee][earlier:]], []
        for account, received_minor in (one for step in steps[: reach.steps] for one in step):
            if held_minor := self.reserve(account, min(amount_minor, received_minor)):
                amount_minor -= held_minor
                holds.append((account, held_minor))
                self._interrupt("false_holds", account, held_minor)
        decision_ns = delay_ns(rng, self.behaviour.analyst_h)
        yield min(reach.hold_ns, decision_ns)
        for account, held_minor in holds:
            self.release(account, held_minor)
            self._money_minor["cheated"] += int(held_minor * self.behaviour.false_upheld_share)
        yield max(0, decision_ns - reach.hold_ns)
        if rng.random() >= self.behaviour.false_upheld_share:
            self.defences.reject(payer, ((payee, 0),), self.now_ns)

    def _lock_out(self, account: int, knows_id: bool) -> Script:
        """Have somebody report another person's wallet as stolen."""
        for by_menu in (True, False):
            complaint = Complaint(account, self.now_ns, 0, (), by_menu, False, False, knows_id)
            if self.defences.report(complaint).secures:
                self.cases += 1
                self._interrupt("lock_outs", account)
                return
            yield 0


def released(model: Model | None) -> Defend:
    return lambda stage: Defences(stage.proofs, model, None, ASSUMED, stage.from_ns)


@dataclass(frozen=True, slots=True)
class SeedResult:
    seed: int
    undefended: Totals
    by_tactic: dict[str, Totals]
    costs: dict[str, float]


class RecoveryTrial:
    """One population and its incidents, which can be replayed under different defences."""

    def __init__(self, customers: int, seed: int, behaviour: Behaviour = BEHAVIOUR) -> None:
        self.seed, self.behaviour = seed, behaviour
        self.stage = Stage.established(customers, seed)
        plans, more = self.stage.plan(), self.stage.plan()
        self.plans = [(name, plan) for plan in plans if (name := plan.strategy.name.lower()) in CRIMES]
        self.plans += [("sim_swap", plan) for plan in more if plan.strategy is Typology.TAKE_OVER]

    @cached_property
    def undefended(self) -> Totals:
        return self.attack(None, "direct")[0]

    def attack(self, defend: Defend | None, tactic: str) -> tuple[Totals, int]:
        """Play one tactic, and return the totals and the number of cases for analysts."""
        month = ThievesMonth(self.stage, self.seed, self.behaviour, defend(self.stage) if defend else None)
        totals: Totals = {name: Counter() for name in CRIMES}
        for (name, _), case in zip(self.plans, month.play(self.plans, TACTICS[tactic]), strict=True):
            totals[name].update(_totals_of(case))
        return totals, month.cases

    def run(self, defend: Defend) -> SeedResult:
        behaviour, attacks = self.behaviour, {tactic: self.attack(defend, tactic) for tactic in TACTICS}
        honest = HonestMonth(self.stage, self.seed, behaviour, defend(self.stage))
        costs = honest.measure()
        monthly = honest.cases / self.stage.population.customers
        monthly += max(cases for _, cases in attacks.values()) / len(self.plans) * behaviour.incidents_monthly
        costs["daily_cases_per_analyst"] = monthly * behaviour.customers_per_analyst / MONTH_DAYS
        return SeedResult(self.seed, self.undefended, {name: one for name, (one, _) in attacks.items()}, costs)


def _totals_of(case: VictimCase) -> dict[str, int]:
    lost_minor, kept_minor = case.taken_minor - case.ends_minor[RETURNED], sum(one.left_minor for one in case.loot)
    return {
        **case.ends_minor, KEPT: case.ends_minor[KEPT] + kept_minor, "taken": case.taken_minor, "lost": lost_minor,
        "victims": int(case.taken_minor > 0), "large": int(lost_minor > LARGE_LOSS_MINOR),
    }  # fmt: skip


def summarise(results: Sequence[SeedResult]) -> Figures:
    """Pool the populations. Each `spread` is the standard deviation between them, or 0 for a single one."""
    best = {name: _best_tactic(results, name) for name in CRIMES}
    rows = {group: [name for name in CRIMES if CRIMES[name].group == group] for group in (TAKEOVER, SCAM)}
    losses = {}
    for row, names in (rows | {name: [name] for name in CRIMES}).items():
        stakes = [_added(one.undefended[name] for name in names) for one in results]
        played = [_added(one.by_tactic[best[name]][name] for name in names) for one in results]
        stake, total = _added(stakes), _added(played)
        if stake["taken"]:
            shares = [one["lost"] / max(1, whole["taken"]) for one, whole in zip(played, stakes, strict=True)]
            losses[row] = {
                "tactic": best.get(row, ""),
                "incidents": stake["victims"],
                "at_stake_minor": stake["taken"],
                "taken_share": total["taken"] / stake["taken"],
                "lost_share": total["lost"] / stake["taken"],
                "large_loss_share": total["large"] / stake["victims"],
                "lost_minor_by_exit": {name: total[name] for name in (*EXITS.values(), SAVINGS, OVERDRAFT, KEPT)},
                **_spread(shares),
            }
    costs = {name: [one.costs[name] for one in results] for name in results[0].costs}
    return {
        "seeds": [one.seed for one in results],
        "losses": losses,
        "costs": {name: {"mean": fmean(values), **_spread(values)} for name, values in costs.items()},
    }


def _best_tactic(results: Sequence[SeedResult], name: str) -> str:
    return max(results[0].by_tactic, key=lambda tactic: sum(one.by_tactic[tactic][name]["lost"] for one in results))


def _added(parts: Iterable[Counter[str]]) -> Counter[str]:
    return sum(parts, Counter[str]())


def _spread(values: list[float]) -> Figures:
    return {"spread": stdev(values) if len(values) > 1 else 0.0, "by_seed": values}
