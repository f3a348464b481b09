"""Whether a payer in the town has something to be asked for that only the owner knows: digits of the ID, or, while a
PIN that the ID may have reset is fresh, of an old acquaintance whom no screen shows."""

from __future__ import annotations

from enum import Enum, auto

from fraud.simulate.town import AMOUNT, DAY_NS, KIND, PAYEE, PAYER, SEND, TIME, Ints, Town
from node.ledger import features as f
from node.ledger import relations

FRESH_NS = 7 * DAY_NS  # of a PIN, and of an acquaintance
SHOWN_PAYEES = 3


class Proof(Enum):
    SECRET = auto()
    SPENT_ID = auto()  # every thief is taken to know the ID once it got a new PIN; it replaces no hold


class Proofs:
    def __init__(self, town: Town, events: Ints) -> None:
        """From what people meant to pay, of which a few payments fail for want of money."""
        self._to_people = events[(events[:, KIND] == SEND) & (events[:, [PAYER, PAYEE]] <= town.customers).all(axis=1)]
        self._payers = self._to_people[:, PAYER].copy()

    def of(self, payer: Ints, payment: Ints) -> Proof:
        now_ns = payment[TIME]
        if payer[f.PIN_SET] <= max(payer[f.CREATED] + f.FIRST_PIN_NS, now_ns - FRESH_NS):
            return Proof.SECRET
        paid = self._to_people[self._payers == payment[PAYER]]
        old, until_now = paid[paid[:, TIME] <= now_ns - FRESH_NS], paid[paid[:, TIME] < now_ns]
        shown = {payment[PAYEE], *until_now[len(old) :, PAYEE], *_last_payees(old), *_last_payees(until_now)}
        least_minor = relations.usual_minor(payer, relations.OUT_WORD) // 2
        return Proof.SPENT_ID if shown.issuperset(old[old[:, AMOUNT] >= least_minor, PAYEE]) else Proof.SECRET


def _last_payees(payments: Ints) -> list[int]:
    return list(dict.fromkeys(payments[::-1, PAYEE].tolist()))[:SHOWN_PAYEES]
