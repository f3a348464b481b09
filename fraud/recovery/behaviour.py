"""States how people behave in the recovery trial. docs/internals/fraud-trial.md gives the basis of each figure.

These assumptions were fixed before any control was designed. Changing one invalidates baseline.json.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from fraud.simulate.population import CURRENCY, HOUR_NS

TAKEOVER, SCAM, AGENTS = "takeovers", "scams", "agents"
_BEDTIME_H, _NIGHT_H = 23, 7


class Crime(NamedTuple):
    group: str
    notice_h: float  # the median time until the victim knows, and has a phone to act with
    takes_line: bool = False  # the thief has the phone or its number, so that time runs before any payment


CRIMES = {
    "take_over": Crime(TAKEOVER, 3, takes_line=True),
    "usual_agent": Crime(TAKEOVER, 3, takes_line=True),
    "airtime_drain": Crime(TAKEOVER, 3, takes_line=True),
    "sim_swap": Crime(TAKEOVER, 12, takes_line=True),
    "after_reset": Crime(TAKEOVER, 24, takes_line=True),
    "primed": Crime(TAKEOVER, 24),
    "day_by_day": Crime(TAKEOVER, 24),
    "cut_up": Crime(TAKEOVER, 24),
    "customer_care": Crime(SCAM, 2),
    "fake_reversal": Crime(SCAM, 2),
    "real_reversal": Crime(SCAM, 24),
    "social": Crime(SCAM, 24),
    "fake_till": Crime(SCAM, 24),
    "float_drain": Crime(AGENTS, 1),
}


class Tactic(NamedTuple):
    """A way to play against the rules. With every tactic, a thief avoids refusals and waits out delays."""

    evades: bool = False  # prefers exits from which nothing is recovered
    splits: bool = False  # stays below every threshold for as long as possible
    piece_to_usual: int = 0  # keeps payments within this multiple of the victim's usual amount, to pass the model
    hops: int = 0  # passes the money through this many further mules at once
    is_patient: bool = False  # warms up the payees, and waits for cool-downs to end and allowances to grow


TACTICS = {
    "direct": Tactic(),
    "split": Tactic(evades=True, splits=True),
    "small": Tactic(evades=True, splits=True, piece_to_usual=4),
    "layered": Tactic(evades=True, hops=2),
    "patient": Tactic(evades=True, splits=True, is_patient=True),
}


@dataclass(frozen=True, slots=True)
class Behaviour:
    """Times are medians, and monthly rates are for one customer."""

    # Honest customers
    swaps_monthly: float = 0.008  # new SIM cards and new numbers without a PIN reset
    reset_with_swap_share: float = 0.3
    swap_recorded_share: float = 0.8
    saver_share: float = 0.25
    savings_to_usual: float = 10
    borrower_share: float = 0.4
    overdraft_to_usual: float = 3
    # Victims and staff
    notice_factor: float = 1  # multiplies the times in CRIMES
    small_noticed_share: float = 0.2  # of thefts below half the usual amount
    report_shares: tuple[tuple[int, float], ...] = ((0, 0.3), (1_000_00, 0.6), (10_000_00, 0.85))  # from this loss
    menu_share: float = 0.5  # the others only call customer care
    menu_h: float = 0.1
    care_h: float = 0.5
    analyst_h: float = 12
    upheld_share: float = 0.9
    incidents_monthly: float = 0.001  # the rate to which the analysts' cases are scaled
    customers_per_analyst: int = 50_000
    # False reports
    cheats_monthly: float = 0.0005
    reports_per_cheat: int = 3
    cheat_h: float = 1
    false_upheld_share: float = 0.1
    lock_outs_monthly: float = 0.0005
    stranger_knows_id_share: float = 0.3
    # Thieves
    swapper_has_pin_share: float = 0.5  # the others have it reset
    swapper_knows_id_share: float = 0.5  # of those who have the PIN
    spare_recipients: int = 2
    outside_share: float = 0.5  # can switch to accounts at banks and other wallets
    shows_face_share: float = 0.5  # would take the victim's line to an agent
    pays_again_share: float = 0.8  # of deceived victims, each time that a payment is split
    mule_saves_share: float = 0.1
    mule_owes_share: float = 0.25  # of the mules who can borrow
    # Reactions to controls
    cancels_share: float = 0.9  # of victims who notice while a payment still waits
    needs_at_once_share: float = 0.3  # of honest recipients whose money is not available yet
    own_limit_share: float = 0.1
    own_limit_to_usual: float = 10  # for one day
    agent_checks_share: float = 0.7
    mule_has_id_share: float = 0.7
    owner_has_id_share: float = 0.9
    heeds_warning_share: float = 0.3
    heeds_report_share: float = 0.6  # if the warning says that others have reported the recipient


def delay_ns(rng: np.random.Generator, median_h: float) -> int:
    """Draw a person's delay. One in ten is over 4.7 times the median."""
    return int(median_h * rng.lognormal(0, 1.2) * HOUR_NS)


def awake_ns(from_ns: int, wait_ns: int) -> int:
    """Return the wait, extended to the morning if it is over an hour and ends at night."""
    end_ns = from_ns + wait_ns
    slept_ns = (end_ns - CURRENCY.clock.midnight_ns(end_ns) - _BEDTIME_H * HOUR_NS) % (24 * HOUR_NS)
    return wait_ns + (max(0, _NIGHT_H * HOUR_NS - slept_ns) if wait_ns > HOUR_NS else 0)
