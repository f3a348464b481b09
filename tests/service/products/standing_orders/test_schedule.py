"""The due days of standing orders, compared with a plain calculation."""

from __future__ import annotations

from calendar import monthrange
from datetime import date

import pytest
from kibubu.standing_orders.v1.standing_orders_pb2 import Terms

from kibubu_client.country_clock import date_of_day, day_of_date
from node.products.standing_orders import rules

TODAY = day_of_date(date(2027, 12, 31))


@pytest.mark.parametrize("months", [1, 2, 3, 6, 12])
def test_a_monthly_order_is_due_once_in_each_of_its_months_and_is_in_that_days_slots(months: int) -> None:
    for wanted in (1, 15, 28, 29, 30, 31):
        terms = rules.completed_schedule(Terms(every_months=months, day_of_month=wanted), TODAY)
        due = [day for day in range(TODAY, TODAY + 732) if rules.is_due(terms, day)]
        expected = [(year, month) for year in (2028, 2029) for month in range(1, 13, months)]
        assert [*map(date_of_day, due)] == [date(*one, min(wanted, monthrange(*one)[1])) for one in expected]
        assert all(rules.slot_of(terms) in rules.slots_on(day) for day in due)
        assert [rules.next_due_day(terms, day + 1) for day in due[:-1]] == due[1:]


@pytest.mark.parametrize(("days", "offsets"), [(0, [3]), (1, [*range(3, 18)]), (7, [3, 10, 17])])
def test_other_orders_are_due_from_the_first_day_to_the_last(days: int, offsets: list[int]) -> None:
    terms = Terms(every_days=days, first_day=TODAY + 3, last_day=TODAY + 17)
    due = [day for day in range(TODAY, TODAY + 40) if rules.is_due(terms, day)]
    assert due == [TODAY + one for one in offsets]
    assert all(rules.slot_of(terms) in rules.slots_on(day) for day in due)
    assert rules.next_due_day(terms, due[-1] + 1) == 0


@pytest.mark.parametrize(
    ("changes", "field"),
    [
        ({"every_days": 2}, "every_days"), ({"every_days": 1, "every_months": 1}, "every_days"),
        ({"every_months": 13}, "every_months"), ({"day_of_month": 0}, "day_of_month"),
        ({"day_of_month": 32}, "day_of_month"), ({"first_day": TODAY}, "first_day"),
        ({"first_day": 2**32 - 1}, "first_day"), ({"last_day": TODAY + 4}, "last_day"), ({"last_day": TODAY + 5}, ""),
    ],
)  # fmt: skip
def test_an_invalid_schedule_names_its_field(changes: dict[str, int], field: str) -> None:
    assert rules.schedule_problem(Terms(**({"day_of_month": 5} | changes)), TODAY).partition(":")[0] == field  # type: ignore[arg-type]
