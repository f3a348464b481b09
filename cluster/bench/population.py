"""Generates load from the simulated population's honest payments, with their payers, payees, amounts and order.

The other scored workloads send small amounts, which never alarm the model. This one sends realistic amounts, but a
month of them within seconds, from new and rich accounts, and without thieves. The share that is stopped is therefore
not realistic. The population has its own accounts, so that holds and risk history do not affect other workloads.
"""

from __future__ import annotations

import itertools
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt

from cluster.bench.load import Call, TransferFeed, payment_call
from cluster.harness.customers import create_alike, customer
from cluster.harness.packed_transfers import fresh_batch
from kibubu_client import Client
from kibubu_client.records import Records
from kibubu_shared.admin.calls import Caller

DAYS, SEED = 30, 11
FIRST_PHONE = 254_748_000_000
OPENING_MINOR = 10**11  # Replaces the deposits and wages, which are omitted.

Ints = npt.NDArray[np.int64]


@dataclass(frozen=True, slots=True)
class Population:
    accounts: list[int]
    sends: Ints  # Shape (n, 3): the payer's and payee's indexes into `accounts`, and the amount.


def sends_of(customers: int) -> Ints:
    """Simulate a population and return its payments between customers. Raises ValueError if it is too small."""
    from fraud.simulate import honest, population

    founded = population.create_population(customers, DAYS, SEED)
    honest.add_honest_events(founded)
    events = founded.events()
    is_send = (events[:, population.KIND] == population.SEND) & (events[:, population.MODE] == population.EXACT)
    sends = events[is_send][:, [population.PAYER, population.PAYEE, population.AMOUNT]]
    between_customers: Ints = sends[sends[:, :2].max(axis=1) <= customers] - (1, 1, 0)
    return between_customers


def create_population(caller: Caller, customers: int) -> Population:
    sends = sends_of(customers)
    phones = [str(FIRST_PHONE + number) for number in range(customers)]
    return Population([*create_alike(caller, customer("Citizen", OPENING_MINOR), phones, digits=6).values()], sends)


class PopulationFeed(TransferFeed):
    """Replays the population's payments as raw transfers, in an endless loop."""

    def __init__(self, town: Population, batch: int) -> None:
        super().__init__(town.accounts, batch, scored=True)
        self._sends, self._sent = town.sends, 0

    def _next_block(self) -> Records:
        first, self._sent = self._sent, self._sent + len(self._form)
        payers, payees, amounts_minor = self._sends[np.arange(first, self._sent) % len(self._sends)].T
        block = fresh_batch(self._form, self._ids, self._accounts[payers], self._accounts[payees])
        block["amount_minor"] = amounts_minor
        return block


def population_payment_call(client: Client, town: Population) -> Call:
    """Return a call that replays the population's payments. Only scored payments count, and held ones count as done."""
    sends = [(str(FIRST_PHONE + a), str(FIRST_PHONE + b), minor) for a, b, minor in town.sends.tolist()]
    return payment_call(client, itertools.cycle(sends).__next__)
