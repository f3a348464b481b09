"""Describes what the platform does in the recovery trial: release 0.3.0's defences, and the `protection` setting.

The defences are the model, the rules and reversals. For the setting, this module gathers facts and
node/protection.py decides.

A control overrides these methods. People and thieves react only to the `Obstacles` and the `Reach` that they return, so
a new control needs no change to anybody's behaviour.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from typing import NamedTuple

from fraud.model import Model
from fraud.simulate import ledger
from fraud.simulate import population as p
from fraud.simulate.check import ASSUMED, ROUNDING, FraudCheck, Proof, Row, cools_down, swapped_ns
from fraud.simulate.population import AMOUNT, COOL_DOWN_NS, DAY_NS, PAYER, TIME, Ints
from fraud.trial import Stage
from node import protection
from node.ledger import features as f
from node.ledger import fraud_stops, relations
from node.ledger.columns import AccountKind
from node.ledger.statuses import FraudDecision
from node.protection import NO_OBSTACLES, Exit, Facts, Obstacles, Reach
from node.protection_settings import Protection

SIM_COOL_DOWN_FROM_MINOR = 1_000_00
_EXITS: dict[int, Exit] = {
    AccountKind.CUSTOMER: Exit.PERSON, AccountKind.AGENT: Exit.CASH, AccountKind.AIRTIME: Exit.AIRTIME,
    AccountKind.LIQUIDITY: Exit.PARTNER,
}  # fmt: skip

Recipient = tuple[int, int]  # an account, and the destination behind it if it is a partner's


class Complaint(NamedTuple):
    """A true or false report of fraud."""

    account: int
    at_ns: int
    paid_ns: int  # the time of the last disputed payment
    recipients: tuple[Recipient, ...]
    is_by_menu: bool  # otherwise through customer care
    has_line: bool = True
    knows_pin: bool = True
    knows_id: bool = True


class Defences(FraudCheck):
    def is_reviewed(self, kind: int, obstacles: Obstacles) -> bool:
        """Return whether analysts examine a payment of this kind while it waits."""
        return False

    def begin(self, columns: Ints, own_limits_minor: Ints) -> None:
        """Prepare for a month, given the daily limits that customers would choose (0 for none).

        `obstacles` gets an honest payment only if the model may stop it, if the payer has a new PIN, a new SIM or held
        money, or if the column `ledger.WATCH` selects it. A control that concerns other payments sets that column.
        """

    def obstacles(self, columns: Ints, payment: Ints, row: Row | None) -> Obstacles:
        """Apply the rules to a payment, and change nothing.

        Without `row`, a thief is working out what would happen. That answer must include every rule, and leave out only
        what depends on the model's score or on other customers' reports.
        """
        return self._provable(columns, payment, cool_down(columns, payment))

    def _provable(self, columns: Ints, payment: Ints, found: Obstacles) -> Obstacles:
        """Without a score, refuse instead of asking for an ID number that has just been used to reset the PIN."""
        if self._model or not found.challenges or self._proofs.of(columns[payment[PAYER]], payment) is Proof.SECRET:
            return found
        return Obstacles(refuses=True, until_ns=found.until_ns)

    def note_refusal(self, columns: Ints, payment: Ints) -> None:
        fraud_stops.note_stop(columns[payment[PAYER]], False, payment[TIME])

    def note_payment(self, columns: Ints, payment: Ints, obstacles: Obstacles) -> None:
        """Record a payment that is about to be posted. The rules of 0.3.0 need only the ledger's rows."""

    def report(self, complaint: Complaint) -> Reach:
        """Take a report. Care freezes and proposes a reversal. The menu blocks, and reverses a day's payments."""
        if not complaint.is_by_menu:
            return Reach(secures=True, steps=1, includes_savings=True) if complaint.knows_id else Reach()
        may_reverse = complaint.has_line and complaint.knows_pin and complaint.at_ns < complaint.paid_ns + DAY_NS
        return Reach(secures=complaint.knows_pin, steps=int(may_reverse))

    def reject(self, account: int, recipients: tuple[Recipient, ...], at_ns: int) -> None:
        """Record that an analyst has rejected a report. Release 0.3.0 keeps no reports."""


Defend = Callable[[Stage], Defences]


