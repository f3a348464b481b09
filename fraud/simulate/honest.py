"""Generates the honest payments of the whole simulated population.

They include the use of banks, other wallets, outside billers and airtime for other numbers.

Each kind of fraud has an honest look-alike, so that no single rule separates the two. Honest customers also empty their
accounts, pay strangers large amounts, withdraw money that has just arrived, change their PIN, return a mistaken
transfer, deposit twice and buy airtime for a family.
"""

from __future__ import annotations

from typing import Any

import numpy as np

from fraud.simulate import look_alikes
from fraud.simulate import population as p
from fraud.simulate.population import DAY_NS, HOUR_NS, MINUTE_NS, SECOND_NS, START_NS, Ints, Population, rounded

PAYMENTS_PER_DAY = 17.5 / 30  # per account (GSMA 2024)
ONE_BY_ONE, TRIPS = 0.76, 0.04  # single payments, and trips of several payments, as fractions of that rate
TOP_UPS = np.repeat([2_000, 5_000, 10_000, 25_000, 50_000, 100_000, 200_000], [22, 24, 24, 18, 7, 4, 1])
WALLET_SHARE, BANK_SHARE = 0.10, 0.05  # of the people whom a customer pays
UTILITY_SHARE = 0.4  # of the billers that a customer pays
FAMILY_AIRTIME_SHARE, STRANGER_AIRTIME_SHARE = 0.22, 0.08  # the rest is for the customer's own phone
FAMILY_NUMBERS = 3
BANKED_SHARE = 0.3  # of customers
SAVINGS_MONTHLY = 0.7  # how often a banked customer moves money to the bank, and how often back


def add_honest_events(population: Population) -> None:
    look_alikes.found_villages(population)
    _fund(population, _households(population))
    who, at_ns = _occasions(population, PAYMENTS_PER_DAY * ONE_BY_ONE)
    pay(population, who, at_ns, look_alikes.USUAL)
    look_alikes.add_bursts(population, pay, PAYMENTS_PER_DAY * TRIPS)
    _deposit(population)
    _pay_days(population)
    _merchants(population)
    _look_alikes(population)
    look_alikes.add_life_events(population, pay)
    _add_rails(population)


def _add_rails(population: Population) -> None:
    """Move some of the planned payments to the rails, and add transfers to and from customers' own bank accounts.

    Payments to people are moved by pair of payer and payee, so every honest look-alike of a theft occurs on the rails
    too. The shares of the rails are assumptions, not measurements.
    """
    rows = population.merged()
    _choose_phones(population, rows)
    _move_payees(population, rows)
    _save_at_banks(population)


def _choose_phones(population: Population, rows: Ints) -> None:
    rng, at = population.rng, np.flatnonzero((rows[:, p.KIND] == p.AIRTIME) & (rows[:, p.DESTINATION] == p.OWN))
    family = population.friends[rows[at, p.PAYER], rng.integers(0, FAMILY_NUMBERS, len(at))]
    strangers, what = population.strangers(len(at)), rng.random(len(at))
    rows[at, p.DESTINATION] = np.select(
        [what < FAMILY_AIRTIME_SHARE, what > 1 - STRANGER_AIRTIME_SHARE], [family, strangers], p.OWN
    )


def _move_payees(population: Population, rows: Ints) -> None:
    """Move payees to other providers. Fixed amounts also arrive from there, so that customers receive as before."""
    pairs, pair_of_row = np.unique(rows[:, p.PAYER] << 32 | rows[:, p.PAYEE], return_inverse=True)
    where = population.rng.random(len(pairs))[pair_of_row]
    is_to_person = (rows[:, p.KIND] == p.SEND) & (rows[:, [p.PAYER, p.PAYEE]] <= population.customers).all(axis=1)
    for kind, moved in (
        (p.WALLET, is_to_person & (where < WALLET_SHARE)),
        (p.BANK, is_to_person & (where > 1 - BANK_SHARE)),
        (p.UTILITY, (rows[:, p.KIND] == p.BILL) & (where < UTILITY_SHARE)),
    ):
        partner, arriving = population.partner(kind), rows[moved & is_to_person & (rows[:, p.MODE] == p.EXACT)]
        population.add_many(arriving[:, p.TIME], partner, arriving[:, p.PAYEE], p.FUNDING, arriving[:, p.AMOUNT])
        rows[moved, p.DESTINATION] = rows[moved, p.PAYEE]
        rows[moved, p.PAYEE], rows[moved, p.KIND] = partner, kind


