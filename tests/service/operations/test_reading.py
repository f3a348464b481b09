"""Look-ups and lists, and what a key does not see."""

from __future__ import annotations

from itertools import product

import pytest
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.keys_pb2 import RIGHT_PAY_OUT

from node.service.operations.operation_limits import LOOKUPS_IN_CALL_MAX, OPERATIONS_PAGE_MAX
from tests.service.operations.shop import AbortedError, Context, Shop, ending, named, pay


async def test_it_is_found_in_three_ways_by_its_own_business(shop: Shop) -> None:
    maker, blind, elsewhere = shop.key(rights=[RIGHT_PAY_OUT]), shop.key(rights=[RIGHT_PAY_OUT]), shop.key([shop.agent])
    done = await shop.run(pay(shop.till, shop.customer), idempotency_key="a", credential=maker)
    for by in (
        {"operation_id": done.operation_id},
        {"dialect": "test", "idempotency_key": "a"},
        {"receipt": done.transaction.receipt.lower()},
    ):
        assert (await shop.get(**by)).operation.operation_id == done.operation_id
        endings = [ending(await shop.get(credential=key, **by)) for key in (maker, blind, elsewhere, shop.rivals_key)]
        assert endings == ["completed", "forbidden", "not_found", "not_found"]
    assert (
        ending(await shop.listed(credential=shop.rivals_key, account=named(shop.till), currency="KES")) == "not_found"
    )
    assert ending(await shop.get(receipt="?")) == ending(await shop.get(operation_id=b"x" * 999)) == "not_found"


async def test_a_payee_sees_the_payment_and_not_the_payers_operation(shop: Shop) -> None:
    done = await shop.run(pay(shop.till, shop.rival, reference="invoice 2026/12/0042 for maize"), context=b"private")
    seen = (await shop.get(credential=shop.rivals_key, receipt=done.transaction.receipt)).operation
    done.transaction.ClearField("balance_minor")
    assert (seen.operation_id, seen.context, seen.business, seen.transaction) == (b"", b"", "soko", done.transaction)


async def test_a_list_is_any_slice_of_any_time(shop: Shop) -> None:
    made: list[pb.Operation] = []
    for size in (3, 1, 4, 2):
        answers = await shop.submit_all([shop.submission(pay(shop.customer, shop.till)) for _ in range(size)])
        made += (one.operation for one in answers)
        await shop.later(await shop.run(pay(shop.friend, shop.paybill)), 10)
        if size == 1:
            shop.store.checkpoint(wait=True)
    times = [0, made[3].create_time_ns, made[4].create_time_ns + 1, 1 << 62]
    for from_ns, to_ns, offset, count in product(times, times[1:], (0, 1, 6, 10), (1, 5, OPERATIONS_PAGE_MAX)):
        within = [one.operation_id for one in reversed(made) if from_ns <= one.create_time_ns < to_ns]
        page = await shop.listed(from_time_ns=from_ns, to_time_ns=to_ns, offset=offset, count=count)
        assert ([one.operation_id for one in page.operations], page.total) == (within[offset:][:count], len(within))
    assert (await shop.listed(count=OPERATIONS_PAGE_MAX + 1)).refusal.field == "count"


async def test_so_many_look_ups_fit_a_call(shop: Shop) -> None:
    request = pb.GetOperationsRequest(lookups=[pb.Lookup()] * LOOKUPS_IN_CALL_MAX)
    assert len((await shop.business.servicer.GetOperations(request, Context())).answers) == LOOKUPS_IN_CALL_MAX
    request.lookups.add()
    with pytest.raises(AbortedError, match="lookups: must be at most"):
        await shop.business.servicer.GetOperations(request, Context())
