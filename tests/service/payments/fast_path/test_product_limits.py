"""Both paths keep a product's limits to the cent."""

import pytest

from tests.service.products.savings.bank import document, put_terms
from tests.service.test_budgets import Platform


@pytest.fixture(params=[1, 2], ids=["fast", "staged"])
async def platform(tmp_path, request):
    made = Platform(tmp_path)
    made.bank.leader.pipeline.fast_path_from = request.param
    yield made
    made.bank.close()


async def test_earlier_deposits_count_towards_the_largest_balance(platform):
    put_terms(platform.town.node, document().replace(b"900_000_000", b"70_000"))
    deposit = await platform.prepare("save")
    for amount_minor, is_paid in ((50_000, True), (20_001, False), (20_000, True)):
        deposit.payment_id, deposit.amount_minor = platform.bank.new_id(), amount_minor
        assert bool((await platform.lending.make(deposit)).receipt) == is_paid


@pytest.mark.parametrize("agreed", ["borrow_max_minor", "borrow_fee_max_minor"])
@pytest.mark.parametrize("less_minor", [0, 1])
async def test_a_draw_never_exceeds_what_was_agreed(platform, agreed, less_minor):
    payment = await platform.prepare("overdraft")
    setattr(payment, agreed, getattr(payment, agreed) - less_minor)
    assert (await platform.lending.make(payment)).borrowed_minor == (0 if less_minor else 40_000)
