"""Implements the behaviour that all simulated fraudsters share: retrying stopped payments, and cashing out through
mules.

A fraud script is a generator that pays through the `Scene` and yields the nanoseconds to wait. A stopped payment
therefore also prevents the payments that would have followed it. Each incident has its own random generator, so it
starts the same way under any fraud check.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Protocol

import numpy as np

from fraud.simulate import population as p
from fraud.simulate.population import DAY_NS, HOUR_NS, MINUTE_NS, SECOND_NS, Population, Typology, rounded

Script = Iterator[int]
RETRIES_MAX = 3  # per account and incident
PIECES_MAX = 16
WORTH_IT_MINOR = 5_000
PAYMENT_MAX_MINOR, FEE_MAX_MINOR = 25_000_000, 10_800
AIRTIME_MAX_MINOR = 1_000_000
MULE_RAILS_SHARE = 0.25  # the share of mules' withdrawals that go to a bank or another wallet instead of an agent
RECRUITED_SHARE = 0.45  # the share of mules with accounts of any age; the others have new accounts
YOUNG_NS = 30 * DAY_NS


class Actor(Enum):
    """Who is operating the phone, which determines how a challenge is answered."""

    OWNER = auto()
    THIEF = auto()
    DECEIVED = auto()
    MULE = auto()


class Result(Enum):
    PAID = auto()
    IMPOSSIBLE = auto()  # the balance or the tariff does not allow it
    STOPPED = auto()  # refused, or abandoned at a challenge; a retry is possible
    EXPOSED = auto()  # an analyst or the victim has recognised the fraud


class Scene(Protocol):
    population: Population
    now_ns: int
    burnt_mules: set[int]

    def balance_minor(self, account: int) -> int: ...

    def pay(self, incident: Incident, actor: Actor, payer: int, payee: int, kind: int, amount_minor: int) -> Result: ...

    def fund(self, account: int, amount_minor: int) -> None: ...

    def reset_pin(self, account: int) -> None: ...

    def start(self, script: Script, at_ns: int) -> None: ...


def recruit(population: Population, rng: np.random.Generator, at_ns: int) -> int:
    """Choose a customer to act as a mule. The account also makes honest payments."""
    return resident(population, rng, at_ns - HOUR_NS, 0 if rng.random() < RECRUITED_SHARE else at_ns - YOUNG_NS)


def resident(population: Population, rng: np.random.Generator, before_ns: int, after_ns: int = 0) -> int:
    """Choose a random customer who joined between the two times, or a long-standing one if none is found."""
    drawn = rng.integers(1, population.customers + 1, 200)
    joined_ns = population.joined_ns[drawn]
    fitting = drawn[(after_ns < joined_ns) & (joined_ns < before_ns)]
    return int(fitting[0] if len(fitting) else drawn[joined_ns.argmin()])


@dataclass(slots=True)
class Incident:
    scene: Scene
    rng: np.random.Generator
    case: int
    strategy: Typology
    victim: int
    mule: int
    luck: float  # 0..1, used for every challenge: a thief either knows the answers or does not
    rail: int = 0  # one of RAILS if the money leaves through a partner; 0 if it goes to a mule's account here
    is_to_own_phone: bool = False  # the thief has the SIM, and passes its airtime on
    cash_after_minutes: float = 15.0
    taken_minor: int = 0  # taken from the victim
    passed_minor: int = 0  # the part of taken_minor that reached mules
    stuck_minor: int = 0  # the part of passed_minor that mules could not withdraw
    stops: dict[int, int] = field(default_factory=dict)  # the number of stopped payments, by payer

    @property
    def destination(self) -> int:
        """The thief's phone, meter or account behind a partner. It changes with the mule, and no customer pays it."""
        return p.OWN if self.is_to_own_phone else self.scene.population.customers + self.mule

    def route(self) -> tuple[int, int]:
        """Return the payee and the payment kind by which the victim's money leaves. The payee 0 means the mule."""
        return (self.scene.population.partner(self.rail), self.rail) if self.rail else (0, p.SEND)

    def minutes(self, median: float) -> int:
        return int(self.rng.lognormal(np.log(median), 0.7) * MINUTE_NS) + SECOND_NS

    def days(self, count: int) -> int:
        """Return the nanoseconds until a typical payment hour `count` days from now."""
        now_ns, hour = self.scene.now_ns, self.rng.choice(24, p=p.HOUR_SHARE) + self.rng.random()
        return p.CURRENCY.clock.midnight_ns(now_ns) + count * DAY_NS + int(hour * HOUR_NS) - now_ns

    def of_balance(self, least: float, most: float) -> int:
        return int(self.scene.balance_minor(self.victim) * self.rng.uniform(least, most))

    def of_usual(self, least: float, most: float) -> int:
        return int(self.scene.population.typical[self.victim] * self.rng.uniform(least, most))

    def clean_mule(self) -> int:
        """Return the incident's mule, first replacing it if the fraud check has stopped it before."""
        if self.mule in self.scene.burnt_mules or self.mule == self.victim:
            self.change_mule()
        return self.mule

    def change_mule(self) -> None:
        self.mule = recruit(self.scene.population, self.rng, self.scene.now_ns)

    def take(self, amount_minor: int, actor: Actor = Actor.THIEF, agent: int = 0) -> Script:
        """Take money by the incident's route, or as cash at `agent`. Only money that a mule holds can be recovered."""
        payee, kind = (agent, p.SEND) if agent else self.route()
        yield from self._move(actor, self.victim, payee, kind, amount_minor)

    def _move(self, actor: Actor, payer: int, payee: int, kind: int, total_minor: int) -> Generator[int, None, int]:
        """Pay `total_minor`, in smaller pieces after each stop, and return the amount that was paid."""
        left_minor = piece_minor = total_minor
        most_minor = AIRTIME_MAX_MINOR if kind == p.AIRTIME else PAYMENT_MAX_MINOR
        for _ in range(PIECES_MAX):
            wanted_minor = min(left_minor, piece_minor, most_minor, self.scene.balance_minor(payer) - FEE_MAX_MINOR)
            if self._has_given_up(payer) or wanted_minor < max(WORTH_IT_MINOR, total_minor // 50):
                break
            amount_minor, to = int(rounded(self.rng, wanted_minor)), payee or self.clean_mule()
            result = self.scene.pay(self, actor, payer, to, kind, amount_minor)
            if result is Result.IMPOSSIBLE:
                break
            if result is not Result.PAID:
                piece_minor = int(amount_minor * self.rng.uniform(0.25, 0.6))
                yield self._after_stop(actor, payer, result)
                continue
            left_minor -= amount_minor
            if actor is not Actor.MULE:
                self.note_taken(amount_minor, 0 if payee else to)
            yield self.minutes(4)
            if left_minor < FEE_MAX_MINOR:
                break
        return total_minor - left_minor

    def _has_given_up(self, payer: int) -> bool:
        return self.stops.get(payer, 0) > RETRIES_MAX

    def _after_stop(self, actor: Actor, payer: int, result: Result) -> int:
        """Record a stop and return the wait until the next attempt: minutes, a day, or until the ledger forgets the
        stop.
        """
        self.stops[payer] = RETRIES_MAX + 1 if result is Result.EXPOSED else self.stops.get(payer, 0) + 1
        if actor is Actor.MULE:
            self.scene.burnt_mules.add(payer)
        elif self.rng.random() < 0.5:
            self.change_mule()
        days = int(self.rng.choice([0, 1, 4], p=[0.65, 0.25, 0.1]))
        return self.days(days) if days and not self._has_given_up(payer) else self.minutes(10)

    def note_taken(self, amount_minor: int, mule: int = 0) -> None:
        self.taken_minor += amount_minor
        if mule:
            self.passed_minor += amount_minor
            days = int(self.cash_after_minutes // (24 * 60))
            wait_ns = self.days(days) if days else self.minutes(self.cash_after_minutes)
            self.scene.start(self._cash(mule, amount_minor), self.scene.now_ns + wait_ns)

    def _cash(self, mule: int, loot_minor: int) -> Script:
        """Have a mule withdraw stolen money at an agent, whole or in pieces.

        One time in four, it goes through another mule. Some mules send it to a bank or another wallet instead.
        """
        population, rng = self.scene.population, self.rng
        left_minor = loot_minor
        if mule > population.customers or rng.random() < 0.25:
            collector = recruit(population, rng, self.scene.now_ns)
            passed_minor = yield from self._move(Actor.MULE, mule, collector, p.SEND, loot_minor)
            left_minor -= passed_minor
            if passed_minor:
                self.scene.start(self._cash(collector, passed_minor), self.scene.now_ns + self.minutes(15))
        elif rng.random() < MULE_RAILS_SHARE:
            rail = int(rng.choice([p.BANK, p.WALLET]))
            left_minor -= yield from self._move(Actor.MULE, mule, population.partner(rail), rail, loot_minor)
        else:
            for pieces in range(int(rng.choice([1, 1, 1, 2, 3])), 0, -1):
                agent = int(rng.choice(population.home[mule] if rng.random() < 0.5 else population.agents))
                left_minor -= yield from self._move(Actor.MULE, mule, agent, p.SEND, left_minor // pieces)
                yield self.minutes(15)
        if self._has_given_up(mule):  # money with a mule who has not given up counts as lost
            self.stuck_minor += min(left_minor, self.scene.balance_minor(mule))
