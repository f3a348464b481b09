"""Simulates honest behaviour that resembles fraud.

Life events make customers look like victims of a patient thief. Bursts of payments resemble account drains, and
accounts that many strangers pay resemble mules.

Customers lose phones, move, marry, start businesses, travel, send a test amount first, pay in instalments and withdraw
their savings. The bursts are shopping trips, bills on pay day, new customers trying the service, repeated airtime
purchases, newly served villages, savings groups and people who sell by phone.
"""

from __future__ import annotations

from collections.abc import Callable

import numpy as np

from fraud.simulate import population as p
from fraud.simulate.population import DAY_NS, HOUR_NS, MINUTE_NS, SECOND_NS, START_NS, Ints, Population, rounded

# The shares of payments to people, to shops, for bills and for airtime. The rest are cash withdrawals.
Mix = tuple[float, float, float, float]
USUAL: Mix = (0.38, 0.20, 0.08, 0.16)
SHOPPING: Mix = (0.13, 0.50, 0.12, 0.20)
BILLS: Mix = (0.20, 0.08, 0.57, 0.12)
TRYING: Mix = (0.30, 0.25, 0.20, 0.23)
CALLING: Mix = (0.0, 0.0, 0.0, 1.0)
Pay = Callable[[Population, Ints, Ints, Mix], None]  # the signature of honest.pay
TRIAL_AMOUNTS_MINOR = (1_000, 1_000, 1_000, 2_000, 5_000, 10_000, 20_000)
LOSE_PHONES_MONTHLY, MOVE_MONTHLY = 0.008, 0.008  # about one customer in ten per year
VILLAGE_EVERY_DAYS = 3
VILLAGE_SIZES = (24, 3, 1)  # people, shops and billers


def add_bursts(population: Population, pay: Pay, trips_per_day: float) -> None:
    """Add shopping trips, savings groups and home sellers to the population. `trips_per_day` is per customer."""
    rng = population.rng
    trips = rng.poisson(population.customers * population.days * trips_per_day)
    who = rng.choice(population.everybody, trips)
    at_ns = _moments(population, trips)
    what = rng.random(trips)
    for mix, begin, end, stops in ((SHOPPING, 0.0, 0.55, 4), (BILLS, 0.55, 0.75, 4), (CALLING, 0.75, 1.0, 5)):
        chosen = (what >= begin) & (what < end) & (population.joined_ns[who] < at_ns - HOUR_NS)
        pay(population, *_stops(population, who[chosen], at_ns[chosen], stops), mix)
    _groups(population)
    _sellers(population)


def try_things_out(population: Population, who: Ints, at_ns: Ints, pay: Pay) -> None:
    """Add a burst of payments by most new customers, in the minutes after their first deposit."""
    new = (population.joined_ns[who] > START_NS) & (population.rng.random(len(who)) < 0.7)
    pay(population, *_stops(population, who[new], at_ns[new] + 20 * SECOND_NS, 5), TRYING)


def _moments(population: Population, count: int) -> Ints:
    hours = population.rng.choice(24, count, p=p.HOUR_SHARE)
    days = population.rng.integers(0, population.days, count)
    return population.local_ns(days, hours) + population.rng.integers(0, HOUR_NS, count)


def _stops(population: Population, who: Ints, at_ns: Ints, mean: int) -> tuple[Ints, Ints]:
    """Expand each (customer, time) into two or more payment times, seconds to minutes apart."""
    rng = population.rng
    counts = 2 + rng.poisson(mean - 2, len(who))
    first = np.repeat(np.cumsum(counts) - counts, counts)
    pace = np.repeat(rng.choice([2.0, 20.0, 60.0, 240.0], len(who), p=[0.15, 0.25, 0.35, 0.25]), counts)
    gaps = (pace * rng.lognormal(0, 0.8, len(pace)) * SECOND_NS).astype(np.int64)
    passed = np.cumsum(gaps)
    return np.repeat(who, counts), np.repeat(at_ns, counts) + passed - passed[first]


def found_villages(population: Population) -> None:
    """Launch the service in a new village every few days: people, shops and a biller join within an hour and start
    paying.
    """
    rng = population.rng
    pools = [_new(population, one) for one in (population.everybody, population.merchants, population.billers)]
    for number, day in enumerate(range(1, population.days - 1, VILLAGE_EVERY_DAYS)):
        village = [pool[number * size : (number + 1) * size] for pool, size in zip(pools, VILLAGE_SIZES, strict=True)]
        if tuple(map(len, village)) != VILLAGE_SIZES:
            return
        now_ns = int(population.local_ns(day, rng.choice(24, p=p.HOUR_SHARE)))
        for accounts in village:
            population.joined_ns[accounts] = now_ns + rng.integers(0, HOUR_NS, len(accounts))
        _first_day(population, *village)


def _new(population: Population, accounts: Ints) -> Ints:
    return population.rng.permutation(accounts[population.joined_ns[accounts] > START_NS])


