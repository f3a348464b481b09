"""Plans the simulated fraud incidents: their kinds, frequencies, times, victims and mules."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

import numpy as np

from fraud.simulate import scripts
from fraud.simulate.incident import Incident, Scene, Script, recruit, resident
from fraud.simulate.population import AIRTIME, BANK, DAY_NS, UTILITY, WALLET, Population, Typology

INCIDENTS_PER_CUSTOMER_MONTH = 0.04  # far above real rates, so that there is enough fraud to learn from
INCIDENTS_MIN = 3  # for each kind of fraud
REUSED_SHARE, REUSED_WITHIN_NS = 0.4, 10 * DAY_NS  # how often, and how soon, a mule is used again
# The shares of incidents whose money leaves by each rail. The others use a mule's account. These are assumptions.
THEFT_RAILS = {BANK: 0.14, WALLET: 0.14, AIRTIME: 0.04, UTILITY: 0.03}
SCAM_RAILS = {BANK: 0.14, WALLET: 0.14}


@dataclass(frozen=True, slots=True)
class FraudKind:
    script: Callable[[Incident], Script]
    share: float  # this kind's share of all incidents
    victims: int = 1  # the mean number of victims; a scammer calls many numbers with one mule
    rails: Mapping[int, float] = field(default_factory=dict)

    def draw_rail(self, rng: np.random.Generator) -> int:
        return int(rng.choice([*self.rails, 0], p=[*self.rails.values(), 1 - sum(self.rails.values())]))


FRAUD_KINDS = {
    Typology.TAKE_OVER: FraudKind(scripts.at_once, 0.13, rails=THEFT_RAILS),
    Typology.PRIMED: FraudKind(scripts.primed, 0.11, rails=THEFT_RAILS),
    Typology.DAY_BY_DAY: FraudKind(scripts.day_by_day, 0.11, rails=THEFT_RAILS),
    Typology.AFTER_RESET: FraudKind(scripts.after_reset, 0.09, rails=THEFT_RAILS),
    Typology.USUAL_AGENT: FraudKind(scripts.usual_agent, 0.11),
    Typology.CUT_UP: FraudKind(scripts.split_payments, 0.04, rails=THEFT_RAILS),
    Typology.AIRTIME_DRAIN: FraudKind(scripts.airtime_drain, 0.04, rails={AIRTIME: 1.0}),
    Typology.CUSTOMER_CARE: FraudKind(scripts.customer_care, 0.06, 2, rails=SCAM_RAILS),
    Typology.SOCIAL: FraudKind(scripts.social, 0.09, 5, rails=SCAM_RAILS),
    Typology.FAKE_REVERSAL: FraudKind(scripts.fake_reversal, 0.06, 5, rails=SCAM_RAILS),
    Typology.REAL_REVERSAL: FraudKind(scripts.real_reversal, 0.03, rails=SCAM_RAILS),
    Typology.FAKE_TILL: FraudKind(scripts.fake_till, 0.06, 4),
    Typology.FLOAT_DRAIN: FraudKind(scripts.float_drain, 0.02),
    Typology.SPLIT_DEPOSITS: FraudKind(scripts.split_deposits, 0.03),
    Typology.DIRECT_DEPOSIT: FraudKind(scripts.direct_deposit, 0.02),
}


@dataclass(frozen=True, slots=True)
class IncidentPlan:
    """A planned fraud incident. The same plans can be replayed against different fraud checks."""

    at_ns: int
    strategy: Typology
    victim: int
    mule: int
    seed: int
    rail: int = 0

    def begin(self, scene: Scene, case: int) -> Incident:
        rng = np.random.default_rng(self.seed)
        incident = Incident(scene, rng, case, self.strategy, self.victim, self.mule, luck=rng.random(), rail=self.rail)
        scene.start(FRAUD_KINDS[self.strategy].script(incident), self.at_ns)
        return incident


def usual_incidents(population: Population) -> int:
    return int(population.customers * population.days / 30 * INCIDENTS_PER_CUSTOMER_MONTH)


def plan_incidents(
    population: Population, incidents: int, first_day: int = 3, spare_days: int = 0
) -> list[IncidentPlan]:
    """Plan about `incidents` incidents. Victims are chosen among accounts that are at least two days old."""
    rng = population.rng
    beginnings = sorted(
        (population.moment(first_day, spare_days), strategy)
        for strategy, crime in FRAUD_KINDS.items()
        for _ in range(max(INCIDENTS_MIN, int(incidents * crime.share / crime.victims)))
    )
    made: list[IncidentPlan] = []
    mules: list[int] = []
    oldest = 0
    for at_ns, strategy in beginnings:
        while beginnings[oldest][0] < at_ns - REUSED_WITHIN_NS:
            oldest += 1
        is_reused = oldest < len(mules) and rng.random() < REUSED_SHARE
        mules.append(mules[rng.integers(oldest, len(mules))] if is_reused else recruit(population, rng, at_ns))
        rail = FRAUD_KINDS[strategy].draw_rail(rng)
        for _ in range(1 + rng.poisson(FRAUD_KINDS[strategy].victims - 1)):
            victim = resident(population, rng, at_ns - 2 * DAY_NS)
            made.append(IncidentPlan(at_ns, strategy, victim, mules[-1], int(rng.integers(1 << 62)), rail))
            at_ns += population.minutes(90)
    return made
