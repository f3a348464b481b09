"""Every difference between a partner's books and ours is an open item with the right amount."""

from collections import Counter

import pytest

from node.products.rails.rules import booking, books, settling
from tests.simulation.partner_books import run_seed

pytestmark = pytest.mark.timeout(600)


@pytest.mark.parametrize("seeds", [(0, 1, 2, 3, 5751), pytest.param(range(4, 40), marks=pytest.mark.long)])
async def test_books_differ_only_by_the_open_items(seeds):
    events = sum([await run_seed(seed) for seed in seeds], Counter())
    assert events.keys() >= {"older backup restored", "entry in doubt", "settlement ok", "open item"}
    assert not seeds[0] or events.keys() >= {"resend stopped", "credit taken back"}


@pytest.mark.long
@pytest.mark.parametrize(
    ("module", "name", "result", "message"),
    [
        (settling, "stop_repeat", False, "twice"),
        (books, "lost_days", (), "twice"),
        (booking, "refunded_by", None, "open items"),
        (settling, "_move", None, "open items"),
    ],
)
async def test_planted_fault_is_found(monkeypatch, module, name, result, message):
    monkeypatch.setattr(module, name, lambda *_, **__: result)
    with pytest.raises(AssertionError, match=message):
        [await run_seed(seed) for seed in range(40)]
