"""Simulates life events that make honest customers look like victims of a patient thief.

Customers lose phones, move, marry, start businesses, travel, send a test amount first, pay in instalments and withdraw
their savings.
"""

from __future__ import annotations

import numpy as np

from fraud.simulate.bursts import USUAL, Pay
from fraud.simulate.population import (
    DAY_NS,
    FUNDING,
    HOUR_NS,
    OF_LAST_IN,
    PAYEE,
    PAYER,
    PIN_RESET,
    SEND,
    SHARE,
    TILL,
    TIME,
    Ints,
    Population,
    rounded,
)

TRIAL_AMOUNTS_MINOR = (1_000, 1_000, 1_000, 2_000, 5_000, 10_000, 20_000)
LOSE_PHONES_MONTHLY, MOVE_MONTHLY = 0.008, 0.008  # about one customer in ten per year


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
    return population.rng.integers(1, population.customers + 1, count), np.array(
        [population.moment(1) for _ in range(count)], np.int64
    )


def _by_account(population: Population, who: Ints, at_ns: Ints) -> Ints:
    """Return each account's event time: `at_ns` for the accounts in `who`, and the end of the simulation for the
    others.
    """
    moments_ns = np.full(len(population.joined_ns), population.end_ns)
    moments_ns[who] = at_ns
    return moments_ns


def _amount(population: Population, who: int, least: float, most: float) -> int:
    return int(rounded(population.rng, population.typical[who] * population.rng.uniform(least, most)))


def _move(population: Population) -> None:
    """Simulate customers who move house: they pay a landlord a deposit, and then use different agents and shops."""
    who, at_ns = _people(population, MOVE_MONTHLY)
    moved_ns, elsewhere = _by_account(population, who, at_ns), np.arange(len(population.joined_ns))
    for places in (population.agents, population.merchants):
        elsewhere[places] = np.roll(places, len(places) // 2)
    for rows in population.chunks:
        for person, place in ((PAYER, PAYEE), (PAYEE, PAYER)):
            after = rows[:, TIME] >= moved_ns[rows[:, person]]
            rows[after, place] = elsewhere[rows[after, place]]
    for one, moment_ns in zip(who.tolist(), at_ns.tolist(), strict=True):
        population.add(moment_ns, one, population.customer(), SEND, _amount(population, one, 4, 14))


def _lose_phones(population: Population, pay: Pay) -> None:
    """Simulate lost phones: days without payments, a PIN reset, then catch-up payments. Half also buy a new phone."""
    rng = population.rng
    who, at_ns = _people(population, LOSE_PHONES_MONTHLY)
    lost_ns = _by_account(population, who, at_ns - rng.integers(1, 6, len(who)) * DAY_NS)
    back_ns = _by_account(population, who, at_ns)
    population.chunks = [
        rows[(rows[:, TIME] < lost_ns[rows[:, PAYER]]) | (rows[:, TIME] > back_ns[rows[:, PAYER]])]
        for rows in population.chunks
    ]
    population.add_many(at_ns, who, 0, FUNDING, 0, PIN_RESET)
    for hours in (1, 30):
        pay(population, who, at_ns + rng.integers(1, hours * HOUR_NS, len(who)), USUAL)
    for one, moment_ns in zip(who[::2].tolist(), at_ns[::2].tolist(), strict=True):
        seller, kind = (
            (population.customer(), SEND) if rng.random() < 0.5 else (int(rng.choice(population.merchants)), TILL)
        )
        population.add(moment_ns + population.minutes(60), one, seller, kind, _amount(population, one, 3, 10))


def _marries(population: Population, who: int, at_ns: int) -> None:
    """Simulate a wedding: guests contribute for a week, and most of the money then goes to new payees."""
    rng = population.rng
    for _ in range(int(rng.integers(8, 30))):
        guest = population.customer()
        population.add(
            at_ns - int(rng.integers(7)) * DAY_NS - population.minutes(120),
            guest,
            who,
            SEND,
            _amount(population, guest, 0.5, 3),
        )
    for _ in range(int(rng.integers(2, 6))):
        at_ns += population.minutes(400)
        population.add(at_ns, who, population.customer(), SEND, rng.uniform(0.2, 0.6) * 1_000_000, SHARE)


def _begins_a_business(population: Population, who: int, at_ns: int) -> None:
    """Simulate a new business: savings go to a supplier every few days, and strangers start to pay the owner."""
    rng, supplier = population.rng, population.customer()
    for day in range(21):
        day_ns = at_ns + day * DAY_NS
        if day == 0 or rng.random() < 0.2:
            population.add(
                day_ns + population.minutes(90), who, supplier, SEND, rng.uniform(0.4, 0.9) * 1_000_000, SHARE
            )
        for _ in range(int(rng.poisson(1.5))):
            population.add(
                day_ns + population.minutes(200), population.customer(), who, SEND, _amount(population, who, 0.3, 1.5)
            )


def _travels(population: Population, who: int, at_ns: int) -> None:
    """Simulate a trip: a few days of payments to new agents, shops and people, at any hour."""
    rng = population.rng
    for _ in range(int(rng.integers(3, 9))):
        payee, kind = (
            (population.agent(), SEND),
            (population.customer(), SEND),
            (rng.choice(population.merchants), TILL),
        )[rng.integers(3)]
        population.add(at_ns, who, payee, kind, _amount(population, who, 0.5, 4))
        at_ns += population.minutes(600)


def _sends_a_little_first(population: Population, who: int, at_ns: int) -> None:
    """Simulate a small test payment to a new number, followed minutes or days later by a large one that is often
    withdrawn.
    """
    rng, payee, amount = population.rng, population.customer(), _amount(population, who, 2, 12)
    population.add(at_ns, who, payee, SEND, rng.choice(TRIAL_AMOUNTS_MINOR))
    at_ns += population.minutes(10) if rng.random() < 0.7 else int(rng.integers(1, 4)) * DAY_NS + population.minutes(90)
    if rng.random() < 0.5:
        population.add(at_ns - population.minutes(60), population.home[who, 0], who, SEND, amount)
    population.add(at_ns, who, payee, SEND, amount)
    if rng.random() < 0.5:
        population.add(
            at_ns + population.minutes(400),
            payee,
            population.home[payee, 0],
            SEND,
            rng.uniform(0.6, 1) * 1e6,
            OF_LAST_IN,
        )


def _pays_in_instalments(population: Population, who: int, at_ns: int) -> None:
    """Simulate daily payments to the same new number, as to a builder or a relative in hospital."""
    payee = population.customer()
    for day in range(int(population.rng.integers(3, 7))):
        population.add(at_ns + day * DAY_NS + population.minutes(120), who, payee, SEND, _amount(population, who, 1, 4))


def _takes_out_savings(population: Population, who: int, at_ns: int) -> None:
    population.add(at_ns, who, population.home[who, 0], SEND, population.rng.uniform(0.5, 1) * 1_000_000, SHARE)
