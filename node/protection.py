"""Decides what the customer protection controls do to a payment or a fraud report. All functions here are pure.

The node and the fraud trial both decide through this module, so the trial measures the rules that a node applies.
docs/staff/protection.md describes the controls.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum, auto
from typing import Any, NamedTuple

import numpy as np

from node.ledger import features as f
from node.ledger.columns import AccountFlag, Column
from node.ledger.features import HOUR_NS
from node.ledger.statuses import PaymentKind
from node.ledger.tiers import NS
from node.ledger.usage import SIM_SHIFT, TIER
from node.protection_settings import Protection

DAY_NS = 24 * HOUR_NS
ONWARD_HOLDS_MAX = 5
PROTECTION_MODEL_VERSION = 0xEAC04994  # of fraud/protection_model, which has learned from fraudulent SIM swaps
UNFADED_MAX = 2.4  # times a row's decaying sum, this bounds what was paid within one half-life
REPORTS_COUNT_NS = 30 * DAY_NS  # for how long a report counts against its recipients
REPORTERS_MAX = 3  # as a feature of the model, this stands for any higher number too
# A payment's third reason is this plus the number of reporters that the leader saw. Training reads the feature from
# there, so a later report cannot leak into an earlier payment.
REPORTERS_REASON = 255 - REPORTERS_MAX
_OF_PAYEE, _OF_DESTINATION = map(f.FEATURE_NAMES.index, ("payee_reporters", "destination_reporters"))


class Exit(Enum):
    """Where a payment takes the customer's money."""

    PERSON = auto()
    BUSINESS = auto()
    CASH = auto()
    PARTNER = auto()
    AIRTIME = auto()


class Facts(NamedTuple):
    """What the controls know about one payment. The sums are of earlier payments that are not `is_exempt`."""

    now_ns: int
    amount_minor: int
    exit: Exit
    is_established: bool = False
    swapped_ns: int = 0  # the last SIM swap or change of number
    reset_ns: int = 0  # the last PIN reset
    new_today_minor: int = 0  # in the last 24 hours
    new_since_swap_minor: int = 0
    new_since_reset_minor: int = 0
    reporters: int = 0  # the customers who have reported the recipient
    probability: float | None = None  # of fraud; None in watch mode and without a score
    is_own_bank: bool = False
    own_limit_minor: int = 0  # the customer's own limit for 24 hours, or 0 for none
    is_voucher: bool = False
    is_acquaintance: bool = False  # a wallet that the customer first paid over a week ago, whatever the amount
    model_version: int = 0  # of the model that decides, or 0


class Obstacles(NamedTuple):
    """What the rules do to one payment."""

    refuses: bool = False
    challenges: bool = False
    until_ns: int = 0  # when the refusal or the challenge ends, or the allowance grows
    waits_ns: int = 0  # for this long, the recipient cannot spend the money, or the partner does not get it
    checks_id: bool = False
    warns: bool = False
    cites_reports: bool = False  # in the warning
    left_minor: int = 0  # what remains of the allowance that the payment exceeds


NO_OBSTACLES = Obstacles()


def risk_of(settings: Protection, probability: Any, amount_minor: Any) -> Any:
    """Return the expected loss in minor units, of one payment or of arrays.

    The amount is capped, because delaying a larger payment also harms an honest customer more.
    """
    return probability * np.minimum(amount_minor, settings.risk_amount_max_minor or amount_minor)


def cooling_ends_ns(settings: Protection, event_ns: int) -> int:
    return event_ns + settings.cooling_days * DAY_NS if event_ns and settings.cooling_days else 0


def allowances(settings: Protection, facts: Facts) -> list[Obstacles]:
    """Return, for each cooling-off that is running, the obstacle to a payment above `left_minor`. A swap's is first."""
    found = []
    for is_swap, event_ns, first_minor, used_minor in (
        (True, facts.swapped_ns, settings.swap_allowance_minor, facts.new_since_swap_minor),
        (False, facts.reset_ns, settings.reset_allowance_minor, facts.new_since_reset_minor),
    ):
        if first_minor and facts.now_ns < cooling_ends_ns(settings, event_ns):
            day = max(facts.now_ns - event_ns, 0) // DAY_NS
            left_minor = max(first_minor * settings.cooling_growth**day - used_minor, 0)
            found.append(Obstacles(is_swap, not is_swap, event_ns + (day + 1) * DAY_NS, left_minor=left_minor))
    return found


def is_exempt(settings: Protection, facts: Facts) -> bool:
    """Return whether no control concerns the payee.

    A thief with the customer's ID can open a bank account in that name, so the name does not count during cooling-off.
    """
    is_own = facts.is_own_bank and settings.exempts_own_bank and not facts.reporters
    return facts.is_established or (is_own and not allowances(settings, facts))


def exceeds_own_limit(settings: Protection, facts: Facts) -> bool:
    return settings.own_limit_raise_h > 0 and 0 < facts.own_limit_minor < facts.amount_minor + facts.new_today_minor


