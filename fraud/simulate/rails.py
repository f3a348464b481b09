"""Simulates the honest use of banks, other wallets, outside billers and airtime for other numbers.

The payments to people that the other modules plan are moved to these rails by pair of payer and payee. Every honest
look-alike of a theft therefore occurs on the rails too. The shares here are assumptions, not measurements.
"""

from __future__ import annotations

import numpy as np

from fraud.simulate.population import (
    AIRTIME,
    AMOUNT,
    BANK,
    BILL,
    DESTINATION,
    EXACT,
    FUNDING,
    HOUR_NS,
    KIND,
    MODE,
    OWN,
    PAYEE,
    PAYER,
    SEND,
    SHARE,
    START_NS,
    TIME,
    UTILITY,
    WALLET,
    Ints,
    Population,
    rounded,
)

WALLET_SHARE, BANK_SHARE = 0.10, 0.05  # of the people whom a customer pays
UTILITY_SHARE = 0.4  # of the billers that a customer pays
FAMILY_AIRTIME_SHARE, STRANGER_AIRTIME_SHARE = 0.22, 0.08  # the rest is for the customer's own phone
FAMILY_NUMBERS = 3
BANKED_SHARE = 0.3  # of customers
SAVINGS_MONTHLY = 0.7  # how often a banked customer moves money to the bank, and how often back


def add_rails(population: Population) -> None:
    """Move some of the planned payments to the rails, and add transfers to and from customers' own bank accounts."""
    rows = population.merged()
    _choose_phones(population, rows)
    _move_payees(population, rows)
    _save_at_banks(population)


def _choose_phones(population: Population, rows: Ints) -> None:
    rng, at = population.rng, np.flatnonzero((rows[:, KIND] == AIRTIME) & (rows[:, DESTINATION] == OWN))
    family = population.friends[rows[at, PAYER], rng.integers(0, FAMILY_NUMBERS, len(at))]
    strangers, what = rng.integers(1, population.customers + 1, len(at)), rng.random(len(at))
    rows[at, DESTINATION] = np.select(
        [what < FAMILY_AIRTIME_SHARE, what > 1 - STRANGER_AIRTIME_SHARE], [family, strangers], OWN
    )


def _move_payees(population: Population, rows: Ints) -> None:
    """Move payees to other providers. Fixed amounts also arrive from there, so that customers receive as before."""
    pairs, pair_of_row = np.unique(rows[:, PAYER] << 32 | rows[:, PAYEE], return_inverse=True)
    where = population.rng.random(len(pairs))[pair_of_row]
    is_to_person = (rows[:, KIND] == SEND) & (rows[:, [PAYER, PAYEE]] <= population.customers).all(axis=1)
    for kind, moved in (
        (WALLET, is_to_person & (where < WALLET_SHARE)),
        (BANK, is_to_person & (where > 1 - BANK_SHARE)),
        (UTILITY, (rows[:, KIND] == BILL) & (where < UTILITY_SHARE)),
    ):
        partner, arriving = population.partner(kind), rows[moved & is_to_person & (rows[:, MODE] == EXACT)]
        population.add_many(arriving[:, TIME], partner, arriving[:, PAYEE], FUNDING, arriving[:, AMOUNT])
        rows[moved, DESTINATION] = rows[moved, PAYEE]
        rows[moved, PAYEE], rows[moved, KIND] = partner, kind


def _save_at_banks(population: Population) -> None:
    """Let banked customers move up to their whole balance to their own account, and fetch money from it.

    One in five opens the bank account during the simulation, so that first transfers occur in every month.
    """
    rng, partner = population.rng, population.partner(BANK)
    banked = np.flatnonzero(rng.random(population.customers) < BANKED_SHARE) + 1
    opened_ns = np.where(rng.random(len(banked)) < 0.2, rng.integers(START_NS, population.end_ns, len(banked)), 0)
    for kind in (BANK, FUNDING):
        at = np.repeat(np.arange(len(banked)), rng.poisson(SAVINGS_MONTHLY * population.days / 30, len(banked)))
        at_ns = population.local_ns(rng.integers(0, population.days, len(at)), 8) + rng.integers(
            0, 15 * HOUR_NS, len(at)
        )
        who, at_ns = banked[at][at_ns > opened_ns[at]], at_ns[at_ns > opened_ns[at]]
        if kind == BANK:
            population.add_many(at_ns, who, partner, BANK, rng.integers(100_000, 950_000, len(who)), SHARE)
        else:
            amounts = rounded(rng, population.typical[who] * rng.uniform(2, 20, len(who)))
            population.add_many(at_ns, partner, who, FUNDING, amounts)
