"""Due days, and which terms need the PIN again."""

from __future__ import annotations

from datetime import date
from typing import Any

import pytest
from kibubu.consents.v1 import consents_pb2 as pb
from kibubu.consents.v1.consents_pb2 import DueDay, Terms

from node.products.mandates import terms
from node.products.mandates.terms import first_due_date, last_due_day
from node.service import limits
from node.service.operations.refusals import RefusedError
from tests.service.operations.instruments import MANDATE


@pytest.mark.parametrize(
    ("every", "today", "due"),
    [
        ({"days": 7}, "2027-02-06", "2027-01-31"),
        ({"days": 7}, "2027-02-07", "2027-02-07"),
        ({"months": 1}, "2027-02-27", "2027-01-31"),
        ({"months": 1}, "2027-03-30", "2027-02-28"),
        ({"months": 3}, "2027-07-30", "2027-04-30"),
        ({"months": 12}, "2028-01-30", "2027-01-31"),
        ({"months": 1, "due_day": pb.DUE_DAY_LAST}, "2028-03-01", "2028-02-29"),
        ({"months": 1, "due_day": pb.DUE_DAY_LAST_WORKING}, "2027-02-25", "None"),
        ({"months": 1, "due_day": pb.DUE_DAY_LAST_WORKING}, "2027-02-28", "2027-02-26"),
        ({"months": 1, "due_day": pb.DUE_DAY_LAST_MONDAY}, "2027-03-28", "2027-02-22"),
    ],
)
def test_due_days_from_the_last_of_january(every: Any, today: str, due: str) -> None:
    assert str(terms.last_due_day(pb.Terms(start_date="2027-01-31", frequency=every), date.fromisoformat(today))) == due


@pytest.mark.parametrize(
    ("name", "less", "more"),
    [
        ("amount_max_minor", 5, 6), ("amount_max_minor", 5, 0), ("payments_max", 1, 0), ("lifetime_s", 1, 2),
        ("end_date", "2027-01-01", "2027-01-02"), ("end_date", "2027-01-01", ""), ("is_amount_exact", True, False),
        ("may_pull", False, True), ("may_push", False, True), ("may_read", False, True),
    ],
)  # fmt: skip
def test_what_allows_more(name: str, less: Any, more: Any) -> None:
    assert terms.allows_more(pb.Terms(**{name: more}), pb.Terms(**{name: less}))
    assert not terms.allows_more(pb.Terms(**{name: less}), pb.Terms(**{name: more}))


@pytest.mark.parametrize(
    ("name", "good", "bad"),
    [
        ("amount_max_minor", 0, -1),
        ("start_date", "2199-12-31", "2200-01-01"),
        ("start_date", "2028-02-29", "2027-02-29"),
        ("end_date", "2027-01-31", "2027-01-30"),
        ("lifetime_s", limits.CONSENT_LIFETIME_S_MAX, limits.CONSENT_LIFETIME_S_MAX + 1),
        ("frequency", {"days": limits.EVERY_DAYS_MAX}, {"days": limits.EVERY_DAYS_MAX + 1}),
        ("frequency", {"months": limits.EVERY_MONTHS_MAX}, {"months": limits.EVERY_MONTHS_MAX + 1}),
    ],
)
def test_a_bad_term_is_named(name: str, good: Any, bad: Any) -> None:
    terms.completed(MANDATE, pb.Terms(**{name: good}), date(2027, 1, 31))
    with pytest.raises(RefusedError) as raised:
        terms.completed(MANDATE, pb.Terms(**{name: bad}), date(2027, 1, 31))
    assert raised.value.refusal.field == name


@pytest.mark.parametrize("months", [1, 3])
def test_the_first_due_day_is_the_first_on_which_a_payment_can_be_taken(months: int) -> None:
    for due_day in DueDay.values()[1:]:
        for start in ("2026-12-01", "2026-12-28", "2027-01-31"):
            terms = Terms(start_date=start, frequency={"months": months, "due_day": due_day})
            first = date.fromisoformat(first_due_date(terms))
            assert (last_due_day(terms, date.fromordinal(first.toordinal() - 1)), last_due_day(terms, first)) == (
                None,
                first,
            )
