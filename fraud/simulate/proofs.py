"""Determines whether a simulated payer can be given a challenge that only the owner can answer.

The usual challenge asks for digits of the ID number. After a recent PIN reset, the thief may know the ID. The challenge
then needs a long-known payee whose number no screen shows.
"""

from __future__ import annotations

from enum import Enum, auto

from fraud.simulate.population import AMOUNT, DAY_NS, KIND, PAYEE, PAYER, SEND, TIME, Ints, Population
from node.ledger import features as f
from node.ledger import relations

FRESH_NS = 7 * DAY_NS  # how long a PIN reset or a payee counts as recent
SHOWN_PAYEES = 3


class Proof(Enum):
    SECRET = auto()
    SPENT_ID = auto()  # only the ID is left, which a thief knows after a PIN reset; it cannot replace a hold


class Proofs:
    def __init__(self, population: Population, events: Ints) -> None:
        """Index the planned payments between customers. A few of them will fail for lack of money, which is ignored."""
        self._to_people = events[
            (events[:, KIND] == SEND) & (events[:, [PAYER, PAYEE]] <= population.customers).all(axis=1)
        ]
        self._to_people = self._to_people[self._to_people[:, PAYER].argsort(kind="stable")]
        self._payers = self._to_people[:, PAYER].copy()

    def of(self, payer: Ints, payment: Ints) -> Proof:
        now_ns = payment[TIME]
        if payer[f.PIN_SET] <= max(payer[f.CREATED] + f.FIRST_PIN_NS, now_ns - FRESH_NS):
            return Proof.SECRET
        paid = self._to_people[slice(*self._payers.searchsorted([payment[PAYER], payment[PAYER] + 1]))]
        old, until_now = paid[paid[:, TIME] <= now_ns - FRESH_NS], paid[paid[:, TIME] < now_ns]
        shown = {payment[PAYEE], *until_now[len(old) :, PAYEE], *_last_payees(old), *_last_payees(until_now)}
        least_minor = relations.usual_minor(payer, relations.OUT_WORD) // 2
        return Proof.SPENT_ID if shown.issuperset(old[old[:, AMOUNT] >= least_minor, PAYEE]) else Proof.SECRET


def _last_payees(payments: Ints) -> list[int]:
    return list(dict.fromkeys(payments[::-1, PAYEE].tolist()))[:SHOWN_PAYEES]
