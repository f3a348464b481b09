"""Defines the simulated population and its planned payments. Amounts are in minor units of Kenyan shillings.

Each planned event is a row of int64. Whether it succeeds, and any amount that depends on a balance, is determined when
the simulation runs.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import IntEnum
from typing import Any

import numpy as np
import numpy.typing as npt

from kibubu_client.currencies import CURRENCIES
from node.ledger import features as f
from node.ledger.statuses import PaymentKind

CURRENCY = CURRENCIES["KES"]
START_NS = 1_767_225_600_000_000_000  # 2026-01-01 00:00 UTC
HOUR_NS, DAY_NS, MINUTE_NS, SECOND_NS = f.HOUR_NS, 24 * f.HOUR_NS, 60_000_000_000, 1_000_000_000
FIRST_MIDNIGHT_NS = CURRENCY.clock.midnight_ns(START_NS)
CUSTOMERS_MIN, DAYS_MIN = 200, 10
LAUNCH_DAYS = 14  # a new operator's customers join within this many days
COOL_DOWN_NS, COOL_DOWN_FROM_MINOR = DAY_NS, 1_000_000  # a node's default cool-down after a PIN reset
# Share of payments by hour of the day, local time (PaySim's aggregates of a real operator).
HOUR_SHARE = np.array(
    [3.3, 1.2, 0.28, 0.1, 0.1, 0.1, 0.2, 0.35, 0.95, 1.4, 1.2, 1.6, 2.5, 3.6, 4.4, 4.4, 6.1, 7.0, 10.6, 12.9, 12.9,
     10.2, 8.5, 6.5]
)  # fmt: skip
HOUR_SHARE = HOUR_SHARE / HOUR_SHARE.sum()
SEND, TILL = int(PaymentKind.SEND_MONEY), int(PaymentKind.PAY_TILL)
BILL, AIRTIME = int(PaymentKind.PAY_BILL), int(PaymentKind.BUY_AIRTIME)
UTILITY, WALLET, BANK = f.OUTSIDE_KINDS
RAILS = (AIRTIME, UTILITY, WALLET, BANK)  # the kinds of payment that leave through a partner
FUNDING = 0  # an unscored credit, such as an agent's float or a salary
# Event modes. The amount is in minor units (EXACT), ppm of the balance (SHARE) or ppm of the last receipt (OF_LAST_IN).
EXACT, SHARE, OF_LAST_IN, PIN_RESET = range(4)
# DESTINATION identifies the phone, meter or account behind a partner. IS_KNOWN is set when the payment is attempted.
TIME, PAYER, PAYEE, KIND, MODE, AMOUNT, LABEL, CASE, DESTINATION, IS_KNOWN = range(10)
FIELDS = 10
OWN = 0  # the destination that stands for the payer's own phone or bank account

Ints = npt.NDArray[np.int64]


class Typology(IntEnum):
    HONEST = 0
    TAKE_OVER = 1  # SIM swap or stolen PIN, and the balance is taken at once
    MULE = 2  # a mule passes stolen money on, over one or two hops
    SOCIAL = 3  # the victim is talked into paying
    FAKE_REVERSAL = 4  # the victim "returns" money that never arrived
    REAL_REVERSAL = 5  # the victim receives stolen money and "returns" it to a third number
    SPLIT_DEPOSITS = 6  # an agent splits a deposit to earn more commission
    DIRECT_DEPOSIT = 7  # an agent deposits into a stranger's account
    FAKE_TILL = 8  # customers pay a till that belongs to no real shop
    AIRTIME_DRAIN = 9  # an account is emptied by buying airtime
    FLOAT_DRAIN = 10  # an agent pays out float after a fake confirmation
    FOUND = 11  # labelled as fraud in an operator's own history; the kind is unknown
    PRIMED = 12  # a small payment makes the mule a known payee, and the rest follows days later
    DAY_BY_DAY = 13  # about a fifth of the balance is taken each day
    AFTER_RESET = 14  # the thief resets the PIN, then waits out the cool-down or stays below its amount
    USUAL_AGENT = 15  # the thief withdraws at the victim's usual agent
    CUT_UP = 16  # many payments of about the victim's usual size
    CUSTOMER_CARE = 17  # a caller has the victim move the balance to a "safe account"


@dataclass(slots=True)
class Population:
    """The simulated accounts, their habits and their planned events.

    Account numbers start at 1: customers, then agents, merchants, billers, the airtime provider, the issuer and
    the partners of the other rails.
    """

    rng: np.random.Generator
    customers: int
    days: int
    agents: Ints
    merchants: Ints
    billers: Ints
    airtime: int
    issuer: int
    joined_ns: Ints  # when each account was opened; index 0 is unused
    typical: npt.NDArray[np.float64]  # each customer's usual amount; index 0 is unused
    home: Ints  # (customers + 1, 3): the agents that a customer uses
    hours: npt.NDArray[np.float64]  # (profiles, 24): cumulative shares of payments by hour
    profile: Ints  # each customer's row in `hours`
    friends: Ints  # (customers + 1, 8)
    chunks: list[Ints] = field(default_factory=list)
    single: list[tuple[int, ...]] = field(default_factory=list)

    @property
    def end_ns(self) -> int:
        return START_NS + self.days * DAY_NS

    @property
    def everybody(self) -> Ints:
        """The account numbers of all customers."""
        return np.arange(1, self.customers + 1)

    def partner(self, rail: int) -> int:
        """Return the account that is paid for every destination on one of the RAILS."""
        return self.airtime if rail == AIRTIME else self.issuer + RAILS.index(rail)

    def add_many(self, at_ns: Ints, payer: Any, payee: Any, kind: Any, amount: Any, mode: int = EXACT) -> None:
        """Add honest events. Each argument is an array with one value per event, or a single value for all of them."""
        rows = np.zeros((len(at_ns), FIELDS), dtype=np.int64)
        for column, values in ((TIME, at_ns), (PAYER, payer), (PAYEE, payee), (KIND, kind), (AMOUNT, amount)):
            rows[:, column] = values
        rows[:, MODE] = mode
        self.chunks.append(rows[rows[:, PAYER] != rows[:, PAYEE]])

    def add(
        self, at_ns: float, payer: int, payee: int, kind: int, amount: float, mode: int = EXACT, destination: int = OWN
    ) -> None:
        if payer != payee:
            self.single.append((int(at_ns), int(payer), int(payee), kind, mode, int(amount), 0, 0, destination, 0))

    def send_share(self, at_ns: float, payer: int, payee: int, least: float, most: float, mode: int = SHARE) -> None:
        """Add a transfer of a random share of the payer's balance or, with OF_LAST_IN, of the last receipt."""
        self.add(at_ns, payer, payee, SEND, self.rng.uniform(least, most) * 1_000_000, mode)

    def merged(self) -> Ints:
        """Return all events that are planned so far as one array, which may be changed in place."""
        rows = np.concatenate([*self.chunks, np.array(self.single, dtype=np.int64).reshape(-1, FIELDS)])
        self.chunks, self.single = [rows], []
        return rows

    def events(self) -> Ints:
        """Return all planned events in time order, without those outside the period or before an account was opened."""
        rows = self.merged()
        rows = rows[(rows[:, TIME] >= START_NS) & (rows[:, TIME] < self.end_ns)]
        joined_ns = np.maximum(self.joined_ns[rows[:, PAYER]], self.joined_ns[rows[:, PAYEE]])
        rows = rows[joined_ns <= rows[:, TIME]]
        return rows[np.argsort(rows[:, TIME], kind="stable")]

    def moment(self, first_day: float, spare_days: int = 0) -> int:
        """Return a random time from `first_day` until `spare_days` before the end, at a typical hour for payments."""
        day = int(self.rng.uniform(first_day, self.days - spare_days))
        hour = int(self.rng.choice(24, p=HOUR_SHARE))
        return FIRST_MIDNIGHT_NS + day * DAY_NS + hour * HOUR_NS + int(self.rng.integers(0, HOUR_NS))

    @staticmethod
    def local_ns(day: Any, hour: Any) -> Any:
        """Return the time at which a local hour of a simulated day begins. Days count from 0."""
        return FIRST_MIDNIGHT_NS + (np.asarray(day, np.int64) * 24 + hour) * HOUR_NS

    def customer(self) -> int:
        return int(self.rng.integers(1, self.customers + 1))

    def strangers(self, count: int) -> Ints:
        return self.rng.integers(1, self.customers + 1, count)

    def amount(self, who: Ints | int, least: float, most: float) -> Any:
        """Draw a rounded amount for one customer or for each of several, as a multiple of the usual amount."""
        return rounded(self.rng, self.typical[who] * self.rng.uniform(least, most, np.shape(who)))

    def everyday_amounts(self, who: Ints, log_mean: float = 0) -> Any:
        return rounded(self.rng, self.typical[who] * self.rng.lognormal(log_mean, 0.8, len(who)))

    def delays_ns(self, median: float, spread: float, count: int, unit_ns: int = SECOND_NS) -> Ints:
        return (self.rng.lognormal(np.log(median), spread, count) * unit_ns).astype(np.int64)

    def agent(self) -> int:
        return int(self.rng.choice(self.agents))

    def minutes(self, mean: float) -> int:
        return int(self.rng.exponential(mean) * MINUTE_NS) + 1_000_000_000


