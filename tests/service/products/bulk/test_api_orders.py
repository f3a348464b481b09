"""A batch waits for another person, and each of its rows is paid or rejected once."""

from __future__ import annotations

import asyncio
from unittest.mock import Mock

import pytest
from kibubu.business.v1 import accounts_pb2, operations_pb2

from node.ledger.columns import AccountKind
from node.products.bulk.rules import PART_ROWS_MAX
from node.service import limits
from node.service.operations.stored import Draft
from tests.service.operations.instruments import DAY_S, batch, order, read, recycle, row
from tests.service.operations.shop import Shop, ending, named


async def decide(shop: Shop, submitted: operations_pb2.Operation, holder: str = "baraka", *, yes: bool = True) -> str:
    decision = order(decide_batch={"batch_id": submitted.batch.batch_id, "approve": yes})
    return ending(await shop.submit(decision, credential=shop.key(holder=holder)))


async def test_completions_and_rejections(shop: Shop) -> None:
    text = "Salary for the month of December"
    rows = [row(shop.customer, reference=text), row(shop.rival), row(shop.friend, payer=named(shop.rival))]
    submitted = await shop.run(batch(*rows, row(shop.friend, 2_000_000), row(shop.friend, payer=named(shop.paybill))))
    assert (await decide(shop, submitted, "Amina"), ending(await shop.later(submitted))) == ("forbidden", "pending")
    newcomer, batch_id = recycle(shop), submitted.batch.batch_id
    assert await decide(shop, submitted) == "completed"
    assert (await shop.later(submitted)).spending.amount_minor == 1_000
    assert (shop.gained(shop.customer), shop.gained(newcomer)) == (1_000, 0)
    rejected = await read(shop, "GetPayoutBatch", batch_id=batch_id, with_rejected=True)
    assert [ending(one) for one in rejected.rows] == ["not_allowed", "forbidden", "insufficient_funds", "not_allowed"]
    assert (rejected.batch.accepted_rows, rejected.batch.paid_rows, rejected.batch.rejected_rows) == (2, 1, 4)
    (paid,) = (await read(shop, "GetPayoutBatch", batch_id=batch_id, with_paid=True)).rows
    assert (await read(shop, "GetEntry", entry_id=paid.receipt)).entry.reference == text
    assert ending(await read(shop, "GetPayoutBatch", batch_id=batch_id, credential=shop.rivals_key)) == "not_found"


