"""Plants money launderers in a simulated population, together with honest customers who resemble them.

A launderer knows the published limit on one payment and nothing about transaction monitoring. Amounts, counts and
delays are drawn from wide distributions, so some schemes are too small or too slow for any useful threshold.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

import numpy as np

from fraud.simulate import honest
from fraud.simulate import population as p
from fraud.simulate.population import DAY_NS, HOUR_NS, START_NS, Population, rounded

PAYMENT_MAX_MINOR = 250_000_00
_TRADERS, _COLLECTORS, _SLEEPERS, _SECOND_LINES = 0.02, 0.005, 0.04, 0.05  # as shares of the customers
_LAST_DAYS_FREE = 14  # no scheme begins in these, so that most have time to finish


@dataclass(slots=True)
class Scheme:
    pattern: str
    subjects: list[int]  # an alert about any of these accounts detects the scheme
    helpers: list[int] = field(default_factory=list)  # they take part, and so do not count as honest
    began_ns: int = 0


class Plot:
    """The schemes of one simulation, and the facts about accounts that the payments do not show."""

    def __init__(self, population: Population, schemes_per_pattern: int) -> None:
        """Add all honest and dishonest events to a new population. Raises ValueError if it is too small."""
        self._population, self._rng = population, population.rng
        established = np.flatnonzero(population.joined_ns[1 : population.customers + 1] < START_NS) + 1
        self._unused: list[int] = self._rng.permutation(established).tolist()
        self._unused_agents: list[int] = self._rng.permutation(population.agents).tolist()
        self.owners: dict[int, int] = {}  # for a second line, the person's first account
        self.last_paid_ns: dict[int, int] = {}  # for an account that was idle before the simulation
        self._wake_ns = np.zeros(len(population.joined_ns), np.int64)
        traders = self._take(int(_TRADERS * population.customers))
        population.typical[traders] = self._rng.lognormal(np.log(12_000_00), 0.6, len(traders))
        honest.add_honest_events(population)
        for _ in range(int(_SECOND_LINES * population.customers / 2)):
            self._person(2)
        for who in self._take(int(_SLEEPERS * population.customers)):
            self._sleep(who, population.moment(1))
        for who in self._take(int(_COLLECTORS * population.customers)):
            self._collect_savings(who)
        plans: dict[str, Callable[[Scheme], None]] = {
            "structuring": self._structure, "pass_through": self._pass_on, "many_senders": self._funnel,
            "dormant": self._wake, "commission_ring": self._circle,
        }  # fmt: skip
        self.schemes = [Scheme(pattern, []) for pattern in plans for _ in range(schemes_per_pattern)]
        for scheme in self.schemes:
            scheme.began_ns = population.moment(1, min(_LAST_DAYS_FREE, population.days // 2))
            plans[scheme.pattern](scheme)
        rows = population.merged()
        population.chunks = [rows[rows[:, p.TIME] >= self._wake_ns[rows[:, [p.PAYER, p.PAYEE]]].max(axis=1)]]

    def _take(self, count: int, pool: list[int] | None = None) -> list[int]:
        pool = self._unused if pool is None else pool
        if count > len(pool):
            raise ValueError("the population is too small for so many schemes")
        return [pool.pop() for _ in range(count)]

    def _person(self, lines: int) -> list[int]:
        accounts = sorted(self._take(lines))
        self.owners |= dict.fromkeys(accounts[1:], accounts[0])
        return accounts

    def _sleep(self, who: int, until_ns: int) -> None:
        self._wake_ns[who] = until_ns
        self.last_paid_ns[who] = min(until_ns - int(self._rng.uniform(90, 900)) * DAY_NS, START_NS)

    def _amount(self, median_minor: float, spread: float) -> int:
        return int(rounded(self._rng, self._rng.lognormal(np.log(median_minor), spread)))

    def _after(self, at_ns: int, median_hours: float) -> int:
        return at_ns + int(self._rng.lognormal(np.log(median_hours), 0.8) * HOUR_NS) + 10**10

    def _deposit(self, at_ns: int, agent: int, who: int, amount_minor: int) -> None:
        self._population.add(at_ns - 1, self._population.issuer, agent, p.FUNDING, amount_minor)
        self._population.add(at_ns, agent, who, p.SEND, amount_minor)

    def _receive(self, at_ns: int, sender: int, who: int, amount_minor: int) -> None:
        self._population.add(at_ns - 1, self._population.issuer, sender, p.FUNDING, amount_minor + 200_00)
        self._population.add(at_ns, sender, who, p.SEND, amount_minor)

    def _take_out(self, at_ns: int, who: int, amount_minor: int) -> None:
        """Move money out of a wallet, as cash or to a bank, in one to three payments."""
        population, rng = self._population, self._rng
        parts = max(int(rng.integers(1, 4)), -(-amount_minor // PAYMENT_MAX_MINOR))
        payee, kind = (population.agent(), p.SEND) if rng.random() < 0.6 else (population.partner(p.BANK), p.BANK)
        for _ in range(parts):
            population.add(at_ns := self._after(at_ns, 0.2), who, payee, kind, amount_minor // parts)

    def _collect_savings(self, treasurer: int) -> None:
        """Simulate an honest savings group, whose treasurer collects each week or month and pays one member."""
        population, rng = self._population, self._rng
        members = [population.customer() for _ in range(int(rng.integers(8, 30)))]
        amount_minor, every_days = self._amount(1_000_00, 0.8), int(rng.choice([7, 30]))
        for day in range(int(rng.integers(every_days)), population.days, every_days):
            at_ns = START_NS + day * DAY_NS
            for member in members:
                self._receive(self._after(at_ns, 8), member, treasurer, amount_minor)
            population.add(
                self._after(at_ns + DAY_NS, 12), treasurer, int(rng.choice(members)), p.SEND, 950_000, p.SHARE
            )

    # --- the schemes --------------------------------------------------------------------------------------------------

    def _structure(self, scheme: Scheme) -> None:
        """Deposit a large sum in pieces below the limit, over one person's lines, and move each piece on later."""
        rng, at_ns = self._rng, scheme.began_ns
        scheme.subjects = self._person(int(rng.integers(1, 4)))
        left_minor = rng.lognormal(np.log(1_200_000_00), 0.7)
        piece_minor, gap_hours = PAYMENT_MAX_MINOR * rng.beta(4, 1.5), rng.lognormal(np.log(16), 0.9)
        while left_minor > 0 and at_ns < self._population.end_ns:
            who, amount_minor = int(rng.choice(scheme.subjects)), self._amount(piece_minor, 0.1)
            self._deposit(at_ns, self._population.agent(), who, amount_minor)
            self._take_out(self._after(at_ns, 20), who, int(amount_minor * 0.98))
            left_minor, at_ns = left_minor - amount_minor, self._after(at_ns, gap_hours)

    def _pass_on(self, scheme: Scheme) -> None:
        """Receive money from a few sources, keep a cut, and pay the rest on."""
        rng, at_ns = self._rng, scheme.began_ns
        scheme.subjects, scheme.helpers = self._person(int(rng.integers(1, 3))), self._take(int(rng.integers(1, 4)))
        usual_minor, cut = rng.lognormal(np.log(40_000_00), 0.8), rng.uniform(0.01, 0.15)
        stay_hours, gap_hours = rng.lognormal(np.log(2), 1.2), rng.lognormal(np.log(24), 0.8)
        for _ in range(int(rng.integers(3, 16))):
            who, amount_minor = int(rng.choice(scheme.subjects)), self._amount(usual_minor, 0.4)
            self._receive(at_ns, int(rng.choice(scheme.helpers)), who, amount_minor)
            self._take_out(self._after(at_ns, stay_hours), who, int(amount_minor * (1 - cut)))
            at_ns = self._after(at_ns, gap_hours)

    def _funnel(self, scheme: Scheme) -> None:
        """Collect from many strangers, and empty the wallet now and then."""
        population, rng = self._population, self._rng
        scheme.subjects = self._person(int(rng.integers(1, 3)))
        usual_minor, days = rng.lognormal(np.log(7_000_00), 0.8), rng.uniform(1, 14)
        for _ in range(int(rng.lognormal(np.log(30), 0.6)) + 5):
            at_ns, who = scheme.began_ns + int(rng.uniform(0, days) * DAY_NS), int(rng.choice(scheme.subjects))
            self._receive(at_ns, population.customer(), who, self._amount(usual_minor, 0.5))
            if rng.random() < 0.15:
                population.send_share(self._after(at_ns, 6), who, population.agent(), 0.5, 1)

    def _wake(self, scheme: Scheme) -> None:
        """Use a bought account that has been idle, for a few large payments."""
        rng, at_ns = self._rng, scheme.began_ns
        (who,), (source,) = scheme.subjects, scheme.helpers = self._take(1), self._take(1)
        self._sleep(who, at_ns - 1)
        usual_minor = rng.lognormal(np.log(45_000_00), 0.9)
        for _ in range(int(rng.integers(1, 6))):
            self._receive(at_ns, source, who, amount_minor := self._amount(usual_minor, 0.4))
            self._take_out(self._after(at_ns, 5), who, int(amount_minor * 0.97))
            at_ns = self._after(at_ns, 30)

    def _circle(self, scheme: Scheme) -> None:
        """Deposit to accomplices, who withdraw again or pass the money to one of them who does."""
        population, rng, at_ns = self._population, self._rng, scheme.began_ns
        scheme.subjects = self._take(int(rng.integers(1, 3)), self._unused_agents)
        scheme.helpers = members = self._take(int(rng.integers(2, 11)))
        usual_minor, is_pooled = rng.lognormal(np.log(1_500_00), 1.2), rng.random() < 0.5
        stay_hours, gap_hours = rng.lognormal(np.log(1), 1.2), rng.lognormal(np.log(24), 0.6)
        for _ in range(int(rng.integers(3, 21))):
            pooled_minor, last_ns = 0, at_ns
            for who in members:
                amount_minor, paid_ns = max(self._amount(usual_minor, 0.2), 101_00), self._after(at_ns, 0.3)
                self._deposit(paid_ns, scheme.subjects[0], who, amount_minor)
                back_ns, back_minor = self._after(paid_ns, stay_hours), int(amount_minor * rng.uniform(0.85, 0.97))
                population.add(back_ns, who, members[0] if is_pooled else scheme.subjects[-1], p.SEND, back_minor)
                pooled_minor, last_ns = pooled_minor + back_minor, max(last_ns, back_ns)
            if is_pooled:
                amount_minor = min(pooled_minor, PAYMENT_MAX_MINOR)
                population.add(self._after(last_ns, 0.2), members[0], scheme.subjects[-1], p.SEND, amount_minor)
            at_ns = self._after(at_ns, gap_hours)
