"""Measures what transaction monitoring detects in a simulated population: `python -m cluster.bench.laundering`.

The launderers and the honest customers are both invented (see fraud/simulate/launderers.py). The figures compare
thresholds with each other, and predict nothing about a real operator.
"""

from __future__ import annotations

import argparse
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import date

import msgspec
import numpy as np

from console.compliance.cases.alerts import Alert
from console.compliance.monitoring.activity import Activity, Movement
from console.compliance.monitoring.rules import LARGE_CASH, PATTERNS, Rules
from console.compliance.monitoring.thresholds import Thresholds, ThresholdVersion
from fraud.simulate import ledger
from fraud.simulate import population as simulated
from fraud.simulate.launderers import PAYMENT_MAX_MINOR, Plot
from fraud.simulate.replay import SimulationRun
from node.ledger.columns import AccountKind, Column
from node.ledger.statuses import PaymentKind

TUNING_SEED, REPORT_SEED = 1, 2  # the sample thresholds were chosen with the first
_CUSTOMER, _AGENT = int(AccountKind.CUSTOMER), int(AccountKind.AGENT)
# The simulator has one kind for all of these.
_SENDS = {
    (_AGENT, _CUSTOMER): PaymentKind.CASH_IN, (_CUSTOMER, _AGENT): PaymentKind.CASH_OUT,
    (_AGENT, _AGENT): PaymentKind.AGENT_FLOAT,
}  # fmt: skip


@dataclass(frozen=True, slots=True)
class Detection:
    schemes: Counter[str]  # by pattern
    by_own_rule: Counter[str]
    by_any_rule: Counter[str]
    customer_alerts: Counter[str]  # about honest customers, by rule
    agent_alerts: Counter[str]
    customers: int  # the honest ones
    agents: int


