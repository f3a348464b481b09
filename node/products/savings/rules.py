"""Calculates a day's interest and withholding tax for many accounts at once, and the days on which it is posted.

All calculations use integers.

Interest accrues as balance x rate, in units of 1/PARTS of a minor unit. Whole minor units are paid, and the rest is
carried forward. The tax has a carry of its own. A year has 365 days.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from kibubu_client.country_clock import clock_of, date_of_day
from node.ledger import ruleset
from node.ledger.history import Int64s
from node.ledger.records import Records
from node.products.savings.terms import BALANCE_MINOR_MAX, LOCK_DAYS_MAX, SAVINGS, TERMS, WHOLE_BPS, SavingsTerms
from node.storage.books.ledger_store import LedgerStore

PARTS = WHOLE_BPS * 365
# `ordinary` is what locked savings would have accrued at the ordinary rates, which is paid after an early unlock.
CARRY = np.dtype([("accrued", "<i8"), ("ordinary", "<i8"), ("tax", "<u2")])
ORDINARY = -1  # in place of a lock's rate
_ACCRUED_MAX = BALANCE_MINOR_MAX * WHOLE_BPS * (LOCK_DAYS_MAX + 1)
Mask = npt.NDArray[np.bool_]


class Day(NamedTuple):
    """The state of some accounts at the end of a day, with one element for each account."""

    balance_minor: Int64s
    rate_bps: Int64s
    earns: Mask  # an account that does not earn also gives up what it has accrued
    is_paid: Mask  # the accrued interest is paid today
    is_early: Mask


class Earnings(NamedTuple):
    interest_minor: Int64s  # before tax
    tax_minor: Int64s
    carry: Records


def earnings(terms: SavingsTerms, day: Day, before: Records) -> Earnings:
    balance_minor = np.clip(day.balance_minor, 0, BALANCE_MINOR_MAX)
    by_bands, rate_below = np.zeros(len(before), np.int64), 0
    for band in terms.bands:
        by_bands += np.maximum(balance_minor - band.from_minor, 0) * (band.rate_bps - rate_below)
        rate_below = band.rate_bps
    today = np.where(day.rate_bps == ORDINARY, by_bands, balance_minor * day.rate_bps)
    accrued = np.minimum(before["accrued"] + today, _ACCRUED_MAX) * day.earns
    ordinary = np.minimum(before["ordinary"] + by_bands, _ACCRUED_MAX) * day.earns
    accrued = np.where(day.is_early, np.minimum(accrued, ordinary), accrued)
    interest_minor = accrued // PARTS * day.is_paid
    carry = np.zeros(len(before), CARRY)
    tax_minor, carry["tax"] = np.divmod(interest_minor * terms.withholding_tax_bps + before["tax"], WHOLE_BPS)
    carry["accrued"] = accrued - interest_minor * PARTS
    carry["ordinary"] = np.where(day.is_paid, carry["accrued"], ordinary)
    return Earnings(interest_minor, tax_minor, carry)


def last_posting_day(store: LedgerStore, currency: str, day: int) -> int:
    """Return the last day, up to this one, whose run posts interest, or 0 before the first posting."""
    documents = [one for page in SAVINGS.pages(store) for one in page if one.key.startswith(f"{currency}/")]
    stated = [terms for one in reversed(documents) if (terms := TERMS.parse(one.body)).interest_posting]
    offered = min((SAVINGS.at(store, one.key, 1) for one in documents), key=lambda one: one.position)
    default = "monthly" if store.rules_at(offered.position) >= ruleset.ATOMIC_GROUPS else "daily"
    while date_of_day(day + 1).day != 1:
        midnight_ns = clock_of(currency).day_start_ns(day + 1)
        if next((one.interest_posting for one in stated if one.effective_ns < midnight_ns), default) == "daily":
            break
        if day <= clock_of(currency).day_number(offered.timestamp_ns):
            return 0
        day -= 1
    return day
