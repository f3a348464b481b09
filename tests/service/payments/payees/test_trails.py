"""A walk stops where the last one began, as long as that is remembered."""

import pytest

from node.service.limits import TRAIL_DEBITS_MAX, TRAILS_MAX
from node.service.payments.recent_payees import HistoryCache
from node.storage.books.payments_made import Debit

NEW, OLD, FOUND = (Debit(reference, 7, 2) for reference in (30, 20, 10))


@pytest.mark.parametrize(
    ("debits", "trails", "is_kept"),
    [(TRAIL_DEBITS_MAX, TRAILS_MAX, True), (TRAIL_DEBITS_MAX + 1, 1, False), (1, TRAILS_MAX + 1, False)],
)
def test_what_is_remembered_is_not_walked(debits: int, trails: int, is_kept: bool) -> None:
    kept, found = HistoryCache(), (FOUND,) * debits
    for account in range(trails):
        kept.keep((account, 1), OLD.reference, found)
    assert list(kept.shortened((0, 1), iter((NEW, OLD)))) == ([NEW, *found] if is_kept else [NEW, OLD])
