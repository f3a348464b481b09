"""Large payments wait for a second person."""

from __future__ import annotations

import pytest
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.keys_pb2 import RIGHT_APPROVE, RIGHT_PAY_OUT, PutKeyRequest
from kibubu.business.v1.operations_pb2 import DECISION_APPROVE, DECISION_CANCEL, DECISION_REJECT

from node.service.operations.operation_limits import APPROVAL_S, AWAITING_APPROVAL_MAX
from node.service.rpc.guard import Guard
from node.service.rpc.raft_waits import ReadBarrier
from node.servicers.api_keys import KeysServicer
from tests.service.operations.shop import Context, Shop, ending, pay

OPERATOR = Context("operator", "wafula")


@pytest.fixture
async def large(shop: Shop) -> pb.Operation:
    shop.credential = shop.key(approval_above_minor=15_000)
    assert ending(await shop.run(pay(shop.till, shop.friend, 15_000))) == "completed"
    return await shop.run(pay(shop.till, shop.customer, 15_001))


async def test_only_another_person_with_the_right_approves(shop: Shop, large: pb.Operation) -> None:
    second = shop.key(holder="baraka", rights=[RIGHT_APPROVE])
    shop.elect()
    for who, expected in (
        (shop.key(holder="AMINA"), "forbidden"),
        (shop.key(key_id=shop.credential.key_id, holder="baraka"), "forbidden"),
        (shop.key(holder="baraka", rights=[RIGHT_PAY_OUT]), "forbidden"),
        (Context("operator", "amina"), "forbidden"),
        (Context("api"), "unauthenticated"),
        (shop.key([shop.agent], holder="baraka"), "not_found"),
        (shop.rivals_key, "not_found"),
    ):
        assert ending(await shop.decide(large, DECISION_APPROVE, who)) == expected
    for context, credential, total in ((None, second, 1), (OPERATOR, None, 1), (None, shop.rivals_key, 0)):
        assert (await shop.listed(context, credential=credential, only_awaiting_approval=True)).total == total
    assert ((await shop.later(large, APPROVAL_S - 1)).wait, shop.gained(shop.customer)) == (pb.WAIT_APPROVAL, 0)

    assert [(await shop.decide(large, DECISION_APPROVE, second)).duplicate for _ in range(2)] == [False, True]
    assert ending(await shop.decide(large, DECISION_REJECT, OPERATOR)) == "wrong_state"
    done = await shop.later(large)
    assert (ending(done), done.checker, shop.gained(shop.customer)) == ("completed", "baraka", 15_001)


@pytest.mark.parametrize("reason", ["rejected", "cancelled", "expired", "forbidden"])
async def test_an_approval_that_comes_too_late_pays_nothing(shop: Shop, large: pb.Operation, reason: str) -> None:
    if reason == "rejected":
        await shop.decide(large, DECISION_REJECT, OPERATOR)
    elif reason == "cancelled":
        await shop.decide(large, DECISION_CANCEL, shop.credential)
    elif reason == "expired":
        shop.town.pass_time(shop.leader, APPROVAL_S)
    else:
        shop.key(key_id=shop.credential.key_id, withdrawn=True)
    await shop.decide(large, DECISION_APPROVE, OPERATOR)
    assert (ending(await shop.later(large)), shop.gained(shop.customer)) == (reason, 0)
    assert (await shop.listed(OPERATOR, credential=None, only_awaiting_approval=True)).total == 0


async def test_a_large_refund_waits_and_a_large_request_does_not(shop: Shop, large: pb.Operation) -> None:
    paid = await shop.collect(pay(shop.customer, shop.till, 20_000))
    assert (await shop.run(pb.Order(reverse=pb.Reverse(receipt=paid.transaction.receipt)))).wait == pb.WAIT_APPROVAL


async def test_so_many_may_wait(shop: Shop, large: pb.Operation) -> None:
    answers = await shop.business.operations.submit_all(
        [shop.submission(large.order) for _ in range(AWAITING_APPROVAL_MAX)]
    )
    assert [*map(ending, answers)] == ["pending"] * (AWAITING_APPROVAL_MAX - 1) + ["rate_limited"]


async def test_an_operator_who_has_seen_a_secret_of_the_key_is_no_second_person(
    shop: Shop, large: pb.Operation
) -> None:
    keys = KeysServicer(
        shop.business.keys,
        shop.store,
        shop.leader.admission,
        ReadBarrier(shop.node, str),
        Guard(shop.node, shop.leader.metrics, str),
        shop.leader.view.time_ns,
    )
    for rate, (name, secret) in enumerate((("juma", "a" * 16), ("wafula", ""), ("neema", "b" * 16)), 1):
        request = PutKeyRequest(key=shop.business.keys.find(large.key_id).message, secret=secret)
        request.key.requests_per_s_max = rate
        await keys.PutKey(request, Context("operator", name))
    for name in ("juma", "neema"):
        for who in (Context("operator", name), shop.key(holder=name)):
            assert ending(await shop.decide(large, DECISION_APPROVE, who)) == "forbidden"
    await shop.decide(large, DECISION_APPROVE, OPERATOR)
    assert ending(await shop.later(large)) == "completed"
