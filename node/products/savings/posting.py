"""Decides after which days the accrued interest is posted to the savings accounts."""

from __future__ import annotations

from kibubu_client.country_clock import clock_of, date_of_day
from node.ledger import ruleset
from node.products.savings.terms import SAVINGS, TERMS
from node.storage.books.ledger_store import LedgerStore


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
