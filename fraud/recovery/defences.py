"""Describes what the platform does in the recovery trial: the model, rules and reversals of release 0.3.0.

A control overrides these methods. People and thieves react only to the `Obstacles` and the `Reach` that they return, so
a new control needs no change to anybody's behaviour.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from fraud.simulate.check import FraudCheck, Row, cools_down, swapped_ns
from fraud.simulate.population import AMOUNT, COOL_DOWN_NS, DAY_NS, PAYER, TIME, Ints
from fraud.simulate.proofs import Proof
from fraud.trial import Stage
from node.ledger import features as f
from node.ledger import fraud_stops
from node.protection import NO_OBSTACLES, Obstacles, Reach

SIM_COOL_DOWN_FROM_MINOR = 1_000_00

Recipient = tuple[int, int]  # an account, and the destination behind it if it is a partner's


class Complaint(NamedTuple):
    """A true or false report of fraud."""

    account: int
    at_ns: int
    paid_ns: int  # the time of the last disputed payment
    recipients: tuple[Recipient, ...]
    is_by_menu: bool  # otherwise through customer care
    has_line: bool = True
    knows_pin: bool = True
    knows_id: bool = True


class Defences(FraudCheck):
    def is_reviewed(self, kind: int, obstacles: Obstacles) -> bool:
        """Return whether analysts examine a payment of this kind while it waits."""
        return False

    def begin(self, columns: Ints, own_limits_minor: Ints) -> None:
        """Prepare for a month, given the daily limits that customers would choose (0 for none).

        `obstacles` gets an honest payment only if the model may stop it, if the payer has a new PIN, a new SIM or held
        money, or if the column `ledger.WATCH` selects it. A control that concerns other payments sets that column.
        """

    def obstacles(self, columns: Ints, payment: Ints, row: Row | None) -> Obstacles:
        """Apply the rules to a payment, and change nothing.

        Without `row`, a thief is working out what would happen. That answer must include every rule, and leave out only
        what depends on the model's score or on other customers' reports.
        """
        return self._provable(columns, payment, cool_down(columns, payment))

    def _provable(self, columns: Ints, payment: Ints, found: Obstacles) -> Obstacles:
        """Without a score, refuse instead of asking for an ID number that has just been used to reset the PIN."""
        if self._model or not found.challenges or self._proofs.of(columns[payment[PAYER]], payment) is Proof.SECRET:
            return found
        return Obstacles(refuses=True, until_ns=found.until_ns)

    def note_refusal(self, columns: Ints, payment: Ints) -> None:
        fraud_stops.note_stop(columns[payment[PAYER]], False, payment[TIME])

    def note_payment(self, columns: Ints, payment: Ints, obstacles: Obstacles) -> None:
        """Record a payment that is about to be posted. The rules of 0.3.0 need only the ledger's rows."""

    def report(self, complaint: Complaint) -> Reach:
        """Take a report. Care freezes and proposes a reversal. The menu blocks, and reverses a day's payments."""
        if not complaint.is_by_menu:
            return Reach(secures=True, steps=1, includes_savings=True) if complaint.knows_id else Reach()
        may_reverse = complaint.has_line and complaint.knows_pin and complaint.at_ns < complaint.paid_ns + DAY_NS
        return Reach(secures=complaint.knows_pin, steps=int(may_reverse))

    def reject(self, account: int, recipients: tuple[Recipient, ...], at_ns: int) -> None:
        """Record that an analyst has rejected a report. Release 0.3.0 keeps no reports."""


Defend = Callable[[Stage], Defences]


def cool_down(columns: Ints, payment: Ints, *, after_swap: bool = True, after_reset: bool = True) -> Obstacles:
    payer = columns[payment[PAYER]]
    until_ns = swapped_ns(payer) + COOL_DOWN_NS
    if after_swap and payment[TIME] < until_ns and payment[AMOUNT] >= SIM_COOL_DOWN_FROM_MINOR:
        return Obstacles(refuses=True, until_ns=until_ns)
    if after_reset and cools_down(columns, payment):
        return Obstacles(challenges=True, until_ns=int(payer[f.PIN_SET]) + COOL_DOWN_NS)
    return NO_OBSTACLES
