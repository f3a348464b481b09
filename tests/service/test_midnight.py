"""The clock at local midnight, at the end of a month and of a year: prices, limits, receipts and promises change in
that very nanosecond, and what was decided before stays as it was."""

from __future__ import annotations

from collections.abc import AsyncIterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from kibubu.payments.v1 import payments_pb2
from kibubu.raft.v1 import raft_pb2

from node.payments.receipts import parse_receipt
from node.service.payments.pipeline import PaymentPipeline
from node.service.payments.stored import StoredPayments
from node.service.payments.view import LedgerView
from node.service.settings.tariffs import TariffsInForce
from node.storage.tariff_files import SAMPLE_FOLDER, load_tariffs
from tests.service.leader import Leader, available_minor
from tests.service.one_node import PIN_KEY, OneNode

OLD = (SAMPLE_FOLDER / "kenya-2023-07-29.toml").read_bytes()
NEW = (
    OLD.replace(b"2023-07-29", b"2027-01-01").replace(b"[101, 500, 7]", b"[101, 500, 8]")
    .replace(b"[501, 1000, 13]", b"[501, 1000, 14]")
)  # fmt: skip
TIERS = """
[[tier]]
number = 1
name = "Kenya"
currency = "KES"
utc_offset_minutes = 180
day = 1000
month = 1500
"""
NEW_YEAR_NS = int(datetime(2026, 12, 31, 21, tzinfo=UTC).timestamp()) * 10**9  # midnight in Nairobi
FEBRUARY_NS = int(datetime(2027, 1, 31, 21, tzinfo=UTC).timestamp()) * 10**9
DAY_NS = 24 * 3_600 * 10**9
ABROAD: dict[str, Any] = {
    "kind": payments_pb2.PAYMENT_KIND_REMITTANCE, "payee": "+256772000001", "amount_minor": 100_000,
    "payee_currency": "UGX",
}  # fmt: skip


class Clock:
    def __init__(self, node: OneNode) -> None:
        self.node = node
        self.people = node.people() | node.abroad()
        for key, body in (("KES/2023-07-29", OLD), ("KES/2027-01-01", NEW)):
            node.command(put_document=raft_pb2.PutDocument(kind="tariff", key=key, body=body, author="amina"))
        self.leader = leader = Leader(node)
        tariffs = TariffsInForce(node.store, load_tariffs())
        leader.view = LedgerView(node.store, tariffs, PIN_KEY, lambda: leader.now_ns)
        leader.pipeline = PaymentPipeline(
            leader.view, leader.admission, None, leader.metrics, unscored_allow_max_minor=10**9,
        )  # fmt: skip

    async def pay(self, number: int, at_ns: int, **changes: Any) -> payments_pb2.Outcome:
        self.leader.now_ns = at_ns
        return await self.leader.pay(number, **changes)


@pytest.fixture
async def clock(tmp_path: Path) -> AsyncIterator[Clock]:
    made = Clock(OneNode(tmp_path))
    yield made
    made.node.store.close()


async def test_a_new_tariff_prices_from_the_first_nanosecond_of_its_day(clock: Clock) -> None:
    before, after = await clock.pay(1, NEW_YEAR_NS - 1), await clock.pay(2, NEW_YEAR_NS)
    assert (before.fee_minor, after.fee_minor) == (700, 800)
    again = await clock.pay(1, NEW_YEAR_NS + DAY_NS)  # asked again the day after: the first outcome, at its own price
    assert (again.duplicate, again.fee_minor, again.receipt) == (True, 700, before.receipt)
    assert available_minor(clock.node, clock.people["wanjiku"]) == 1_000_000 - 50_700 - 50_800


async def test_a_promise_of_the_old_year_is_not_paid_at_another_fee(clock: Clock) -> None:
    clock.leader.now_ns = NEW_YEAR_NS - 1
    quote = clock.leader.quote(**ABROAD)
    assert (quote.fee_minor, quote.expire_time_ns > NEW_YEAR_NS) == (1_300, True)
    told = await clock.pay(1, NEW_YEAR_NS, **ABROAD, quote=quote.quote)
    assert told.status_name == "quote_has_expired"
    assert available_minor(clock.node, clock.people["wanjiku"]) == 1_000_000
    anew = clock.leader.quote(**ABROAD)
    assert anew.fee_minor == 1_400
    assert (await clock.pay(2, NEW_YEAR_NS, **ABROAD, quote=anew.quote)).status_name == "ok"


async def test_receipts_of_both_sides_of_midnight_are_found(clock: Clock) -> None:
    told = [
        await clock.pay(number, at_ns)
        for number, at_ns in enumerate((NEW_YEAR_NS - 1, NEW_YEAR_NS, FEBRUARY_NS - 1, FEBRUARY_NS), 1)
    ]
    receipts = [one.receipt for one in told]
    assert len(set(receipts)) == 4
    assert len({receipt[:3] for receipt in receipts}) == 4  # each begins with its day
    for number, receipt in enumerate(receipts, 1):
        place = parse_receipt(receipt)
        assert place is not None
        found = StoredPayments(clock.leader.view).lookup_receipt(place, receipt)
        assert int.from_bytes(found.payment.payment_id, "big") == number


async def test_limits_of_a_day_and_of_a_month_end_at_midnight(clock: Clock) -> None:
    clock.node.command(put_document=raft_pb2.PutDocument(kind="tiers", key="tiers", body=TIERS.encode(), author="a"))
    clock.node.command(set_tier=raft_pb2.SetTier(account_number=clock.people["wanjiku"], tier=1))
    told = [
        await clock.pay(number, at_ns, amount_minor=minor)
        for number, (at_ns, minor) in enumerate([
            (FEBRUARY_NS - DAY_NS - 1, 100_000),  # 30 January: the day's limit
            (FEBRUARY_NS - DAY_NS - 1, 100),
            (FEBRUARY_NS - DAY_NS, 50_000),  # 31 January begins: with this, the month's limit
            (FEBRUARY_NS - 1, 100),
            (FEBRUARY_NS, 100_000),  # 1 February
        ], 1)
    ]  # fmt: skip
    assert [one.status_name for one in told] == [
        "ok", "day_limit_exceeded", "ok", "month_limit_exceeded", "ok",
    ]  # fmt: skip
