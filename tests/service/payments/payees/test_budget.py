"""Lists give way to payments."""

from __future__ import annotations

from pathlib import Path

import pytest

from kibubu_client import NotAppliedError
from node.service.limits import HABITS_BURST_S, HABITS_SHARE
from node.service.payments.recent_payees import CpuBudget
from tests.service.books import open_books


def test_it_is_spent_beyond_its_burst_while_payments_wait_and_not_for_long() -> None:
    now_s, waiting = 0.0, 1
    budget = CpuBudget(lambda: waiting, lambda: now_s)
    budget.spend(HABITS_BURST_S)
    assert not budget.is_spent()
    budget.spend(0.001)
    assert budget.is_spent()
    waiting = 0
    budget.spend(1_000)
    assert not budget.is_spent()
    now_s, waiting = HABITS_BURST_S / HABITS_SHARE, 1
    assert not budget.is_spent()


async def test_no_list_does_not_look_like_an_empty_one(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with open_books(tmp_path) as books, books.client("edge") as client:
        await books.pay(1)
        assert (await client.profile("0712000001", "KES")).last_pay_time_ns
        assert (await client.identify("888880", "KES")).paybill
        assert (await client.habits("0712000001", "KES")).last.payee_name == "Otieno"
        monkeypatch.setattr(CpuBudget, "is_spent", lambda _: True)
        with pytest.raises(NotAppliedError, match="busy"):
            await client.habits("0712000001", "KES")
