"""Whether a payer in the town has something to be asked for that only the owner knows: digits of the ID, or, while a
PIN that the ID may have reset is fresh, of an old acquaintance whom no screen shows."""

from __future__ import annotations

from functools import cache

from fraud.simulate.town import DAY_NS, PAYEE, PAYER, TIME, Ints, Town
from node.ledger import features as f

FRESH_NS = 7 * DAY_NS  # of a PIN, and of an acquaintance
SHOWN_PAYMENTS, SHOWN_PAYEES = 10, 3


class Proofs:
    def __init__(self, town: Town, events: Ints) -> None:
        self.accounts, self._customers = len(town.joined_ns), town.customers
        payers, payees = events[:, PAYER].astype("i4"), events[:, PAYEE].astype("i4")
        self._events_of = cache(lambda who: events[((payers == who) | (payees == who)).nonzero()])

    def exist(self, payer: Ints, payment: Ints) -> bool:
        who, now_ns = int(payment[PAYER]), payment[TIME]
        if who > self._customers:
            return False
        if payer[f.PIN_SET] <= max(payer[f.CREATED] + f.FIRST_PIN_NS, now_ns - FRESH_NS):
            return True
        past = self._events_of(who)
        past = past[(past[:, TIME] < now_ns) & (past[:, PAYEE] > 0)]
        others = past[:, PAYER] + past[:, PAYEE] - who
        is_person = others <= self._customers
        last_payees = list(dict.fromkeys(others[is_person & (past[:, PAYER] == who)][::-1]))[:SHOWN_PAYEES]
        shown = {payment[PAYEE], *others[-SHOWN_PAYMENTS:], *last_payees}
        return not shown.issuperset(others[is_person & (past[:, TIME] <= now_ns - FRESH_NS)])