def create_population(customers: int, days: int, seed: int, *, is_new: bool = False) -> Population:
    """Create a population.

    With `is_new`, the operator launches on the first day. Raises ValueError if there are too few customers or days to
    simulate fraud.
    """
    if customers < CUSTOMERS_MIN or days < DAYS_MIN:
        raise ValueError(f"a simulation needs at least {CUSTOMERS_MIN} customers and {DAYS_MIN} days")
    rng = np.random.default_rng(seed)
    counts = np.array([max(12, customers // 50), max(16, customers // 30), max(8, customers // 300)])
    edges = customers + 1 + np.concatenate([[0], np.cumsum(counts)])
    agents, merchants, billers = (np.arange(edges[k], edges[k + 1], dtype=np.int64) for k in range(3))
    airtime = int(edges[-1])
    # Three in four customers and shops joined before the simulation starts, and the rest join during it.
    joined_days = np.where(
        rng.random(airtime + 2) < 0.75, -rng.exponential(300, airtime + 2) - 1, rng.uniform(0, days, airtime + 2)
    )
    joined_days[agents] = -rng.uniform(30, 900, len(agents))
    joined_days[[edges[2], airtime, airtime + 1]] = -900  # at least one biller exists from the start
    if is_new:
        joined_days = rng.uniform(0, min(days, LAUNCH_DAYS), airtime + 2)
        joined_days[customers + 1 :] *= rng.random(airtime + 1 - customers) < 0.4  # most shops exist at the launch
        joined_days[[*agents, edges[1], edges[2], airtime, airtime + 1]] = 0
    joined_days[0] = -900
    joined_days = np.append(joined_days, [joined_days[airtime]] * len(f.OUTSIDE_KINDS))
    hours = HOUR_SHARE * rng.gamma(2.0, 1.0, (64, 24))
    near = rng.integers(0, len(agents), customers + 1)
    return Population(
        rng=rng,
        customers=customers,
        days=days,
        agents=agents,
        merchants=merchants,
        billers=billers,
        airtime=airtime,
        issuer=airtime + 1,
        joined_ns=START_NS + (joined_days * DAY_NS).astype(np.int64),
        typical=np.exp(rng.normal(np.log(60_000), 0.9, customers + 1)),
        home=agents[(near[:, None] + np.arange(3)) % len(agents)],
        hours=np.cumsum(hours / hours.sum(axis=1, keepdims=True), axis=1),
        profile=rng.integers(0, 64, customers + 1),
        friends=rng.integers(1, customers + 1, (customers + 1, 8)),
    )


def rounded(rng: np.random.Generator, amounts: npt.NDArray[Any] | float) -> Any:
    """Round amounts down as people do: always to whole shillings, and often to tens or hundreds."""
    amounts = np.asarray(amounts, dtype=np.float64)
    unit = rng.choice([100, 1_000, 5_000, 10_000], size=amounts.shape, p=[0.2, 0.2, 0.25, 0.35])
    return np.clip(amounts // unit * unit, 1_000, 25_000_000).astype(np.int64)
