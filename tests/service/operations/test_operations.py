"""An idempotency key means one operation for ever, and what a submission may hold."""

from __future__ import annotations

import asyncio
from unittest.mock import Mock

import pytest
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.common_pb2 import Credential

from node.payments.tariffs import DatedTariffs, tariff_of
from node.service.operations import operation_limits as limits
from node.service.operations import stored
from node.service.operations.personal_data import DETAILS
from node.service.operations.stored import OPERATION
from node.service.rpc.errors import QueueFullError
from node.storage.archive.catalog import ArchiveError
from tests.service.operations.shop import AbortedError, Context, Shop, ending, pay

NOTICE = pb.Order(notice=pb.Notice())


async def test_a_repeat_is_the_same_operation_with_any_key_and_leader(shop: Shop) -> None:
    order = pay(shop.till, shop.customer)
    first, beside = await shop.submit_all([shop.submission(order, idempotency_key="a", context=b"1")] * 2)
    assert (first.duplicate, beside.duplicate, first.operation) == (False, True, beside.operation)
    await shop.later(first.operation, 400 * 86_400)
    shop.store.checkpoint(wait=True)
    shop.elect()
    again = await shop.submit(order, idempotency_key="a", credential=shop.key(), context=b"2")
    assert (again.duplicate, ending(again), again.operation.context) == (True, "completed", b"1")
    for other in (
        shop.submission(pay(shop.till, shop.friend), idempotency_key="a"),
        shop.submission(order, idempotency_key="a", content=b"more"),
        shop.submission(order, idempotency_key="a", credential=shop.key([shop.agent])),
    ):
        assert [*map(ending, await shop.submit_all([other]))] == ["duplicate"]
    assert not (await shop.submit(NOTICE, idempotency_key="a", dialect="other")).duplicate
    assert ending(await shop.run(NOTICE, idempotency_key="a", credential=shop.rivals_key)) == "completed"
    assert shop.gained(shop.customer) == 15_000


async def test_a_failure_stays_one_when_its_cause_is_gone(shop: Shop) -> None:
    for _ in range(2):
        assert (
            ending(await shop.run(pay(shop.till, shop.friend, 1_000_001), idempotency_key="a")) == "insufficient_funds"
        )
        shop.town.fund([(shop.till.account, 1_000_000)])


async def test_nothing_happens_without_a_living_key(shop: Shop) -> None:
    done = await shop.run(NOTICE)
    shop.key(key_id=shop.credential.key_id, withdrawn=True)
    position = shop.store.applied_position
    for credential in (shop.credential, Credential(), None):
        assert ending(await shop.submit(NOTICE, credential=credential, keeps_refusals=True)) == "unauthenticated"
        assert ending(await shop.get(operation_id=done.operation_id, credential=credential)) == "unauthenticated"
        assert ending(await shop.listed(business="duka", credential=credential)) == "unauthenticated"
    assert shop.store.applied_position == position


async def test_texts_at_their_limits_and_above(shop: Shop) -> None:
    for field, most in (
        ("dialect", "d" * limits.DIALECT_CHARACTERS_MAX),
        ("idempotency_key", "é" * limits.IDEMPOTENCY_KEY_CHARACTERS_MAX),
        ("callback_url", "u" * limits.CALLBACK_URL_CHARACTERS_MAX),
        ("context", b"c" * limits.CONTEXT_BYTES_MAX),
    ):
        assert ending(await shop.submit(NOTICE, **{field: most})) == "completed"
        refused = await shop.submit(NOTICE, **{field: (most * 2)[: len(most) + 1]})
        assert (ending(refused), refused.refusal.field) == ("too_large", field)
    huge = pay(shop.till, shop.friend, reference="x" * limits.OPERATION_BYTES_MAX)
    assert ending(await shop.submit(huge, keeps_refusals=True)) == "too_large"
    assert ending(await shop.submit(NOTICE, idempotency_key="")) == ending(await shop.submit(pb.Order())) == "missing"


async def test_a_full_call_may_need_several_log_entries(shop: Shop) -> None:
    submissions = [shop.submission(NOTICE, context=b"c" * 3_000) for _ in range(limits.SUBMISSIONS_IN_CALL_MAX + 1)]
    with pytest.raises(AbortedError, match="submissions: must be at most"):
        await shop.submit_all(submissions)
    answers = await shop.submit_all(submissions[1:])
    assert [one.operation.idempotency_key for one in answers] == [one.idempotency_key for one in submissions[1:]]
    assert all(stored.read(shop.store, one.operation.operation_id) for one in answers)
    assert 1 < shop.node.proposed < 6


async def test_changes_beyond_the_queue_are_refused(shop: Shop) -> None:
    write_all = shop.business.operations.writer.write_all
    full, more = await asyncio.gather(
        write_all([bool] * limits.QUEUED_CHANGES_MAX), write_all([bool]), return_exceptions=True
    )
    assert (full, type(more)) == ([True] * limits.QUEUED_CHANGES_MAX, QueueFullError)