def obstacles(settings: Protection, facts: Facts) -> Obstacles:
    if is_exempt(settings, facts):
        return NO_OBSTACLES
    if exceeds_own_limit(settings, facts):
        left_minor = max(facts.own_limit_minor - facts.new_today_minor, 0)
        return Obstacles(refuses=True, until_ns=facts.now_ns + DAY_NS, left_minor=left_minor)
    # Nobody can make a payee long known during cooling-off, and this model still judges the amount.
    is_spared = facts.is_acquaintance and facts.model_version == PROTECTION_MODEL_VERSION and not facts.reporters
    running = [] if is_spared else allowances(settings, facts)
    found = next((one for one in running if facts.amount_minor > one.left_minor), NO_OBSTACLES)
    if found.refuses or facts.exit is Exit.AIRTIME:
        return found
    is_cash = facts.exit is Exit.CASH or facts.is_voucher
    needs_id = is_cash and _is_unusual(settings, facts, settings.id_check_risk_minor, settings.id_check_from_minor)
    if facts.exit is Exit.CASH:
        return found._replace(checks_id=needs_id)
    risk_minor = settings.wait_outside_risk_minor if facts.exit is Exit.PARTNER else settings.wait_inside_risk_minor
    is_unusual = _is_unusual(settings, facts, risk_minor, settings.wait_from_minor)
    wait_h = settings.wait_h if is_unusual or needs_id else 0  # A voucher's recipient has no recorded ID to check.
    reporters_min = settings.business_reporters_min if facts.exit is Exit.BUSINESS else settings.reporters_min
    warns = settings.warns_of_scams
    if 0 < reporters_min <= facts.reporters:
        wait_h = max(wait_h, settings.reported_wait_h)
        return found._replace(waits_ns=wait_h * HOUR_NS, warns=warns, cites_reports=warns)
    return found._replace(waits_ns=wait_h * HOUR_NS, warns=warns and is_unusual)


def _is_unusual(settings: Protection, facts: Facts, risk_minor: int, from_minor: int) -> bool:
    if facts.probability is None:
        return 0 < from_minor <= facts.amount_minor + facts.new_today_minor
    return bool(0 < risk_minor <= risk_of(settings, facts.probability, facts.amount_minor))


def may_concern(settings: Protection, payers: Any, amounts_minor: Any, probabilities: Any, now_ns: int) -> Any:
    """Return a mask that includes every payment with `obstacles`, except those due to reports or own limits.

    `payers` has each payer's account row. In watch mode and without scores, there are no `probabilities`.
    """
    since_ns = max(now_ns - settings.cooling_days * DAY_NS, NS)
    mask = payers[:, TIER] >= since_ns // NS << SIM_SHIFT
    mask |= (payers[:, f.PIN_SET] > since_ns) & (payers[:, f.PIN_SET] > payers[:, f.CREATED] + f.FIRST_PIN_NS)
    if probabilities is None:
        most_minor = amounts_minor + UNFADED_MAX * payers[:, f.OUT + f.SUM_1D]
        return mask | (most_minor >= _lowest(settings.wait_from_minor, settings.id_check_from_minor))
    return mask | (risk_of(settings, probabilities, amounts_minor) >= lowest_risk_minor(settings))


def lowest_risk_minor(settings: Protection) -> float:
    return _lowest(settings.wait_inside_risk_minor, settings.wait_outside_risk_minor, settings.id_check_risk_minor)


def _lowest(*thresholds: float) -> float:
    return min(filter(None, thresholds), default=float("inf"))


def add_reporters(row: Any, kind: int, reporters: int) -> None:
    """Complete a payment's extracted features with the number of customers who have reported its recipient."""
    is_outside = kind == PaymentKind.BUY_AIRTIME or kind in f.OUTSIDE_KINDS
    row[_OF_DESTINATION if is_outside else _OF_PAYEE] = min(reporters, REPORTERS_MAX)


class Reach(NamedTuple):
    """What a report achieves before an analyst sees it."""

    secures: bool = False
    steps: int = 0  # 1 holds money at the recipient, and 2 also one step further
    includes_savings: bool = False
    hold_ns: int = 3 * DAY_NS


def may_lack_pin(settings: Protection, row: Any, now_ns: int) -> bool:
    """Return whether a thief may have taken the PIN from the account's owner: it is locked, or it or the SIM is new."""
    changed_ns = row[f.PIN_SET] if row[f.PIN_SET] > row[f.CREATED] + f.FIRST_PIN_NS else 0
    is_new = now_ns < max(changed_ns, (row[TIER] >> SIM_SHIFT) * NS) + settings.report_within_days * DAY_NS
    return bool(is_new or row[Column.FLAGS] & AccountFlag.PIN_LOCKED)


def reach(
    settings: Protection, *, knows_pin: bool, knows_id: bool, age_ns: int, earlier_reports: int,
    is_by_care: bool = False, lacks_pin: bool = False, is_barred: bool = False,
) -> Reach:  # fmt: skip
    """Return what a report of a payment of this age does.

    `earlier_reports` counts those of the last 30 days. They do not limit care, or a thief could use them up.
    `lacks_pin` is the result of `may_lack_pin`, and `is_barred` means that a report was recently rejected.
    """
    is_limited = is_barred or (earlier_reports >= settings.reports_max and not is_by_care)
    takes_id = is_by_care or (lacks_pin and not is_limited)
    if not settings.report_hold_h or not (knows_pin or (knows_id and takes_id)):
        return Reach()
    if is_limited or age_ns > settings.report_within_days * DAY_NS:
        return Reach(secures=True)
    return Reach(secures=True, steps=2, includes_savings=True, hold_ns=settings.report_hold_h * HOUR_NS)


def divide_hold(disputed_minor: int, available_minor: int, onward: Iterable[tuple[int, int]]) -> list[tuple[int, int]]:
    """Return the accounts and amounts to hold one step further, for what the recipient no longer has.

    `onward` has each later payee, with the lesser of what it received and what it has.
    """
    short_minor, holds = disputed_minor - max(available_minor, 0), []
    for account, most_minor in sorted(onward, key=lambda one: -one[1])[:ONWARD_HOLDS_MAX]:
        if (minor := min(short_minor, most_minor)) > 0:
            holds.append((account, minor))
            short_minor -= minor
    return holds