def cool_down(columns: Ints, payment: Ints, *, after_swap: bool = True, after_reset: bool = True) -> Obstacles:
    payer = columns[payment[PAYER]]
    until_ns = swapped_ns(payer) + COOL_DOWN_NS
    if after_swap and payment[TIME] < until_ns and payment[AMOUNT] >= SIM_COOL_DOWN_FROM_MINOR:
        return Obstacles(refuses=True, until_ns=until_ns)
    if after_reset and cools_down(columns, payment):
        return Obstacles(challenges=True, until_ns=int(payer[f.PIN_SET]) + COOL_DOWN_NS)
    return NO_OBSTACLES


def protected(model: Model | None, settings: Protection, *, learns: bool = True, reviews_waits: bool = True) -> Defend:
    """Return the defences of a node with these settings. Unless it `learns`, reports affect no later payment."""
    return lambda stage: Controls(stage, model, settings, learns=learns, reviews_waits=reviews_waits)


class Controls(Defences):
    def __init__(
        self, stage: Stage, model: Model | None, settings: Protection, learns: bool = True, reviews_waits: bool = True
    ) -> None:
        super().__init__(stage.proofs, model, None, ASSUMED, stage.from_ns)
        self._settings, self._learns, self._reviews_waits = settings, learns, reviews_waits
        self._has_sim_cool_down = not (settings.cooling_days and settings.swap_allowance_minor)
        self._has_pin_cool_down = not (settings.cooling_days and settings.reset_allowance_minor)
        self._paid: defaultdict[int, list[tuple[int, int, int]]] = defaultdict(list)  # see `note_payment`
        self._reports: defaultdict[int, set[int]] = defaultdict(set)  # the `paid_ns` of each, by reporter
        self._reported: defaultdict[Recipient, dict[int, int]] = defaultdict(dict)  # times, by reporter
        self._barred_until_ns: dict[int, int] = {}
        if model:  # A payment's risk is at most its odds times its amount.
            stake_min_minor = min(self.pre_filter.stake_min_minor, ROUNDING * protection.lowest_risk_minor(settings))
            self.pre_filter = self.pre_filter._replace(odds_min=0.0, stake_min_minor=stake_min_minor)

    def is_reviewed(self, kind: int, obstacles: Obstacles) -> bool:
        return self._reviews_waits and obstacles.waits_ns > 0 and kind not in (p.TILL, p.BILL)

    def begin(self, columns: Ints, own_limits_minor: Ints) -> None:
        self._columns, self._own_limits_minor = columns, own_limits_minor * bool(self._settings.own_limit_raise_h)
        columns[self._own_limits_minor > 0, ledger.WATCH] = 1
        if not self._model:  # Any payment counts towards the day's total.
            columns[columns[:, f.KIND] == ledger.CUSTOMER, ledger.WATCH] = 1

    def facts(self, columns: Ints, payment: Ints, reporters: int = 0, probability: float | None = None) -> Facts:
        now_ns, account, payee, kind, _, amount_minor, _, _, destination, is_known = payment.tolist()
        payer, way = columns[account], _EXITS.get(columns.item(payee, f.KIND), Exit.BUSINESS)
        relation = relations.find(payer, payee)
        if way in (Exit.PERSON, Exit.BUSINESS):
            is_known = not relations.is_new(relation, amount_minor, now_ns)
        sim_ns, reset_ns = swapped_ns(payer), payer.item(f.PIN_SET)
        reset_ns *= reset_ns > payer.item(f.CREATED) + f.FIRST_PIN_NS
        today_minor = swap_minor = reset_minor = 0
        for paid_ns, paid_minor, carried_until_ns in self._paid.get(account, ()):
            today_minor += paid_minor * (paid_ns > now_ns - p.DAY_NS)
            swap_minor += paid_minor * (sim_ns > 0 and (sim_ns <= paid_ns or now_ns < carried_until_ns))
            reset_minor += paid_minor * (reset_ns > 0 and (reset_ns <= paid_ns or now_ns < carried_until_ns))
        return Facts(
            now_ns, amount_minor, way, bool(is_known), sim_ns, reset_ns, today_minor, swap_minor, reset_minor,
            reporters, probability, is_own_bank=kind == p.BANK and destination == p.OWN,
            own_limit_minor=self._own_limits_minor.item(account),
            is_acquaintance=way is Exit.PERSON and not relations.is_new(relation, 0, now_ns),
            model_version=self._model.version if self._model else 0,
        )  # fmt: skip

    def reporters(self, payment: Ints) -> int:
        times_ns = self._reported.get((payment.item(p.PAYEE), payment.item(p.DESTINATION)))
        since_ns = payment.item(p.TIME) - protection.REPORTS_COUNT_NS
        return sum(one > since_ns for one in times_ns.values()) if times_ns else 0

    def obstacles(self, columns: Ints, payment: Ints, row: Row | None) -> Obstacles:
        """Also add the reports to `row`, as a node does before it asks for the score."""
        reporters, probability = 0, 0.0 if self._model else None
        if row is not None:
            reporters = self.reporters(payment)
            protection.add_reporters(row, payment.item(p.KIND), reporters)
            if self._model:
                probability = self._model.probabilities(row[None, :], self._costs).item()
        if columns.item(payment.item(p.PAYER), f.KIND) != ledger.CUSTOMER:
            return super().obstacles(columns, payment, row)
        found = protection.obstacles(self._settings, self.facts(columns, payment, reporters, probability))
        earlier = cool_down(columns, payment, after_swap=self._has_sim_cool_down, after_reset=self._has_pin_cool_down)
        if earlier != NO_OBSTACLES and not found.refuses:
            found = earlier if earlier.refuses else found._replace(challenges=True, until_ns=earlier.until_ns)
        if found.warns and row is not None:  # A node shows no warning for a payment that it stops anyway.
            decision = self._decide(columns, payment, row, self._proofs.of(columns[payment[p.PAYER]], payment))
            found = found._replace(warns=decision in (FraudDecision.ALLOW, FraudDecision.CHALLENGE))
        return self._provable(columns, payment, found)

    def _decide(self, columns: Ints, payment: Ints, row: Row, proof: Proof) -> FraudDecision:
        if payment[p.KIND] == p.BANK:
            payment = payment.copy()
            payment[p.IS_KNOWN] = protection.is_exempt(self._settings, self.facts(columns, payment))
        return super()._decide(columns, payment, row, proof)

    def note_refusal(self, columns: Ints, payment: Ints) -> None:
        """A node counts only the fraud check's refusals as stops, not those of an allowance or an own limit."""
        has_cool_down = self._has_sim_cool_down or columns[payment[p.PAYER], f.KIND] != ledger.CUSTOMER
        if cool_down(columns, payment, after_swap=has_cool_down, after_reset=self._has_pin_cool_down) != NO_OBSTACLES:
            super().note_refusal(columns, payment)

    def note_payment(self, columns: Ints, payment: Ints, obstacles: Obstacles) -> None:
        settings, payer, facts = self._settings, payment.item(p.PAYER), self.facts(columns, payment)
        row, now_ns = columns[payer], facts.now_ns
        if obstacles.warns and fraud_stops.stops(row, now_ns) and not fraud_stops.standing(row, now_ns):
            fraud_stops.note_stop(row, False, now_ns)  # On a node, an answered warning counts after other stops.
        if not protection.is_exempt(settings, facts):
            is_cooling = protection.allowances(settings, facts)
            carried_until_ns = protection.cooling_ends_ns(settings, facts.now_ns) if is_cooling else 0
            self._paid[payer].append((facts.now_ns, facts.amount_minor, carried_until_ns))

    def report(self, complaint: Complaint) -> Reach:
        """Take a report. The block and the reversals of 0.3.0 remain for whatever a report does not achieve."""
        own = self._reports[complaint.account]
        reach = protection.reach(
            self._settings, knows_pin=complaint.knows_pin, knows_id=complaint.knows_id,
            age_ns=complaint.at_ns - complaint.paid_ns,
            earlier_reports=len(own - {complaint.paid_ns}), is_by_care=not complaint.is_by_menu,
            lacks_pin=protection.may_lack_pin(self._settings, self._columns[complaint.account], complaint.at_ns),
            is_barred=complaint.at_ns < self._barred_until_ns.get(complaint.account, 0),
        )  # fmt: skip
        if reach.steps:
            own.add(complaint.paid_ns)
            for account, destination in complaint.recipients if self._learns else ():
                if self._columns[account, f.KIND] != ledger.AGENT:
                    self._reported[account, destination][complaint.account] = complaint.at_ns
                    self._columns[account, ledger.WATCH] = ledger.BOTH_WAYS
        return max(reach, super().report(complaint))

    def reject(self, account: int, recipients: tuple[Recipient, ...], at_ns: int) -> None:
        self._barred_until_ns[account] = at_ns + self._settings.report_bar_days * p.DAY_NS
        for recipient in recipients:
            self._reported[recipient].pop(account, None)
