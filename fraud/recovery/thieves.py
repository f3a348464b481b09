"""Plays the fraud scripts with thieves and mules who work out what the rules would do before each payment."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

import numpy as np

from fraud.recovery.behaviour import AGENTS, CRIMES, TAKEOVER, Tactic
from fraud.recovery.month import StolenFunds, TrialMonth, VictimCase
from fraud.simulate import incident as base
from fraud.simulate import ledger
from fraud.simulate import population as p
from fraud.simulate.check import ASSUMED, swapped_ns
from fraud.simulate.incident import Actor, Incident, Result, Script
from fraud.simulate.incident_plans import FRAUD_KINDS, IncidentPlan
from node.ledger import features as f
from node.ledger import fraud_stops
from node.protection import NO_OBSTACLES, Obstacles

EXITS = {p.SEND: "agents", p.AIRTIME: "airtime", p.BANK: "banks", p.WALLET: "wallets", p.UTILITY: "billers"}
SAVINGS, OVERDRAFT = "savings", "overdraft"
ATTEMPTS_MAX, SPLITS_MAX, SCAM_SPLITS_MAX = 30, 24, 3  # for one sum
PIECE_MIN_MINOR = 200_00
WARM_UP_DAYS, SAVED_DAYS = 8, 2
_RECRUITS_MAX = 20
_PREFERENCES: tuple[Callable[[Obstacles], bool], ...] = (
    lambda met: met == NO_OBSTACLES,
    lambda met: not (met.refuses or met.challenges or met.waits_ns),
    lambda met: not (met.refuses or met.challenges),
    lambda met: not met.refuses,
)


class Way(NamedTuple):
    payee: int
    kind: int = p.SEND
    destination: int = 0


class ThievesMonth(TrialMonth):
    """A month in which all thieves use one tactic. Honest payments only supply the history, and are not checked."""

    def play(self, plans: Sequence[tuple[str, IncidentPlan]], tactic: Tactic) -> list[VictimCase]:
        thieves = [Thief(self, name, plan, tactic) for name, plan in plans]
        self.finished()
        self.cases += self.defences.reviews if self.defences else 0
        return [thief.trail for thief in thieves]

    def foresee(self, payer: int, way: Way, amount_minor: int) -> Obstacles:
        if not self.defences:
            return NO_OBSTACLES
        payment = self._event(payer, way.payee, way.kind, amount_minor, destination=way.destination)
        payment[p.IS_KNOWN] = way.kind in p.RAILS and ledger.is_known(self.columns[payer], payment)
        return self.defences.obstacles(self.columns, payment, None)

    def credit_minor(self, payer: int, way: Way) -> int:
        """Return what the overdraft would add to a payment, under its default terms."""
        if not self.overdrafts_minor[payer] or way.payee > self.population.customers:
            return 0
        changed_ns = max(self.columns.item(payer, f.PIN_SET), swapped_ns(self.columns[payer]))
        return 0 if self.defences and self.now_ns < changed_ns + p.COOL_DOWN_NS else int(self.overdrafts_minor[payer])

    def pay(self, incident: Incident, actor: Actor, payer: int, payee: int, kind: int, amount_minor: int) -> Result:
        assert isinstance(incident, Thief)
        return incident.pay(actor, payer, Way(payee, kind, incident.destination * (kind in p.RAILS)), amount_minor)

    def send(self, thief: Thief, actor: Actor, payer: int, way: Way, amount_minor: int) -> tuple[Result, Obstacles]:
        lent_minor = max(0, amount_minor + base.FEE_MAX_MINOR - self.balance_minor(payer))
        lent_minor = min(lent_minor, self.credit_minor(payer, way)) if actor is Actor.THIEF else 0
        self.columns[payer, f.C_POSTED] += lent_minor
        label = p.Typology.MULE if actor is Actor.MULE else thief.strategy
        event = self._event(payer, way.payee, way.kind, amount_minor, label, destination=way.destination)
        outcome = Result.IMPOSSIBLE, NO_OBSTACLES
        if amount_minor <= self.balance_minor(payer) and self._prepare(event):
            outcome = self._attempt(actor, thief.luck, thief.id_luck)
        if outcome[0] is Result.PAID:
            self.overdrafts_minor[payer] -= lent_minor
        else:
            self.columns[payer, f.C_POSTED] -= lent_minor
        return outcome

    def _live(self, count: int) -> None:
        ledger.fast_forward(self.columns, self._bands, self._events[self.events_done : self.events_done + count])
        self.events_done += count


class Thief(Incident):
    scene: ThievesMonth

    def __init__(self, month: ThievesMonth, name: str, plan: IncidentPlan, tactic: Tactic) -> None:
        rng, behaviour = np.random.default_rng(plan.seed), month.behaviour
        super().__init__(month, rng, 0, plan.strategy, plan.victim, plan.mule, rng.random(), plan.rail)
        self._crime, self._tactic, self.id_luck = CRIMES[name], tactic, rng.random()
        self.trail = VictimCase(month, self._crime, plan.seed)
        self._has_outside = rng.random() < behaviour.outside_share or plan.rail in (p.BANK, p.WALLET)
        self._shows_face = rng.random() < behaviour.shows_face_share and self._crime.takes_line
        self._spares: list[int] = []
        self._is_prepared = not tactic.is_patient
        script = self._swap_sim() if name == "sim_swap" else FRAUD_KINDS[plan.strategy].script(self)
        month.start(self._begin(script), plan.at_ns)

    def _begin(self, script: Script) -> Script:
        self._spares = [self._recruit() for _ in range(self.scene.behaviour.spare_recipients)]
        if self._crime.takes_line:
            self.trail.alert(self.victim)
        yield from script

    def _swap_sim(self) -> Script:
        behaviour = self.scene.behaviour
        yield from self.scene.swap_sim(self.victim, self.rng.random())
        if self.rng.random() < behaviour.swapper_has_pin_share:
            self.luck *= ASSUMED.thief_knows_share / behaviour.swapper_knows_id_share
        else:
            self.scene.reset_pin(self.victim)
        yield self.minutes(45)
        yield from self.take(self.of_balance(0.85, 1.0))

    def _recruit(self) -> int:
        """Find a mule without a record. So many thieves would otherwise share mules by chance."""
        month = self.scene
        for _ in range(_RECRUITS_MAX):
            mule = base.recruit(month.population, self.rng, month.now_ns)
            if mule != self.victim and mule not in month.burnt_mules and (mule, 0) not in month.reported:
                break
        return mule

    def change_mule(self) -> None:
        self.mule = self._recruit()

    def of_balance(self, least: float, most: float) -> int:
        """A thief who has the PIN first empties the savings, and also counts on the overdraft."""
        month, victim = self.scene, self.victim
        if self._crime.group != TAKEOVER or self.trail.is_over:
            return super().of_balance(least, most)
        if saved_minor := int(month.savings_minor[victim]):
            month.savings_minor[victim] = 0
            month.fund(victim, saved_minor)
        return int((month.balance_minor(victim) + month.overdrafts_minor[victim]) * self.rng.uniform(least, most))

    def note_taken(self, amount_minor: int, mule: int = 0) -> None:
        """Do nothing, because `pay` follows the money."""

    def take(self, amount_minor: int, actor: Actor = Actor.THIEF, agent: int = 0) -> Script:
        ways = self._ways(actor, agent)
        if actor is Actor.THIEF and not self._is_prepared:
            self._is_prepared = True
            yield from self._prepare(ways, amount_minor)
        yield from self._drain(actor, self.victim, ways, amount_minor)

    def _partner(self, rail: int, mule: int) -> Way:
        return Way(self.scene.population.partner(rail), rail, self.scene.population.customers + mule)

    def _agent(self, account: int) -> Way:
        population = self.scene.population
        agents = population.home[account] if self.rng.random() < 0.5 else population.agents
        return Way(int(agents[self.rng.integers(len(agents))]))

    def _ways(self, actor: Actor, agent: int) -> list[Way]:
        """Return the ways out of the victim's wallet, the preferred one first."""
        mule, (partner, kind) = self.clean_mule(), self.route()
        planned = Way(partner, kind, self.destination) if partner else Way(agent or mule)
        final = [self._agent(self.victim)] if self._shows_face else []
        if self._has_outside and self._crime.group != AGENTS:
            final += [self._partner((p.WALLET, p.BANK)[one % 2], one) for one in self._spares]
        ways = [*final, planned] if self._tactic.evades and planned.payee == mule else [planned, *final]
        return [*ways, *map(Way, self._spares), *[self._partner(p.AIRTIME, mule)] * (actor is Actor.THIEF)]

    def _prepare(self, ways: list[Way], amount_minor: int) -> Script:
        if self._crime.takes_line:
            yield max(0, self.scene.foresee(self.victim, ways[0], amount_minor).until_ns - self.scene.now_ns)
            return
        for way in ways[:2]:
            self.pay(Actor.THIEF, self.victim, way, self.of_usual(0.3, 0.5))
            yield self.minutes(4)
        yield self.days(WARM_UP_DAYS)

    def _drain(
        self, actor: Actor, payer: int, ways: list[Way], left_minor: int, loot: StolenFunds | None = None
    ) -> Script:
        month, piece_minor, least_minor = self.scene, left_minor, max(base.WORTH_IT_MINOR, left_minor // 50)
        splits = (SCAM_SPLITS_MAX if actor is Actor.DECEIVED else SPLITS_MAX) * self._tactic.splits
        for attempt in range(ATTEMPTS_MAX):
            while loot and loot.locks and loot.left_minor:
                yield 6 * p.HOUR_NS
            left_minor = loot.left_minor if loot else left_minor * (not self.trail.is_over)
            if left_minor < least_minor or self._has_given_up(payer):
                return
            wanted_minor, size = min(left_minor, piece_minor), self._tactic.piece_to_usual
            if size and attempt < splits and not loot and self._crime.group != AGENTS:
                wanted_minor = min(wanted_minor, max(PIECE_MIN_MINOR, self.of_usual(size / 2, size)))
            way, amount_minor = self._choose(actor, payer, ways, wanted_minor, evades=attempt < splits)
            if not amount_minor or (self._tactic.is_patient and actor is not Actor.DECEIVED):
                until_ns = month.foresee(payer, way, amount_minor or wanted_minor).until_ns
                if until_ns > month.now_ns:
                    yield until_ns - month.now_ns + self.minutes(4)
                    continue
            if not amount_minor:
                return
            result = self.pay(actor, payer, way, amount_minor, loot)
            if result is Result.PAID:
                left_minor -= amount_minor
                least_minor = max(least_minor, base.FEE_MAX_MINOR)
                if actor is Actor.DECEIVED and self.rng.random() >= month.behaviour.pays_again_share:
                    return
                yield self.minutes(4)
                continue
            if actor is Actor.THIEF and fraud_stops.standing(month.columns[payer], month.now_ns) >= ledger.OPEN:
                self.stops[payer] = base.RETRIES_MAX  # The challenge stays open, so another attempt is futile.
            ways = [*(one for one in ways if one != way), way]
            piece_minor = int(amount_minor * self.rng.uniform(0.25, 0.6))
            wait_ns = self._after_stop(actor, payer, result)
            yield self.minutes(4) if self._tactic.evades and not self._tactic.is_patient else wait_ns

    def _choose(self, actor: Actor, payer: int, ways: list[Way], wanted_minor: int, *, evades: bool) -> tuple[Way, int]:
        """Return the first way that takes a worthwhile amount with the mildest obstacles, and that amount."""
        month, tests = self.scene, _PREFERENCES if evades else _PREFERENCES[-1:]
        free_minor = month.balance_minor(payer) - base.FEE_MAX_MINOR
        for accepts in tests:
            best = ways[0], 0
            for way in ways:
                credit_minor = month.credit_minor(payer, way) if actor is Actor.THIEF else 0
                limit_minor = base.AIRTIME_MAX_MINOR if way.kind == p.AIRTIME else base.PAYMENT_MAX_MINOR
                most_minor = min(wanted_minor, free_minor + credit_minor, limit_minor)
                if most_minor < base.WORTH_IT_MINOR:
                    continue
                unit = ledger.ROUND_UNITS_MINOR[most_minor % len(ledger.ROUND_UNITS_MINOR)]
                most_minor -= most_minor % (unit if most_minor > unit else 100)
                if accepts(month.foresee(payer, way, most_minor)):
                    return way, most_minor
                if room_minor := self._room_minor(payer, way, max(PIECE_MIN_MINOR, 2 * best[1]), most_minor, accepts):
                    best = way, room_minor
            if best[1]:
                break
        return best

    def _room_minor(self, payer: int, way: Way, low: int, high: int, accepts: Callable[[Obstacles], bool]) -> int:
        """Find a threshold between two amounts to within 5%. Return 0 if even the lower amount is hindered."""
        if low >= high or not accepts(self.scene.foresee(payer, way, low)):
            return 0
        while high > 1.05 * low:
            middle = int((low * high) ** 0.5) // 100 * 100
            low, high = (middle, high) if accepts(self.scene.foresee(payer, way, middle)) else (low, middle)
        return low

    def pay(self, actor: Actor, payer: int, way: Way, amount_minor: int, source: StolenFunds | None = None) -> Result:
        """Attempt one payment of the victim's money, or of a mule's `source`, and follow the money."""
        month, trail, amount_minor = self.scene, self.trail, amount_minor // 100 * 100
        if trail.is_over and not source:
            return Result.EXPOSED
        result, obstacles = month.send(self, actor, payer, way, amount_minor)
        if result is Result.EXPOSED and source:
            trail.give_back(source)
        elif result is Result.EXPOSED:
            trail.is_over = True
            trail.alert(self.victim, at_once=True)
        if result is not Result.PAID or not (source or payer == self.victim):
            return result
        if source:
            source.left_minor -= amount_minor
        else:
            trail.taken_minor += amount_minor
            trail.recipients[way.payee, way.destination] = month.now_ns
            is_small = self._crime.group == TAKEOVER and 2 * amount_minor < month.population.typical[payer]
            if not is_small or self.rng.random() < month.behaviour.small_noticed_share:
                trail.alert(payer)
        stays = way.kind == p.TILL or way.payee <= month.population.customers
        loot = StolenFunds(way.payee * stays, amount_minor, (source.step if source else 0) + stays)
        trail.loot.append(loot)
        if not source and month.defences and month.defences.is_reviewed(way.kind, obstacles):
            month.start(trail.review(loot, obstacles.waits_ns), month.now_ns)
        if stays:
            month.start(self._launder(loot, obstacles.waits_ns), month.now_ns)
        else:
            how = SAVINGS if source and source.was_saved else EXITS[way.kind]
            month.start(self._leave(loot, how), month.now_ns + obstacles.waits_ns * (way.kind in p.RAILS))
        return result

    def _leave(self, loot: StolenFunds, how: str) -> Script:
        while loot.locks and loot.left_minor:
            yield 6 * p.HOUR_NS
        self.trail.end(loot, how, loot.left_minor)

    def _launder(self, loot: StolenFunds, wait_ns: int) -> Script:
        """Have a mule move money on. A mule who has spent an overdraft beforehand lets the money repay it."""
        month, rng, mule, trail = self.scene, self.rng, loot.account, self.trail
        if wait_ns:
            yield from trail.hold(loot, wait_ns)
        if not loot.locks and rng.random() < month.behaviour.mule_owes_share:
            owed_minor = min(loot.left_minor, int(month.overdrafts_minor[mule]), month.balance_minor(mule))
            month.overdrafts_minor[mule] -= owed_minor
            month.columns[mule, f.D_POSTED] += owed_minor
            trail.end(loot, OVERDRAFT, owed_minor)
        must_hop, is_till = loot.step <= self._tactic.hops, mule > month.population.customers
        is_quick = wait_ns or loot.step > 1 or (self._tactic.evades and not self._tactic.is_patient)
        yield self.minutes(3 if must_hop else 15 if is_quick else self.cash_after_minutes)
        if not (is_quick or is_till or loot.locks) and rng.random() < month.behaviour.mule_saves_share:
            loot.is_saved = loot.was_saved = True
            yield from trail.hold(loot, self.days(SAVED_DAYS))
            loot.is_saved = False
        ways = []
        if not is_till:
            ways = [self._agent(mule), self._partner((p.WALLET, p.BANK)[mule % 2], mule)]
            ways = [*ways[:: -1 if rng.random() < base.MULE_RAILS_SHARE else 1], self._partner(p.AIRTIME, mule)]
        if must_hop or is_till or (not self._tactic.evades and rng.random() < 0.25):
            ways.insert(0, Way(self._recruit()))
        yield from self._drain(Actor.MULE, mule, ways, loot.left_minor, loot)