class LaunderingSimulation:
    def __init__(self, customers: int, days: int, seed: int, schemes_per_pattern: int) -> None:
        """Simulate the payments. Raises ValueError if the population is too small."""
        self._population = population = simulated.create_population(customers, days, seed)
        self._plot = Plot(population, schemes_per_pattern)
        self._kinds: list[int] = ledger.accounts_of(population)[:, Column.KIND].tolist()
        events = population.events()
        made = [
            np.column_stack([part.times_ns, part.payers, part.payees, part.kinds, part.amounts_minor])
            for part in SimulationRun(population, events, []).parts()
        ]
        # The history omits salaries and other funding, which monitoring would see as payouts.
        funded = events[(events[:, simulated.KIND] == simulated.FUNDING) & (events[:, simulated.AMOUNT] > 0)]
        funded = funded[funded[:, simulated.PAYEE] <= customers]
        funded[:, simulated.KIND] = PaymentKind.BULK_PAYOUT
        rows = np.concatenate(
            [*made, funded[:, [simulated.TIME, simulated.PAYER, simulated.PAYEE, simulated.KIND, simulated.AMOUNT]]]
        )
        self._rows = rows[np.argsort(rows[:, 0], kind="stable")]
        self.payments = len(rows)

    def _movements(self) -> Iterator[Movement]:
        for place, row in enumerate(self._rows, 1):
            time_ns, payer, payee, kind, amount_minor = row.tolist()
            kind = int(_SENDS.get((self._kinds[payer], self._kinds[payee]), kind))
            yield Movement(time_ns // 10**9, place, kind, payer, payee, amount_minor, amount_minor)

    def _activity(self, account: int) -> Activity:
        if (kind := self._kinds[account]) > _AGENT:
            return Activity()
        joined_ns = int(self._population.joined_ns[account])
        return Activity(
            kind=kind, ledger=simulated.CURRENCY.number, owner=self._plot.owners.get(account, account),
            limit_minor=PAYMENT_MAX_MINOR if kind == _CUSTOMER else 0, created_s=joined_ns // 10**9,
            last_paid_s=self._plot.last_paid_ns.get(account, max(joined_ns, simulated.START_NS)) // 10**9,
        )  # fmt: skip

    def monitor(self, thresholds: Thresholds) -> Detection:
        activities = [self._activity(account) for account in range(len(self._kinds))]
        rules = Rules(activities.__getitem__, [ThresholdVersion(simulated.CURRENCY.letters, date.min, thresholds)])
        for movement in self._movements():
            rules.apply(movement)
        return self._score(rules.alerts)

    def _score(self, alerts: Sequence[Alert]) -> Detection:
        """A scheme is detected by an alert about one of its subjects that is raised after the scheme began."""
        schemes, about = self._plot.schemes, defaultdict(list)
        for alert in alerts:
            about[alert.account].append(alert)
        own, any_rule = Counter[str](), Counter[str]()
        for scheme in schemes:
            rules = {one.rule for account in scheme.subjects for one in about[account] if one.to_ns >= scheme.began_ns}
            own[scheme.pattern] += scheme.pattern in rules
            any_rule[scheme.pattern] += bool(rules)
        involved = {account for scheme in schemes for account in (*scheme.subjects, *scheme.helpers)}
        customers, agents = (
            {number for number, kind in enumerate(self._kinds) if kind == wanted} - involved - self._plot.owners.keys()
            for wanted in (_CUSTOMER, _AGENT)
        )
        return Detection(
            Counter(scheme.pattern for scheme in schemes), own, any_rule,
            Counter(one.rule for one in alerts if one.account in customers),
            Counter(one.rule for one in alerts if one.account in agents), len(customers), len(agents),
        )  # fmt: skip


def table(found: Detection, days: int) -> Iterator[str]:
    yield f"{'':16}{'schemes':>8}{'own rule':>10}{'any rule':>10}   alerts in 30 days per 10,000 honest customers, and"
    yield f"{'':47}per 1,000 honest agents"
    for rule in (*PATTERNS, LARGE_CASH, "all"):
        rules = (*PATTERNS, LARGE_CASH) if rule == "all" else (rule,)
        counters = found.schemes, found.by_own_rule, found.by_any_rule, found.customer_alerts, found.agent_alerts
        count, own, any_rule, of_customers, of_agents = (sum(counter[one] for one in rules) for counter in counters)
        detected = f"{count:8}{own / count:10.0%}{any_rule / count:10.0%}" if count else " " * 28
        rates = 10_000 * of_customers / found.customers, 1_000 * of_agents / max(found.agents, 1)
        yield f"{rule:16}{detected}{rates[0] * 30 / days:10.1f}{rates[1] * 30 / days:10.1f}"


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(prog="python -m cluster.bench.laundering", description=__doc__)
    parser.add_argument("--customers", type=int, default=20_000)
    parser.add_argument("--days", type=int, default=60)
    parser.add_argument("--schemes", type=int, default=100, help="how many schemes of each pattern to plant")
    parser.add_argument("--seed", type=int, default=REPORT_SEED, help=f"the samples were tuned with {TUNING_SEED}")
    parser.add_argument(
        "--set", action="append", default=[], metavar="NAME=NUMBER",
        help=f"replace a sample threshold: {', '.join(Thresholds.__struct_fields__)}",
    )  # fmt: skip
    given = parser.parse_args(arguments)
    try:
        thresholds = msgspec.convert(dict(one.partition("=")[::2] for one in given.set), Thresholds, strict=False)
        simulation = LaunderingSimulation(given.customers, given.days, given.seed, given.schemes)
    except (msgspec.ValidationError, ValueError) as error:
        parser.error(str(error))
    print(
        f"Simulated, not real data: {given.customers:,} customers, {given.days} days, "
        f"{simulation.payments:,} payments, seed {given.seed}."
    )
    print(*table(simulation.monitor(thresholds), given.days), sep="\n")


if __name__ == "__main__":
    main()