def _save_at_banks(population: Population) -> None:
    """Let banked customers move up to their whole balance to their own account, and fetch money from it.

    One in five opens the bank account during the simulation, so that first transfers occur in every month.
    """
    rng, partner = population.rng, population.partner(p.BANK)
    banked = np.flatnonzero(rng.random(population.customers) < BANKED_SHARE) + 1
    opened_ns = np.where(rng.random(len(banked)) < 0.2, rng.integers(START_NS, population.end_ns, len(banked)), 0)
    for kind in (p.BANK, p.FUNDING):
        at = np.repeat(np.arange(len(banked)), rng.poisson(SAVINGS_MONTHLY * population.days / 30, len(banked)))
        mornings_ns = population.local_ns(rng.integers(0, population.days, len(at)), 8)
        at_ns = mornings_ns + rng.integers(0, 15 * HOUR_NS, len(at))
        who, at_ns = banked[at][at_ns > opened_ns[at]], at_ns[at_ns > opened_ns[at]]
        if kind == p.BANK:
            population.add_many(at_ns, who, partner, p.BANK, rng.integers(100_000, 950_000, len(who)), p.SHARE)
        else:
            population.add_many(at_ns, partner, who, p.FUNDING, population.amount(who, 2, 20))


def _occasions(population: Population, per_day: float, spread: float = 0.8) -> tuple[Ints, Ints]:
    """Draw the customers and times of events.

    Frequency varies widely between customers, and the time of day slightly.
    """
    rng, everybody = population.rng, population.everybody
    start_ns = np.maximum(START_NS, population.joined_ns[everybody]) + 2 * HOUR_NS
    days = np.maximum(0.0, (population.end_ns - start_ns) / DAY_NS)
    counts = rng.poisson(per_day * days * rng.lognormal(-spread * spread / 2, spread, population.customers))
    who = np.repeat(everybody, counts)
    day = np.floor(rng.random(len(who)) * days[who - 1]).astype(np.int64)
    hour = (population.hours[population.profile[who]] < rng.random(len(who))[:, None]).sum(axis=1)
    midnight = (start_ns[who - 1] - START_NS) // DAY_NS * DAY_NS + p.FIRST_MIDNIGHT_NS
    at_ns = midnight + day * DAY_NS + hour * HOUR_NS + rng.integers(0, HOUR_NS, len(who))
    lives = at_ns > start_ns[who - 1]
    return who[lives], at_ns[lives]


def _fund(population: Population, households: Ints) -> None:
    """Give agents float every three days, and give each customer a first deposit."""
    rng = population.rng
    for day in range(0, population.days, 3):
        at_ns = START_NS + day * DAY_NS + rng.integers(0, 6 * HOUR_NS, len(population.agents))
        float_minor = rng.integers(20, 80, len(population.agents)) * 1_000_000
        population.add_many(at_ns, population.issuer, population.agents, p.FUNDING, float_minor)
    everybody = population.everybody
    first_ns = np.maximum(START_NS + 7 * HOUR_NS, population.joined_ns[everybody])
    first_ns += rng.integers(0, HOUR_NS, population.customers)
    population.add_many(first_ns, population.home[everybody, 0], everybody, p.SEND, population.amount(everybody, 2, 20))
    _use_at_once(population, everybody, first_ns, 0.4)
    look_alikes.try_things_out(population, everybody, first_ns, pay)
    payers, payees = households[:, 0], households[:, 1]
    at_ns = np.maximum(first_ns[payers - 1], population.joined_ns[payees])
    at_ns = at_ns + population.delays_ns(90, 1.2, len(households))
    population.add_many(at_ns, payers, payees, p.SEND, population.everyday_amounts(payers))


def _use_at_once(population: Population, who: Ints, at_ns: Ints, share: float) -> None:
    """Follow the fraction `share` of these deposits with a payment a minute or two later."""
    uses = population.rng.random(len(who)) < share
    later_ns = at_ns[uses] + population.delays_ns(60, 1.2, int(uses.sum()))
    pay(population, who[uses], later_ns, look_alikes.USUAL)


