"""Payments of API requests on the fast path, and operations that are completed together."""

from __future__ import annotations

import asyncio
import random

import pytest
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.payments.v1 import payments_pb2 as p

from node.business_wiring import BusinessApi
from node.ledger.columns import AccountKind
from node.ledger.statuses import PaymentStatus
from node.service import sources
from node.service.operations import stored
from node.service.operations.operation_limits import ANSWER_S_DEFAULT
from node.service.payments import screening
from node.service.payments.calls import response_of, unpacked
from node.service.rpc.errors import QueueFullError
from node.service.rpc.guard import Guard
from node.service.rpc.raft_waits import ReadBarrier
from tests.service.api_keys.made import put_key
from tests.service.one_node import PIN, raw
from tests.service.operations.conftest import shop as shop
from tests.service.operations.shop import ending, pay
from tests.service.payments.fast_path.twins import Twin
from tests.service.town import KES

pytestmark = pytest.mark.timeout(300)  # the first payment of a machine waits for the compiler


def approval(operation, number, pin=PIN, **fields):
    usual = {
        "payment_id": raw(number), "kind": p.PAYMENT_KIND_PAY_REQUEST, "currency": "KES",
        "payer_msisdn": operation.transaction.payer.number, "original_payment_id": operation.operation_id,
    }  # fmt: skip
    request = p.MakePaymentRequest(payment=usual | fields, pin=pin)
    return request, request.payment


async def collect(twin, monkeypatch):
    """Request and approve payments, some wrongly. Return the responses and the log entries."""
    rng, leader, node, check = twin.rng, twin.leader, twin.town.node, twin.pipeline.payee_check
    monkeypatch.setattr(sources, "random_bytes", random.Random(0).randbytes)
    monkeypatch.setattr("node.service.operations.writer.LINGER_MAX_S", 0)  # Real time must not decide the batches.
    guard = Guard(node, leader.metrics, str)
    operations = BusinessApi(leader.view, twin.pipeline, leader.admission, ReadBarrier(node, str), guard).operations
    twin.pipeline.payee_check = check
    people = [one for one in twin.people + twin.borrowers if one.ledger == KES]
    shops = [one for one in people if one.kind in (AccountKind.TILL, AccountKind.PAYBILL)]
    credential = put_key(node, "duka", [one.account for one in shops], key_id="duka-key")
    first, asked, responses = len(twin.log()), [], []
    for wave in range(8):
        twin._happen()
        orders = [
            pay(
                rng.choice(people), rng.choice([*shops, people[0]]), rng.choice((5_000, 8_000, 60_000, 1_000_000)),
                reference=rng.choice(("", "A 17", "ñ" * 30)),
            )
            for _ in range(30)
        ]  # fmt: skip
        answers = await operations.submit_all([
            pb.Submission(credential=credential, idempotency_key=f"{wave}/{at}", order=order)
            for at, order in enumerate(orders)
        ])  # fmt: skip
        asked += [one.operation for one in answers if one.operation.request_number]
        await operations.writer.settle()
        requests = []
        for one in rng.choices(asked[-35:], k=35):
            fields = rng.choice([
                *[{"borrow_max_minor": 10**6, "borrow_fee_max_minor": 10**5, "question_max": 5}] * 8,
                {"original_payment_id": b"", "pay_request_number": one.request_number}, {"refuse_repeat": True},
                {"pin": "2469"}, {"amount_minor": 5_000}, {"currency": "UGX"}, {"quoted_fee_minor": 0},
                {"payer_msisdn": people[1].phone}, {"quoted_payee_account": shops[1].account},
            ])  # fmt: skip
            requests.append(approval(one, rng.getrandbits(128), **fields))
        for _ in ("first", "retry"):
            replies = await twin.pipeline.answer_all(requests)
            twin.ways.update(column=sum(isinstance(one, bytes) for one in replies))
            responses.append(response_of(replies))
            await operations.writer.settle()
    log = twin.log()[first:]
    node.store.close()
    return responses, log


@pytest.mark.parametrize("seed", range(9))
async def test_batches_give_the_same_responses_and_log_as_single_payments(tmp_path, monkeypatch, seed):
    together = await collect(fast := Twin(tmp_path / "fast", seed, by_column=True), monkeypatch)
    monkeypatch.setattr(stored, "posted_payments", lambda *_: {})
    assert together == await collect(Twin(tmp_path / "staged", seed, by_column=False), monkeypatch)
    assert fast.ways["column"] > 10


@pytest.mark.parametrize("end", ["paid", "wrong PIN", "declined", "expired"])
async def test_ended_request_is_not_paid_while_its_operation_is_still_pending(shop, end):
    pipeline, operation = shop.leader.pipeline, await shop.run(pay(shop.customer, shop.till, 5_000))
    pipeline.fast_path_from, pipeline.claims.on_decided = 1, lambda _: None
    if end == "declined":
        await shop.decline(operation)
    elif end == "expired":
        shop.town.pass_time(shop.leader, ANSWER_S_DEFAULT)
    else:
        await shop.enter_pin(operation, PIN if end == "paid" else "2469")
    (reply,) = await pipeline.answer_all([approval(operation, 900)])
    expected = {"paid": "request_already_paid", "expired": "request_expired"}.get(end, "request_was_declined")
    assert (unpacked(reply).status_name, shop.gained(shop.till)) == (expected, 5_000 * (end == "paid"))


@pytest.mark.parametrize(("block", "status"), [("PAYER_FROZEN", "held_for_review"), ("PAYEE_FROZEN", "payee_frozen")])
async def test_request_that_names_a_blocked_person_is_held_or_refused(shop, monkeypatch, block, status):
    operation, shop.leader.pipeline.fast_path_from = await shop.run(pay(shop.customer, shop.paybill)), 1
    monkeypatch.setattr(screening, "named_party_refusal", lambda *_: PaymentStatus[block])
    (reply,) = await shop.leader.pipeline.answer_all([approval(operation, 900)])
    assert (unpacked(reply).status_name, shop.gained(shop.paybill)) == (status, 0)
    assert ending(await shop.later(operation)) != "completed"


async def test_operation_shows_its_customer_after_the_cache_of_account_kinds_overflows(shop, monkeypatch):
    monkeypatch.setattr("node.storage.books.ledger_store.ACCOUNT_KINDS_CACHED_MAX", 1)
    assert shop.store.account_kind(shop.store.accounts_total + 1) == 0
    (newcomer,) = shop.town.parties([AccountKind.CUSTOMER], shillings=100)
    shown = (await shop.submit(pay(newcomer, shop.till))).operation
    assert shown.transaction.payer.name
    assert not (await shop.later(shown)).transaction.payer.name
    assert len(shop.store._account_kinds) == 1


async def test_request_is_either_paid_or_cancelled_whichever_comes_first(shop):
    async def after(turns, work):
        for _ in range(turns):
            await asyncio.sleep(0)
        return await work

    shop.leader.pipeline.fast_path_from, seen = 1, set()
    for lead in range(-10, 10):
        operation = await shop.run(pay(shop.customer, shop.till, 5_000))
        paying = shop.leader.pipeline.answer_all([approval(operation, 900 + lead)])
        cancelling = shop.decide(operation, pb.DECISION_CANCEL, shop.credential)
        (reply,), _ = await asyncio.gather(after(lead, paying), after(-lead, cancelling))
        seen.add((type(reply), ending(await shop.later(operation))))
    assert seen == {(bytes, "completed"), (QueueFullError, "cancelled"), (p.Outcome, "cancelled")}