@pytest.mark.parametrize("entries_before", [0, 2])
async def test_a_new_leader_pays_the_rest_and_nothing_twice(
    shop: Shop, entries_before: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    staff = shop.town.parties([AccountKind.CUSTOMER] * (PART_ROWS_MAX // 2))
    submitted = await shop.run(batch(*map(row, staff * 3), start_time_ns=shop.town.now_ns + 10**9))
    await decide(shop, submitted)
    shop.node.immediate = False
    paying = asyncio.create_task(shop.later(submitted, 1))
    for _ in range(1 + entries_before):
        await shop.node.until_waiting()
        shop.node.apply_next()
    await shop.node.until_waiting()
    shop.node.lose_next(but_apply=True)
    assert (ending(await paying), 0 < shop.town.balance(staff[0].account) < 3_000) == ("pending", True)
    shop.node.immediate = True
    monkeypatch.setattr("tests.service.leader.PIN_KEY", b"the key that replaces a lost one")
    shop.elect()
    assert shop.business.operations.show(await shop.later(submitted)).batch.paid_rows == 3 * len(staff)
    assert {shop.town.balance(one.account) for one in staff} == {3_000}


async def test_until_its_start_it_can_be_rejected_cancelled_or_lose_its_key(shop: Shop) -> None:
    submitted = [await shop.run(batch(row(shop.customer), start_time_ns=shop.town.now_ns + 10**9)) for _ in range(3)]
    for number, one in enumerate(submitted):
        await decide(shop, one, yes=bool(number))
    await shop.decide(submitted[1], operations_pb2.DECISION_CANCEL, shop.credential)
    shop.key(key_id=shop.credential.key_id, withdrawn=True)
    assert [ending(await shop.later(one, 1)) for one in submitted] == ["rejected", "cancelled", "forbidden"]
    assert (await decide(shop, submitted[0]), shop.gained(shop.till)) == ("wrong_state", 0)


async def test_its_limits(shop: Shop) -> None:
    frugal, one = shop.key(daily_max_minor={"KES": 2_000}), row(shop.customer)
    assert ending(await shop.submit(batch(one, one, one), credential=frugal)) == "rate_limited"
    room = limits.BATCH_ROW_BYTES_MAX - accounts_pb2.BatchRow(**one).ByteSize() - 3
    latest_ns = shop.town.now_ns + limits.BATCH_START_DAYS_MAX * DAY_S * 10**9
    for more in (0, 1):
        for largest in (
            batch(*[one] * (limits.BULK_ROWS_MAX + more)),
            batch(*[one | {"context": bytes(room + more)}] * 40),
            batch(one, start_time_ns=latest_ns + more),
        ):
            assert ending(await shop.submit(largest)) in (("invalid", "too_large") if more else ("pending",))


@pytest.mark.parametrize(("repeats", "paid"), [("REPEATS_REFUSE", 2), ("REPEATS_RETRY", 3), ("REPEATS_PAY", 4)])
async def test_a_repeated_row_is_rejected_or_marked_in_any_part(shop: Shop, repeats: str, paid: int) -> None:
    national = {"payee": {"kind": "msisdn", "number": f"0{shop.customer.phone[3:]}"}}
    firsts = [row(shop.customer, reference="Salary 18"), row(shop.customer)]
    between = [row(shop.friend, reference=str(number)) for number in range(PART_ROWS_MAX)]
    rows = [*firsts, firsts[1] | national, *between, row(shop.customer, reference="salary\u00a018") | national]
    submitted = await shop.run(batch(*rows), credential=shop.key(repeats=repeats))
    assert (submitted.batch.repeated_rows, await decide(shop, submitted)) == (paid - 2, "completed")
    await shop.later(submitted)
    assert (shop.gained(shop.customer), shop.gained(shop.friend)) == (paid * 1_000, PART_ROWS_MAX * 1_000)


async def test_a_decision_that_is_refused_for_its_idempotency_key_approves_nothing(shop):
    batches = [await shop.run(batch(row(payee))) for payee in (shop.customer, shop.friend)]
    same = {"credential": shop.key(holder="baraka"), "idempotency_key": "one"}
    decisions = [order(decide_batch={"batch_id": one.batch.batch_id, "approve": True}) for one in batches]
    answers = await shop.submit_all([shop.submission(one, **same) for one in decisions])
    assert [*map(ending, answers)] == ["completed", "duplicate"]
    assert [ending(await shop.later(one)) for one in batches] == ["completed", "pending"]


async def test_a_late_approval_fails_and_the_batch_expires(shop):
    submitted = await shop.run(batch(row(shop.customer)))
    shop.town.pass_time(shop.leader, 30 * DAY_S)
    assert await decide(shop, submitted) == "wrong_state"
    assert (ending(await shop.later(submitted)), shop.gained(shop.customer)) == ("expired", 0)


@pytest.mark.parametrize("yes", [True, False])
async def test_a_decision_that_is_rolled_back_leaves_its_batch_waiting(shop, monkeypatch, yes):
    submitted = await shop.run(batch(row(shop.customer)))
    with monkeypatch.context() as faulty:
        faulty.setattr(Draft, "put_details", Mock(side_effect=ValueError))
        assert await decide(shop, submitted, yes=yes) == "unavailable"
    assert (ending(await shop.later(submitted)), shop.gained(shop.customer)) == ("pending", 0)
    assert ending(await shop.later(submitted, 30 * DAY_S)) == "expired"