def _households(population: Population) -> Ints:
    """Return (n, 2) pairs of customers who open accounts together. The first of each pair soon pays the second."""
    rng = population.rng
    new = np.flatnonzero(population.joined_ns[1 : population.customers + 1] > START_NS) + 1
    pairs = new[: len(new) // 2 * 2].reshape(-1, 2)
    pairs = pairs[rng.random(len(pairs)) < 0.5]
    later_ns = rng.integers(10, 900, len(pairs)) * SECOND_NS
    population.joined_ns[pairs[:, 1]] = population.joined_ns[pairs[:, 0]] + later_ns
    return pairs


def pay(population: Population, who: Ints, at_ns: Ints, mix: look_alikes.Mix) -> None:
    """Add one payment for each customer and time: to a friend, a stranger, a shop, a biller, an agent or for
    airtime.
    """
    rng = population.rng
    amounts = population.everyday_amounts(who)
    what = rng.random(len(who))
    strangers = rng.random(len(who)) < 0.18
    friends = population.friends[who, rng.integers(0, 8, len(who)) * rng.integers(0, 8, len(who)) // 7 % 8]
    payees = np.where(strangers, population.strangers(len(who)), friends)
    usual_shop = population.merchants[(who * 7 + rng.integers(0, 3, len(who))) % len(population.merchants)]
    shops = np.where(rng.random(len(who)) < 0.8, usual_shop, rng.choice(population.merchants, len(who)))
    shops = np.where(population.joined_ns[shops] < at_ns, shops, population.merchants[0])
    usual_biller = population.billers[who % len(population.billers)]
    billers = np.where(rng.random(len(who)) < 0.6, usual_biller, rng.choice(population.billers, len(who)))
    billers = np.where(population.joined_ns[billers] < at_ns, billers, population.billers[0])
    agents = population.home[who, rng.integers(0, 3, len(who))]
    people, shop, bill, airtime = np.cumsum(mix)
    parts: list[tuple[Any, Any, int, Any]] = [
        (what < people, payees, p.SEND, amounts),
        ((what >= people) & (what < shop), shops, p.TILL, amounts),
        ((what >= shop) & (what < bill), billers, p.BILL, amounts),
        ((what >= bill) & (what < airtime), population.airtime, p.AIRTIME, rng.choice(TOP_UPS, len(who))),
        (what >= airtime, agents, p.SEND, amounts),
    ]
    for mask, payee, kind, amount in parts:
        population.add_many(at_ns[mask], who[mask], payee if np.isscalar(payee) else payee[mask], kind, amount[mask])


def _deposit(population: Population) -> None:
    """Add cash deposits, mostly at each customer's usual agent.

    Some customers habitually withdraw again within an hour.
    """
    rng = population.rng
    who, at_ns = _occasions(population, PAYMENTS_PER_DAY * 0.38)
    agents = np.where(rng.random(len(who)) < 0.85, population.home[who, 0], rng.choice(population.agents, len(who)))
    amounts = population.everyday_amounts(who, 0.8)
    population.add_many(at_ns, agents, who, p.SEND, amounts)
    _use_at_once(population, who, at_ns, 0.3)
    twice = rng.random(len(who)) < 0.03  # a second deposit minutes later
    again_ns = at_ns[twice] + rng.integers(1, 40, twice.sum()) * MINUTE_NS
    more_minor = rounded(rng, amounts[twice] * rng.uniform(0.3, 1.2, twice.sum()))
    population.add_many(again_ns, agents[twice], who[twice], p.SEND, more_minor)
    at_once = ((who * 2_654_435_761) % 100 < 25) & (rng.random(len(who)) < 0.5)
    later_ns = at_ns[at_once] + population.delays_ns(25, 1.0, int(at_once.sum()), MINUTE_NS)
    shares = rng.integers(600_000, 1_000_000, at_once.sum())
    population.add_many(later_ns, who[at_once], population.home[who[at_once], 1], p.SEND, shares, p.SHARE)


def _pay_days(population: Population) -> None:
    """Pay half of the customers a monthly salary. Some of them send nearly all of it on within the day."""
    rng = population.rng
    paid = np.flatnonzero(rng.random(population.customers) < 0.5) + 1
    spends_all = rng.random(len(paid)) < 0.25
    for month in range(population.days // 30 + 1):
        at_ns = START_NS + ((month * 30 + rng.uniform(-1, 2, len(paid))) * DAY_NS).astype(np.int64) + 6 * HOUR_NS
        there = population.joined_ns[paid] < at_ns
        salaries = rounded(rng, population.typical[paid[there]] * 15)
        population.add_many(at_ns[there], population.issuer, paid[there], p.FUNDING, salaries)
        spenders, moment = paid[there & spends_all], at_ns[there & spends_all]
        for _ in range(2):
            moment = moment + (rng.exponential(60, len(spenders)) * MINUTE_NS).astype(np.int64)
            payees = population.strangers(len(spenders))
            population.add_many(
                moment, spenders, payees, p.SEND, rng.integers(300_000, 950_000, len(spenders)), p.SHARE
            )


def _merchants(population: Population) -> None:
    """Transfer shops' takings to their owners every day or two, and for some shops several times a day."""
    rng, shops = population.rng, population.merchants
    owners = population.strangers(len(shops))
    hasty = rng.random(len(shops)) < 0.15
    for day in range(population.days):
        for usual_hour in (17, 11, 14):
            at_ns = START_NS + day * DAY_NS + (rng.normal(usual_hour, 2, len(shops)) * HOUR_NS).astype(np.int64)
            sweeps = (rng.random(len(shops)) < 0.5) & (hasty | (usual_hour == 17))
            shares = rng.integers(500_000, 1_000_000, len(shops))
            population.add_many(at_ns[sweeps], shops[sweeps], owners[sweeps], p.SEND, shares[sweeps], p.SHARE)


def _look_alikes(population: Population) -> None:
    per_month = population.customers * population.days / 30
    for act, monthly in (
        (_resets_the_pin, 0.02), (_empties_the_account, 0.02), (_pays_a_stranger_much, 0.03),
        (_returns_a_mistake, 0.008), (_tops_up_the_family, 0.01), (_is_helped_abroad, 0.008), (_moves_float, 0.002),
    ):  # fmt: skip
        for _ in range(int(population.rng.poisson(per_month * monthly))):
            act(population, population.customer(), population.moment(1.0))


def _resets_the_pin(population: Population, who: int, at_ns: int) -> None:
    """Simulate a forgotten PIN: a reset, followed by a payment that may be large."""
    population.add(at_ns, who, 0, p.FUNDING, 0, p.PIN_RESET)
    share = population.rng.uniform(0.1, 0.9) * 1_000_000
    population.add(at_ns + population.minutes(40), who, int(population.friends[who, 0]), p.SEND, share, p.SHARE)


def _empties_the_account(population: Population, who: int, at_ns: int) -> None:
    rng = population.rng
    for _ in range(int(rng.integers(1, 4))):
        at_ns += population.minutes(15)
        to = population.agent() if rng.random() < 0.5 else population.customer()
        population.send_share(at_ns, who, to, 0.6, 1.0)


def _pays_a_stranger_much(population: Population, who: int, at_ns: int) -> None:
    """Simulate a large payment to a new payee, such as rent or school fees."""
    amount = population.amount(who, 2, 10)
    population.add(at_ns, population.issuer, who, p.FUNDING, amount * 1.2)
    population.add(at_ns + population.minutes(120), who, population.customer(), p.SEND, amount)


def _returns_a_mistake(population: Population, who: int, at_ns: int) -> None:
    """Simulate a payment to a mistyped number, which its receiver sends back."""
    sender = population.customer()
    amount = population.amount(sender, 0.5, 3)
    population.add(at_ns, sender, who, p.SEND, amount)
    population.add(at_ns + population.minutes(25), who, sender, p.SEND, 1_000_000, p.OF_LAST_IN)


def _tops_up_the_family(population: Population, who: int, at_ns: int) -> None:
    for relative in population.friends[who, : population.rng.integers(3, 7)].tolist():
        at_ns += population.minutes(2)
        population.add(at_ns, who, population.airtime, p.AIRTIME, population.rng.choice(TOP_UPS), destination=relative)


def _is_helped_abroad(population: Population, who: int, at_ns: int) -> None:
    """Simulate a relative's deposit at a distant agent, part of which is then withdrawn at the usual agent."""
    amount = population.amount(who, 1, 5)
    population.add(at_ns, population.agent(), who, p.SEND, amount)
    population.send_share(at_ns + population.minutes(90), who, int(population.home[who, 0]), 0.5, 1)


def _moves_float(population: Population, _: int, at_ns: int) -> None:
    """Simulate one agent lending float to another in round amounts."""
    lender, borrower = population.agent(), population.agent()
    for _ in range(int(population.rng.integers(1, 4))):
        at_ns += population.minutes(8)
        population.add(at_ns, lender, borrower, p.SEND, int(population.rng.integers(2, 12)) * 500_000)
