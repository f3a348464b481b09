"""Measures losses after recovery and their cost, over several populations.

Every tactic is played against the defences. Each kind of fraud is then reported with the tactic that takes most over
all the populations, so thieves learn what works, but cannot foresee one victim's reaction.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from statistics import fmean, stdev

from fraud.friction import MONTH_DAYS
from fraud.model import Model
from fraud.recovery.behaviour import CRIMES, SCAM, TACTICS, TAKEOVER, Behaviour
from fraud.recovery.burden import HonestMonth
from fraud.recovery.defences import Defences, Defend
from fraud.recovery.thieves import EXITS, OVERDRAFT, SAVINGS, ThievesMonth
from fraud.recovery.victims import KEPT, RETURNED, VictimCase
from fraud.simulate.check import ASSUMED
from fraud.simulate.incident_plans import plan_incidents
from fraud.simulate.population import Typology, create_population
from fraud.trial import INCIDENTS_PER_CUSTOMER, SPARE_DAYS, Figures, Stage

SEEDS = {"tuning": (101, 102, 103, 104, 105), "reporting": tuple(range(9_011, 9_021))}
CUSTOMERS = 10_000  # in each of those populations
BASELINE = Path(__file__).with_name("baseline.json")  # release 0.3.0 on the reporting seeds
LARGE_LOSS_MINOR = 10_000_00
BEHAVIOUR = Behaviour()

Totals = dict[str, Counter[str]]  # by kind of fraud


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
        population = create_population(customers, 2 * MONTH_DAYS, seed)
        self.stage = Stage(population, MONTH_DAYS, MONTH_DAYS)
        count = int(customers * INCIDENTS_PER_CUSTOMER)
        plans, more = (plan_incidents(population, count, MONTH_DAYS + 1, SPARE_DAYS) for _ in range(2))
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