async def test_a_backlog_slows_its_own_business_alone(shop: Shop) -> None:
    order, backlog = pay(shop.till, shop.friend), limits.BACKLOG_MAX
    await shop.run(order)
    for waiting, expected in ((backlog - 1, "pending"), (backlog, "rate_limited")):
        shop.business.operations.writer.schedule.backlog["duka"] = waiting
        assert ending(await shop.submit(order)) == expected
        assert ending(await shop.run(NOTICE, credential=shop.rivals_key)) == "completed"


async def test_one_of_a_newer_release_stops_no_other(shop: Shop, caplog: pytest.LogCaptureFixture) -> None:
    newer, other = [await shop.run(pay(shop.customer, shop.till)) for _ in range(2)]
    newer.format = OPERATION.codec.format_version + 1
    shop.town.document(OPERATION.name, newer.operation_id.hex(), newer.SerializeToString())
    assert ending(await shop.later(other, 3_600)) == "expired"
    assert "an operation could not go on" in caplog.text


async def test_a_repeat_is_known_after_the_pin_key_was_replaced(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    await shop.run(pay(shop.till, shop.friend), idempotency_key="a")
    monkeypatch.setattr("tests.service.leader.PIN_KEY", b"the key that replaces a lost one")
    shop.elect()
    for amount_minor, expected in ((15_000, "completed"), (15_001, "duplicate")):
        assert ending(await shop.submit(pay(shop.till, shop.friend, amount_minor), idempotency_key="a")) == expected
    assert shop.gained(shop.friend) == 15_000


async def test_one_change_more_than_a_round_takes_goes_into_the_next(shop: Shop) -> None:
    for above in (0, 1):
        changes = [lambda draft: draft] * (limits.ROUND_CHANGES_MAX + above)
        assert len({*await shop.business.operations.writer.write_all(changes)}) == 1 + above


async def test_answers_of_one_call_keep_their_order_and_a_refusal_shows_no_operation(shop: Shop) -> None:
    order, other = pay(shop.customer, shop.till), pay(shop.friend, shop.till)
    accepted, too_long, repeated, conflicting = await shop.submit_all([
        shop.submission(order, idempotency_key="a", context=b"first"),
        shop.submission(other, idempotency_key="b", short_code="1" * 99),
        shop.submission(order, idempotency_key="a", short_code="1"),
        shop.submission(other, idempotency_key="a"),
    ])  # fmt: skip
    assert repeated.duplicate
    assert repeated.operation == accepted.operation
    assert (too_long.refusal.field, conflicting.refusal.field) == ("short_code", "idempotency_key")
    assert not too_long.HasField("operation")
    assert not conflicting.HasField("operation")


async def test_an_unreadable_operation_has_an_unknown_outcome_and_fails_no_other(shop, monkeypatch):
    orders = {name: pay(shop.till, shop.customer) for name in ("old", "new")}
    old, _ = [await shop.run(order, idempotency_key=name) for name, order in orders.items()]
    decode = stored.OPERATION.decode

    def unless_old(body):
        if old.operation_id in body:
            raise ArchiveError("the file is missing")
        return decode(body)

    monkeypatch.setattr(stored.OPERATION, "decode", unless_old)
    retries = await shop.submit_all([shop.submission(order, idempotency_key=name) for name, order in orders.items()])
    lookups = [pb.Lookup(credential=shop.credential, dialect="test", idempotency_key=name) for name in orders]
    found = await shop.business.servicer.GetOperations(pb.GetOperationsRequest(lookups=lookups), Context())
    assert [*map(ending, retries)] == [*map(ending, found.answers)] == ["unknown_outcome", "completed"]


async def test_a_request_is_priced_with_the_bearer_that_the_merchant_chose(shop):
    head = 'currency="KES"\nledger=404\neffective_date=2023-07-29\nutc_offset_minutes=180\nexcise_percent=0\n'
    body = head + 'pay_bill={bearer="business",bands=[[1,5000,10]]}'
    shop.leader.view.tariffs = DatedTariffs.of([tariff_of(body.encode(), "")])
    order = pay(shop.customer, shop.paybill, 1_000, reference="A")  # The fee would take the whole amount.
    assert (await shop.submit(order)).operation.state == pb.STATE_FAILED
    shop.town.document("biller", f"KES/paybill/{shop.paybill.number}", b'bearer = "customer"')
    assert ending(await shop.submit(order)) == "pending"


async def test_unreadable_details_fail_only_their_own_retry(shop, monkeypatch, caplog):
    order = pay(shop.till, shop.customer)
    old = {"idempotency_key": "old", "personal_context": pb.PersonalContext(payee="Amina")}
    await shop.run(order, **old)
    monkeypatch.setattr(DETAILS, "decode", Mock(side_effect=ArchiveError("the file is missing")))
    answers = await shop.submit_all([shop.submission(order, **old), shop.submission(order)])
    assert [*map(ending, answers)] == ["unknown_outcome", "pending"]
    assert "the file is missing" in caplog.text
