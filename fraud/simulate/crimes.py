"""Which crimes happen in a town, how often, when, to whom and with which mule."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

import numpy as np

from fraud.simulate import swindlers, thieves
from fraud.simulate.incident import Incident, Scene, Script, recruit, resident
from fraud.simulate.town import DAY_NS, Town, Typology

INCIDENTS_PER_CUSTOMER_MONTH = 0.04  # far above the field's, so that there is something to learn from
INCIDENTS_MIN = 3  # of each crime
REUSED_SHARE, REUSED_WITHIN_NS = 0.4, 10 * DAY_NS  # of mules


@dataclass(frozen=True, slots=True)
class Crime:
    script: Callable[[Incident], Script]
    share: float  # of the incidents
    victims: int = 1  # on average: a caller works down a list of numbers, with one mule


CRIMES = {
    Typology.TAKE_OVER: Crime(thieves.at_once, 0.13),
    Typology.PRIMED: Crime(thieves.primed, 0.11),
    Typology.DAY_BY_DAY: Crime(thieves.day_by_day, 0.11),
    Typology.AFTER_RESET: Crime(thieves.after_reset, 0.09),
    Typology.USUAL_AGENT: Crime(thieves.usual_agent, 0.11),
    Typology.CUT_UP: Crime(thieves.cut_up, 0.04),
    Typology.AIRTIME_DRAIN: Crime(thieves.airtime_drain, 0.04),
    Typology.CUSTOMER_CARE: Crime(swindlers.customer_care, 0.06, 2),
    Typology.SOCIAL: Crime(swindlers.social, 0.09, 5),
    Typology.FAKE_REVERSAL: Crime(swindlers.fake_reversal, 0.06, 5),
    Typology.REAL_REVERSAL: Crime(swindlers.real_reversal, 0.03),
    Typology.FAKE_TILL: Crime(swindlers.fake_till, 0.06, 4),
    Typology.FLOAT_DRAIN: Crime(swindlers.float_drain, 0.02),
    Typology.SPLIT_DEPOSITS: Crime(swindlers.split_deposits, 0.03),
    Typology.DIRECT_DEPOSIT: Crime(swindlers.direct_deposit, 0.02),
}


@dataclass(frozen=True, slots=True)
class Plot:
    """An incident before it begins. The same plots can meet one fraud check after another."""

    at_ns: int
    strategy: Typology
    victim: int
    mule: int
    seed: int

    def begin(self, scene: Scene, case: int) -> Incident:
        rng = np.random.default_rng(self.seed)
        incident = Incident(scene, rng, case, self.strategy, self.victim, self.mule, luck=rng.random())
        scene.start(CRIMES[self.strategy].script(incident), self.at_ns)
        return incident


def usual_incidents(town: Town) -> int:
    return int(town.customers * town.days / 30 * INCIDENTS_PER_CUSTOMER_MONTH)


def plots(town: Town, incidents: int, first_day: int = 3, spare_days: int = 0) -> list[Plot]:
    """About so many. Victims have been there for two days at least."""
    rng = town.rng
    beginnings = sorted(
        (town.moment(first_day, spare_days), strategy)
        for strategy, crime in CRIMES.items()
        for _ in range(max(INCIDENTS_MIN, int(incidents * crime.share / crime.victims)))
    )
    made: list[Plot] = []
    mules: list[int] = []
    oldest = 0
    for at_ns, strategy in beginnings:
        while beginnings[oldest][0] < at_ns - REUSED_WITHIN_NS:
            oldest += 1
        is_reused = oldest < len(mules) and rng.random() < REUSED_SHARE
        mules.append(mules[rng.integers(oldest, len(mules))] if is_reused else recruit(town, rng, at_ns))
        for _ in range(1 + rng.poisson(CRIMES[strategy].victims - 1)):
            victim = resident(town, rng, at_ns - 2 * DAY_NS)
            made.append(Plot(at_ns, strategy, victim, mules[-1], int(rng.integers(1 << 62))))
            at_ns += town.minutes(90)
    return made
