"""Describes what the platform does in the recovery trial: the model, rules and reversals of release 0.3.0.

A control overrides these methods. People and thieves react only to the `Obstacles` and the `Reach` that they return, so
a new control needs no change to anybody's behaviour.
"""

from __future__ import annotations

from typing import NamedTuple

from fraud.simulate.check import FraudCheck, Row, cools_down, swapped_ns
from fraud.simulate.population import AMOUNT, COOL_DOWN_NS, DAY_NS, PAYER, TIME, Ints
from node.ledger import features as f

SIM_COOL_DOWN_FROM_MINOR = 1_000_00
RESERVATION_NS = 3 * DAY_NS

Recipient = tuple[int, int]  # an account, and the destination behind it if it is a partner's


class Obstacles(NamedTuple):
    """What the rules do to one payment."""

    refuses: bool = False
    challenges: bool = False
    until_ns: int = 0  # when the refusal or the challenge ends, or the allowance grows
    waits_ns: int = 0  # for this long, the recipient cannot spend the money, or the partner does not get it
    checks_id: bool = False
    warns: bool = False
    cites_reports: bool = False  # in the warning


NO_OBSTACLES = Obstacles()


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


class Reach(NamedTuple):
    """What a report achieves before an analyst sees it."""

    secures: bool = False
    steps: int = 0  # 1 holds money at the recipient, and 2 also one step further
    includes_savings: bool = False
    hold_ns: int = RESERVATION_NS


class Defences(FraudCheck):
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
        payer = columns[payment[PAYER]]
        until_ns = swapped_ns(payer) + COOL_DOWN_NS
        if payment[TIME] < until_ns and payment[AMOUNT] >= SIM_COOL_DOWN_FROM_MINOR:
            return Obstacles(refuses=True, until_ns=until_ns)
        if cools_down(columns, payment):
            return Obstacles(challenges=True, until_ns=int(payer[f.PIN_SET]) + COOL_DOWN_NS)
        return NO_OBSTACLES

    def note_payment(self, columns: Ints, payment: Ints, obstacles: Obstacles) -> None:
        """Record a payment that is about to be posted. The rules of 0.3.0 need only the ledger's rows."""

    def report(self, complaint: Complaint) -> Reach:
        """Take a report. Care freezes and proposes a reversal. The menu blocks, and reverses a day's payments."""
        if not complaint.is_by_menu:
            return Reach(secures=True, steps=1, includes_savings=True) if complaint.knows_id else Reach()
        may_reverse = complaint.has_line and complaint.knows_pin and complaint.at_ns < complaint.paid_ns + DAY_NS
        return Reach(secures=complaint.knows_pin, steps=int(may_reverse))