def _first_day(population: Population, people: Ints, shops: Ints, billers: Ints) -> None:
    rng = population.rng
    begins_ns = int(max(population.joined_ns[part].max() for part in (people, shops, billers)))
    starts_ns = begins_ns + population.delays_ns(300, 1.5, len(people))
    amounts = population.amount(people, 4, 20)
    population.add_many(starts_ns - SECOND_NS, population.issuer, people, p.FUNDING, amounts)
    who, at_ns = _stops(population, people, starts_ns, 5)
    amounts = population.everyday_amounts(who, 0.1)
    what = rng.random(len(who))
    for begin, end, payees, kind in (
        (0.0, 0.3, people, p.SEND), (0.3, 0.6, shops, p.TILL), (0.6, 0.8, billers, p.BILL),
        (0.8, 1.0, np.array([population.airtime]), p.AIRTIME),
    ):  # fmt: skip
        mask = (what >= begin) & (what < end)
        paid = np.minimum(amounts[mask], 100_000) if kind == p.AIRTIME else amounts[mask]
        population.add_many(at_ns[mask], who[mask], rng.choice(payees, mask.sum()), kind, paid)


def _groups(population: Population) -> None:
    """Simulate savings groups: members pay the treasurer at each meeting, and the total goes to one member or an
    agent.
    """
    rng = population.rng
    for _ in range(max(1, population.customers // 250)):
        treasurer, size = population.customer(), int(rng.integers(5, 16))
        members = population.strangers(size)
        share = int(population.amount(treasurer, 0.3, 2))
        every = int(rng.choice([7, 14, 30]))
        for day in range(int(rng.integers(1, every + 1)), population.days, every):
            at_ns = int(population.local_ns(day, int(rng.integers(9, 21))))
            there = members[(population.joined_ns[members] < at_ns) & (rng.random(size) < 0.9)]
            times = at_ns + (rng.exponential(25, len(there)) * MINUTE_NS).astype(np.int64)
            population.add_many(times, there, treasurer, p.SEND, share)
            ends_ns = at_ns + int(rng.lognormal(np.log(80), 0.6) * MINUTE_NS)
            to = int(rng.choice(members)) if rng.random() < 0.7 else int(population.home[treasurer, 0])
            population.add(ends_ns, treasurer, to, p.SEND, rng.uniform(0.5, 1.0) * share * max(1, len(there)))


def _sellers(population: Population) -> None:
    """Simulate home sellers, whom strangers pay on their personal number and who then pay a supplier or withdraw."""
    rng = population.rng
    sellers = rng.choice(population.everybody, max(2, population.customers // 200), replace=False)
    for seller in sellers.tolist():
        begins = max(0, (int(population.joined_ns[seller]) - START_NS) // DAY_NS + 1)
        price = population.typical[seller] * rng.uniform(0.2, 2)
        supplier = population.customer()
        for day in range(begins, population.days):
            count = int(rng.poisson(3))
            at_ns = population.local_ns(day, 8) + (rng.random(count) * 12 * HOUR_NS).astype(np.int64)
            payers = population.strangers(count)
            population.add_many(at_ns, payers, seller, p.SEND, rounded(rng, price * rng.lognormal(0, 0.4, count)))
            if count and rng.random() < 0.4:
                to, part = (supplier, 0.7) if rng.random() < 0.5 else (int(population.home[seller, 0]), 0.95)
                mode, most = (p.SHARE, part) if rng.random() < 0.7 else (p.OF_LAST_IN, 1.0)
                population.send_share(float(population.local_ns(day, 21)), seller, to, 0.3, most, mode)


def add_life_events(population: Population, pay: Pay) -> None:
    """Add the life events to the population.

    Call it after everyday payments are drawn, because it changes some of them.
    """
    _move(population)
    _lose_phones(population, pay)
    for act, monthly in (
        (_marries, 0.001), (_begins_a_business, 0.002), (_travels, 0.03), (_sends_a_little_first, 0.02),
        (_pays_in_instalments, 0.005), (_takes_out_savings, 0.005),
    ):  # fmt: skip
        for who, at_ns in zip(*_people(population, monthly), strict=True):
            act(population, int(who), int(at_ns))


def _people(population: Population, monthly: float) -> tuple[Ints, Ints]:
    count = population.rng.poisson(population.customers * population.days / 30 * monthly)
    return population.strangers(count), np.array([population.moment(1) for _ in range(count)], np.int64)


def _by_account(population: Population, who: Ints, at_ns: Ints) -> Ints:
    """Return each account's event time: `at_ns` for the accounts in `who`, and the end of the simulation for the
    others.
    """
    moments_ns = np.full(len(population.joined_ns), population.end_ns)
    moments_ns[who] = at_ns
    return moments_ns


def _move(population: Population) -> None:
    """Simulate customers who move house: they pay a landlord a deposit, and then use different agents and shops."""
    who, at_ns = _people(population, MOVE_MONTHLY)
    moved_ns, elsewhere = _by_account(population, who, at_ns), np.arange(len(population.joined_ns))
    for places in (population.agents, population.merchants):
        elsewhere[places] = np.roll(places, len(places) // 2)
    for rows in population.chunks:
        for person, place in ((p.PAYER, p.PAYEE), (p.PAYEE, p.PAYER)):
            after = rows[:, p.TIME] >= moved_ns[rows[:, person]]
            rows[after, place] = elsewhere[rows[after, place]]
    for one, moment_ns in zip(who.tolist(), at_ns.tolist(), strict=True):
        population.add(moment_ns, one, population.customer(), p.SEND, population.amount(one, 4, 14))


def _lose_phones(population: Population, pay: Pay) -> None:
    """Simulate lost phones: days without payments, a PIN reset, then catch-up payments. Half also buy a new phone."""
    rng = population.rng
    who, at_ns = _people(population, LOSE_PHONES_MONTHLY)
    lost_ns = _by_account(population, who, at_ns - rng.integers(1, 6, len(who)) * DAY_NS)
    back_ns = _by_account(population, who, at_ns)
    population.chunks = [
        rows[(rows[:, p.TIME] < lost_ns[rows[:, p.PAYER]]) | (rows[:, p.TIME] > back_ns[rows[:, p.PAYER]])]
        for rows in population.chunks
    ]
    population.add_many(at_ns, who, 0, p.FUNDING, 0, p.PIN_RESET)
    for hours in (1, 30):
        pay(population, who, at_ns + rng.integers(1, hours * HOUR_NS, len(who)), USUAL)
    for one, moment_ns in zip(who[::2].tolist(), at_ns[::2].tolist(), strict=True):
        is_private = rng.random() < 0.5
        seller, kind = (
            (population.customer(), p.SEND) if is_private else (int(rng.choice(population.merchants)), p.TILL)
        )
        population.add(moment_ns + population.minutes(60), one, seller, kind, population.amount(one, 3, 10))


def _marries(population: Population, who: int, at_ns: int) -> None:
    """Simulate a wedding: guests contribute for a week, and most of the money then goes to new payees."""
    rng = population.rng
    for _ in range(int(rng.integers(8, 30))):
        guest = population.customer()
        paid_ns = at_ns - int(rng.integers(7)) * DAY_NS - population.minutes(120)
        population.add(paid_ns, guest, who, p.SEND, population.amount(guest, 0.5, 3))
    for _ in range(int(rng.integers(2, 6))):
        at_ns += population.minutes(400)
        population.send_share(at_ns, who, population.customer(), 0.2, 0.6)


def _begins_a_business(population: Population, who: int, at_ns: int) -> None:
    """Simulate a new business: savings go to a supplier every few days, and strangers start to pay the owner."""
    rng, supplier = population.rng, population.customer()
    for day in range(21):
        day_ns = at_ns + day * DAY_NS
        if day == 0 or rng.random() < 0.2:
            population.send_share(day_ns + population.minutes(90), who, supplier, 0.4, 0.9)
        for _ in range(int(rng.poisson(1.5))):
            paid_ns = day_ns + population.minutes(200)
            population.add(paid_ns, population.customer(), who, p.SEND, population.amount(who, 0.3, 1.5))


def _travels(population: Population, who: int, at_ns: int) -> None:
    """Simulate a trip: a few days of payments to new agents, shops and people, at any hour."""
    rng = population.rng
    for _ in range(int(rng.integers(3, 9))):
        ways = (population.agent(), p.SEND), (population.customer(), p.SEND), (rng.choice(population.merchants), p.TILL)
        payee, kind = ways[rng.integers(3)]
        population.add(at_ns, who, int(payee), kind, population.amount(who, 0.5, 4))
        at_ns += population.minutes(600)


def _sends_a_little_first(population: Population, who: int, at_ns: int) -> None:
    """Simulate a small test payment to a new number, followed minutes or days later by a large one that is often
    withdrawn.
    """
    rng, payee, amount = population.rng, population.customer(), population.amount(who, 2, 12)
    population.add(at_ns, who, payee, p.SEND, int(rng.choice(TRIAL_AMOUNTS_MINOR)))
    at_ns += population.minutes(10) if rng.random() < 0.7 else int(rng.integers(1, 4)) * DAY_NS + population.minutes(90)
    if rng.random() < 0.5:
        population.add(at_ns - population.minutes(60), population.home[who, 0], who, p.SEND, amount)
    population.add(at_ns, who, payee, p.SEND, amount)
    if rng.random() < 0.5:
        population.send_share(at_ns + population.minutes(400), payee, population.home[payee, 0], 0.6, 1, p.OF_LAST_IN)


def _pays_in_instalments(population: Population, who: int, at_ns: int) -> None:
    """Simulate daily payments to the same new number, as to a builder or a relative in hospital."""
    payee = population.customer()
    for day in range(int(population.rng.integers(3, 7))):
        population.add(at_ns + day * DAY_NS + population.minutes(120), who, payee, p.SEND, population.amount(who, 1, 4))


def _takes_out_savings(population: Population, who: int, at_ns: int) -> None:
    population.send_share(at_ns, who, population.home[who, 0], 0.5, 1)
