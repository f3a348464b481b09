"""Every saver's money equals a plain calculation, to the cent."""

import pytest

from node.products.savings import jobs
from tests.service.products.savings.year import Year


@pytest.fixture(autouse=True)
def _no_rest(monkeypatch):
    """No payment runs beside the daily run here, so its rests between pages would only be waiting."""
    monkeypatch.setattr(jobs, "REST_MAX_S", 0)


@pytest.mark.parametrize("posting", ["daily", "monthly"])
async def test_two_months_match_the_plain_calculation(town, monkeypatch, posting):
    monkeypatch.setattr(jobs, "PAGE_ACCOUNTS", 16)
    year = Year(town, customers=20, seed=1, posting=posting)
    await year.live(60, acts_a_day=4)
    assert year.interruptions
    assert year.days_down


async def test_simulation_notices_interest_on_money_that_moved_after_midnight(town, monkeypatch):
    monkeypatch.setattr(jobs.DayEnd, "_add", lambda *_: None)
    with pytest.raises(AssertionError, match="Party"):
        await Year(town, customers=10, seed=1).live(10, acts_a_day=4)


@pytest.mark.long
@pytest.mark.timeout(900)
async def test_year_of_a_thousand_savers_matches_the_plain_calculation(town):
    year = Year(town, customers=1_000, seed=2)
    await year.live(365, acts_a_day=10)
    assert year.interruptions > 20
    assert year.days_down > 10
