"""What one person moves alone is a sum for a day, a currency and a kind; float stands for all kinds here."""

from __future__ import annotations

import asyncio

import pytest

from kibubu_client.currencies import CURRENCIES
from node.ledger.columns import AccountKind
from node.service.approvals.maker_checker_rules import check_allowances_document
from node.service.limits import ALLOWANCE_USES_MAX
from tests.service.staff.desk import FINANCE, SECOND, WAITS, Desk
from tests.service.street import AbortedError
from tests.service.town import UGX


async def moved(desk: Desk, *amounts_minor: int, who: str = FINANCE, **changes: int) -> list[str]:
    return [(await desk.move(minor, who, **changes)).status_name for minor in amounts_minor]


async def test_small_steps_lead_no_further_than_a_large_one(desk: Desk) -> None:
    assert await moved(desk, 1) == [WAITS]
    desk.allow("reversal = 100\nbulk = 100")
    assert await moved(desk, 1) == [WAITS]
    desk.allow("float = 100")
    assert await moved(desk, 10_001, 6_000, -3_000, 1_001, 1_000, 1, -1) == [
        WAITS,
        "ok",
        "ok",
        WAITS,
        "ok",
        WAITS,
        WAITS,
    ]
    for who in ("finance/AMINA", "operator/chege"):  # the same person; and somebody who has no allowance
        assert await moved(desk, 1, who=who) == [WAITS]
    assert await moved(desk, 10_000, who=SECOND) == ["ok"]
    assert desk.gained_minor(desk.agent) == 14_000


async def test_each_currency_has_its_own_and_it_begins_anew_at_its_midnight(desk: Desk) -> None:
    (abroad,) = desk.town.parties([AccountKind.AGENT], UGX)
    desk.allow("float = 100")
    assert await moved(desk, 1, account_number=abroad.account) == [WAITS]
    desk.allow("float = 100", "UGX")
    assert await moved(desk, 101, 100, 1, account_number=abroad.account) == [WAITS, "ok", WAITS]
    assert await moved(desk, 10_000) == ["ok"]
    clock = CURRENCIES["KES"].clock
    desk.wait((clock.end_ns(clock.date_of(desk.town.now_ns)) - desk.town.now_ns) // 10**9 - 1)
    assert await moved(desk, 1) == [WAITS]
    desk.wait(1)
    assert await moved(desk, 10_000, 1) == ["ok", WAITS]


async def test_calls_at_once_share_it(desk: Desk) -> None:
    desk.allow("float = 100")
    first, *others = await asyncio.gather(*(desk.move(10_000) for _ in range(3)), return_exceptions=True)
    assert first.status_name == "ok"
    assert all(isinstance(one, AbortedError) and "nothing was applied" in str(one) for one in others)
    assert desk.gained_minor(desk.agent) == 10_000


async def test_so_many_uses_in_a_day(desk: Desk) -> None:
    desk.allow("float = 100")
    assert await moved(desk, *[1] * (ALLOWANCE_USES_MAX + 1)) == ["ok"] * ALLOWANCE_USES_MAX + [WAITS]


@pytest.mark.parametrize(
    ("key", "body", "field"),
    [
        ("kes", b"", "key"), ("KES", b"\xff", "body"), ("KES", b"float", "body"), ("KES", b"floats = 1", "floats"),
        ("KES", b"float = -1", "float"), ("KES", b"bulk = 0.5", "bulk"), ("KES", b"bulk = true", "bulk"),
        ("UGX", b'reversal = "0.50"', "reversal"),
    ],
)  # fmt: skip
def test_a_document_that_says_no_amounts_is_refused(key: str, body: bytes, field: str) -> None:
    with pytest.raises(ValueError, match=f"^{field}: "):
        check_allowances_document(key, body)
