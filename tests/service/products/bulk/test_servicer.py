"""Batches: what a file may hold, who may decide, what is paid and how often."""

from __future__ import annotations

import asyncio
import hashlib
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import grpc
import pytest
from kibubu.bulk.v1 import bulk_pb2, bulk_pb2_grpc
from kibubu.business.v1.keys_pb2 import PutBusinessAccountRequest
from kibubu.payments.v1 import payments_pb2
from msgspec.structs import replace

from node.ledger.columns import AccountFlag, Column
from node.ledger.statuses import PaymentStatus
from node.products.bulk.records import Batches, row_id
from node.service.api_keys.changes import account_after
from node.service.api_keys.keys import BUSINESS_ACCOUNT, BoundAccount, BusinessAccount
from node.service.limits import BULK_ROWS_MAX, BULK_SAME_AMOUNT_S, BULK_SAME_ROW_S
from node.service.payments.order import Order, Posting
from node.service.payments.stages.intake import order_of
from node.service.payments.stored import StoredPayments
from tests.service.api_keys.made import _put
from tests.service.books import Books, open_books
from tests.service.leader import Leader, available_minor
from tests.service.one_node import PIN, raw

pytestmark = pytest.mark.timeout(300)  # the first payment of a machine waits for the compiler

STATUS = bulk_pb2.BulkStatus
PAYEES = ("254712000001", "254712000002", "254712000003")


@pytest.fixture(params=[1, BULK_ROWS_MAX], ids=["by column", "by stages"])
async def books(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[Books]:
    async with open_books(tmp_path) as made:
        made.pipeline.fast_path_from = request.param
        made.node.fund(made.people["paybill"], 10_000_000, made.people["issuance"])
        yield made


def rows(count: int, amount_minor: int = 100_000) -> list[bulk_pb2.Row]:
    return [
        bulk_pb2.Row(row=n, payee=PAYEES[n % 3], amount_minor=amount_minor, reference=f"PAY {n}")
        for n in range(1, count + 1)
    ]


def batch(batch_id: str = "salaries-11", count: int = 6, **changes: Any) -> bulk_pb2.SubmitBatchRequest:
    fields = {"batch_id": batch_id, "payer": "paybill:888880", "currency": "KES", "rows": rows(count)}
    return bulk_pb2.SubmitBatchRequest(**(fields | changes))


def balance(books: Books, name: str) -> int:
    row = books.node.store.columns[books.people[name]]
    return int(row[Column.CREDITS_POSTED] - row[Column.DEBITS_POSTED])


async def approved(books: Books, request: bulk_pb2.SubmitBatchRequest) -> bulk_pb2.Batch:
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "amina") as maker:
        submitted = await maker.SubmitBatch(request)
        assert submitted.status == STATUS.BULK_STATUS_OK
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "baraka") as checker:
        decision = bulk_pb2.DecideBatchRequest(batch_id=request.batch_id, approve=True, digest=submitted.batch.digest)
        for _ in range(2):  # a retry decides the same
            decided = await checker.DecideBatch(decision)
            assert decided.status == STATUS.BULK_STATUS_OK
        return decided.batch


def statuses(answer: bulk_pb2.PayRowsResponse | bulk_pb2.GetBatchResponse) -> list[str]:
    return [one.outcome.status_name for one in answer.rows]


def pay(first: int = 1, count: int = 200, batch_id: str = "salaries-11") -> bulk_pb2.PayRowsRequest:
    return bulk_pb2.PayRowsRequest(batch_id=batch_id, first_row=first, count=count)


async def test_from_file_to_phones(books: Books) -> None:
    made = await approved(books, batch())
    assert (made.state, made.maker, made.checker) == (bulk_pb2.BATCH_STATE_APPROVED, "amina", "baraka")
    assert (made.rows, made.total_minor) == (6, 600_000)
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "amina") as stub:
        for turn in range(3):  # again and again: nothing is paid twice
            answer = await stub.PayRows(pay())
            assert [one.outcome.status_name for one in answer.rows] == ["ok"] * 6
            assert all(one.outcome.duplicate == (turn > 0) for one in answer.rows)
        assert len({one.outcome.receipt for one in answer.rows}) == 6
        assert balance(books, "paybill") == 10_000_000 - 6 * (100_000 + 500)
        assert balance(books, "wanjiku") == 1_000_000 + 2 * 100_000
        shown = await stub.GetBatch(bulk_pb2.GetBatchRequest(batch_id="salaries-11", first_row=5, count=500))
        assert [(one.row.row, one.decided, one.row.reference) for one in shown.rows] == [
            (5, True, "PAY 5"), (6, True, "PAY 6"),
        ]  # fmt: skip
    found = StoredPayments(books.view).lookup(row_id("salaries-11", 2))
    assert found.payment.kind == payments_pb2.PAYMENT_KIND_BULK_PAYOUT
    assert (found.payment.payer, found.payment.payee, found.payment.reference) == ("888880", PAYEES[2], "PAY 2")


async def test_nobody_decides_about_the_own_batch_and_nothing_is_paid_before(books: Books) -> None:
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "amina") as maker:
        submitted = await maker.SubmitBatch(batch())
        assert (await maker.PayRows(pay())).status == STATUS.BULK_STATUS_BATCH_IS_NOT_APPROVED
        own = bulk_pb2.DecideBatchRequest(batch_id="salaries-11", approve=True, digest=submitted.batch.digest)
        assert (await maker.DecideBatch(own)).status == STATUS.BULK_STATUS_CHECKER_IS_MAKER
        assert (await maker.PayRows(pay())).status == STATUS.BULK_STATUS_BATCH_IS_NOT_APPROVED
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "baraka") as checker:
        blind = bulk_pb2.DecideBatchRequest(batch_id="salaries-11", approve=True, digest="f" * 64)
        assert (await checker.DecideBatch(blind)).status == STATUS.BULK_STATUS_DIGEST_DIFFERS
        no = bulk_pb2.DecideBatchRequest(batch_id="salaries-11", digest=submitted.batch.digest)
        assert (await checker.DecideBatch(no)).batch.state == bulk_pb2.BATCH_STATE_REJECTED
        yes = bulk_pb2.DecideBatchRequest(batch_id="salaries-11", approve=True, digest=submitted.batch.digest)
        assert (await checker.DecideBatch(yes)).status == STATUS.BULK_STATUS_BATCH_WAS_DECIDED
        assert (await checker.PayRows(pay())).status == STATUS.BULK_STATUS_BATCH_IS_NOT_APPROVED
    assert balance(books, "paybill") == 10_000_000


async def test_the_edge_and_the_payments_service_pay_no_row(books: Books) -> None:
    request = payments_pb2.Payment(
        kind=payments_pb2.PAYMENT_KIND_BULK_PAYOUT, payer="888880", payee=PAYEES[0], amount_minor=1_000, currency="KES"
    )
    assert order_of(books.view, 1, request) is PaymentStatus.PAYMENT_ONLY_IN_A_BATCH
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "e1", role="edge") as stub:
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await stub.SubmitBatch(batch())
        assert caught.value.code() is grpc.StatusCode.PERMISSION_DENIED


async def test_the_same_again_is_the_same_and_anything_else_is_refused(books: Books) -> None:
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "amina") as maker:
        first = await maker.SubmitBatch(batch())
        position = books.node.store.applied_position
        assert (await maker.SubmitBatch(batch())).batch == first.batch
        assert books.node.store.applied_position > position  # asked of the log, which remembers
        other = await maker.SubmitBatch(batch(count=7))
        assert other.status == STATUS.BULK_STATUS_BATCH_ID_USED_FOR_ANOTHER_BATCH
        unknown = await maker.GetBatch(bulk_pb2.GetBatchRequest(batch_id="nobody-s"))
        assert unknown.status == STATUS.BULK_STATUS_BATCH_NOT_FOUND
        assert (await maker.PayRows(pay(batch_id="nobody-s"))).status == STATUS.BULK_STATUS_BATCH_NOT_FOUND
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "baraka") as another:
        taken = await another.SubmitBatch(batch())
        assert taken.status == STATUS.BULK_STATUS_BATCH_ID_USED_FOR_ANOTHER_BATCH


@pytest.mark.parametrize(
    ("changes", "field", "row"),
    [
        ({"batch_id": "Salaries"}, "batch_id", 0),
        ({"batch_id": "a/decision"}, "batch_id", 0),
        ({"payer": "888880"}, "payer", 0),
        ({"payer": "system:KES/fees"}, "payer", 0),
        ({"payer": "paybill:999999"}, "payer", 0),
        ({"currency": "XXX"}, "currency", 0),
        ({"rows": []}, "rows", 0),
        ({"rows": rows(10_001)}, "rows", 0),
        ({"rows": [bulk_pb2.Row(row=2, payee=PAYEES[0], amount_minor=1)]}, "row", 1),
        ({"rows": [bulk_pb2.Row(row=1, payee="12", amount_minor=1)]}, "payee", 1),
        ({"rows": [bulk_pb2.Row(row=1, payee=PAYEES[0], amount_minor=0)]}, "amount_minor", 1),
        ({"rows": [bulk_pb2.Row(row=1, payee=PAYEES[0], amount_minor=-5)]}, "amount_minor", 1),
        ({"rows": [bulk_pb2.Row(row=1, payee=PAYEES[0], amount_minor=1, reference="x" * 141)]}, "reference", 1),
        ({"rows": [bulk_pb2.Row(row=1, payee=PAYEES[0], amount_minor=1, reference="a\nb")]}, "reference", 1),
    ],
)
async def test_what_a_batch_may_not_be(books: Books, changes: dict[str, Any], field: str, row: int) -> None:
    position = books.node.store.applied_position
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "amina") as maker:
        answer = await maker.SubmitBatch(batch(**changes))
    assert answer.status == STATUS.BULK_STATUS_ROWS_BREAK_RULES
    assert [(problem.field, problem.row) for problem in answer.problems] == [(field, row)]
    assert books.node.store.applied_position == position


async def test_a_large_batch_is_kept_in_parts_and_survives(books: Books) -> None:
    made = await approved(books, batch(count=BULK_ROWS_MAX))
    assert books.node.store.document("bulk", "salaries-11/rows/5") is not None
    books.node.store.checkpoint(wait=True)
    fresh = Batches(books.node.store, books.view)
    stored = fresh.find("salaries-11")
    assert stored is not None
    assert stored.batch == made
    asked = rows(BULK_ROWS_MAX)
    assert [fresh.message(stored, n) for n in range(1, BULK_ROWS_MAX + 1)] == asked
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "amina") as stub:
        listed = await stub.ListBatches(bulk_pb2.ListBatchesRequest(page_size=1))
        assert [one.batch_id for one in listed.batches] == ["salaries-11"]
        assert not (await stub.ListBatches(bulk_pb2.ListBatchesRequest(page_token="salaries-11"))).batches


async def test_rows_that_cannot_be_paid_do_not_hinder_the_others(books: Books) -> None:
    wrong = rows(4)
    wrong[1].payee = "254799999999"  # nobody's
    books.node.set_flags(books.people["otieno"], AccountFlag.FROZEN | 1)
    await approved(books, batch(rows=wrong))
    expected = ["payee_frozen", "payee_not_found", "ok", "payee_frozen"]
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "amina") as stub:
        assert statuses(await stub.PayRows(pay())) == expected
        position = books.node.store.applied_position
        assert statuses(await stub.PayRows(pay())) == expected
        assert books.node.store.applied_position == position  # the same refusal is logged once
        books.node.set_flags(books.people["otieno"], AccountFlag(1))
        late = books.node.account("msisdn", "254799999999")
        for _ in range(2):
            assert statuses(await stub.PayRows(pay())) == ["ok"] * 4
        shown = await stub.GetBatch(bulk_pb2.GetBatchRequest(batch_id="salaries-11", first_row=1, count=4))
        assert statuses(shown) == ["ok"] * 4
    assert available_minor(books.node, late) == 100_000
    assert balance(books, "otieno") == 1_000_000 + 2 * 100_000
    assert balance(books, "paybill") == 10_000_000 - 4 * (100_000 + 500)


async def test_the_money_must_do_for_the_fees_too(books: Books) -> None:
    """To the cent; what cannot be paid for another reason needs none."""
    made = rows(6)
    made[5].payee = "254799999999"
    await approved(books, batch(rows=made))
    sweep = balance(books, "paybill") - (5 * (100_000 + 500) - 1)
    books.node.fund(books.people["issuance"], sweep, books.people["paybill"])
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "amina") as stub:
        answer = await stub.PayRows(pay())
        assert (answer.status, len(answer.rows)) == (STATUS.BULK_STATUS_INSUFFICIENT_FUNDS, 0)
        books.node.fund(books.people["paybill"], 1, books.people["issuance"])
        assert statuses(await stub.PayRows(pay())) == ["ok"] * 5 + ["payee_not_found"]
    assert balance(books, "paybill") == 0


async def test_a_row_without_a_price_is_refused_before_anybody_approves_it(books: Books) -> None:
    made = rows(3)
    made[0].amount_minor, made[2].amount_minor = 25_000_000, 25_000_001
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "amina") as maker:
        answer = await maker.SubmitBatch(batch(rows=made))
        assert answer.status == STATUS.BULK_STATUS_ROWS_BREAK_RULES
        (problem,) = answer.problems
        assert (problem.row, problem.field) == (3, "amount_minor")
        assert problem.rule == "the tariff has no price for 250,000.01, the nearest is for 250,000.00"


async def test_a_row_that_an_earlier_version_refused_is_paid(books: Books) -> None:
    """It knew one id for a row, and no other try."""
    await approved(books, batch(count=1))
    old = Batches(books.node.store, books.view)
    stored = old.find("salaries-11")
    assert stored is not None
    order = old.order(stored, 1, old.tries(stored, 1))
    assert isinstance(order, Order)
    order = replace(order, posting=Posting())
    books.node.set_flags(books.people["otieno"], AccountFlag.FROZEN | 1)
    assert (await books.pipeline.decide(order, "")).status_name == "payee_frozen"
    books.node.set_flags(books.people["otieno"], AccountFlag(1))
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "amina") as stub:
        for _ in range(2):
            assert statuses(await stub.PayRows(pay())) == ["ok"]
    assert balance(books, "otieno") == 1_100_000


async def test_two_that_try_a_refused_row_at_once_pay_it_once(books: Books) -> None:
    """One has not heard yet that the other's try was refused, or that it was not."""
    node, otieno = books.node, books.people["otieno"]
    await approved(books, batch(count=1))
    stored = Batches(node.store, books.view).find("salaries-11")
    assert stored is not None

    async def try_it() -> asyncio.Future[payments_pb2.Outcome]:
        """By a leader of its own."""
        leader = Leader(node)
        bulk = Batches(node.store, leader.view)
        order = bulk.order(stored, 1, bulk.tries(stored, 1))
        assert isinstance(order, Order)
        decided = asyncio.ensure_future(leader.pipeline.decide(order, ""))
        for _ in range(20):  # until it is proposed, if it is: what has been paid is only told again
            await asyncio.sleep(0)
        return decided

    node.immediate = False
    tried = [await try_it()]
    node.set_flags(otieno, AccountFlag.FROZEN | 1)
    tried.append(await try_it())  # refused by its leader: no leg, and the same id as the first
    node.apply_next()  # refused by the ledger
    node.set_flags(otieno, AccountFlag(1))
    tried += [await try_it(), await try_it()]
    assert len(node.waiting) == 3
    while node.waiting:
        node.apply_next()
    tried.append(await try_it())
    told = [(await one).status_name for one in tried]
    assert told == ["payee_frozen", "payee_frozen", "ok", "ok", "ok"]
    assert (balance(books, "otieno"), balance(books, "paybill")) == (1_100_000, 10_000_000 - 100_500)


async def test_without_money_nothing_is_tried_and_later_it_goes_on(books: Books) -> None:
    await approved(books, batch(rows=rows(4, amount_minor=4_000_000)))
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "amina") as stub:
        assert [one.decided for one in (await stub.PayRows(pay(count=2))).rows] == [True, True]
        assert (await stub.PayRows(pay(3, 2))).status == STATUS.BULK_STATUS_INSUFFICIENT_FUNDS
        shown = await stub.GetBatch(bulk_pb2.GetBatchRequest(batch_id="salaries-11", first_row=1, count=4))
        assert [one.decided for one in shown.rows] == [True, True, False, False]
        books.node.fund(books.people["paybill"], 10_000_000, books.people["issuance"])
        answer = await stub.PayRows(pay())
        assert [one.outcome.status_name for one in answer.rows] == ["ok"] * 4


@pytest.mark.parametrize(("first", "count", "field"), [(0, 5, "first_row"), (7, 5, "first_row"), (1, 1_001, "count")])
async def test_rows_that_are_not_there(books: Books, first: int, count: int, field: str) -> None:
    await approved(books, batch())
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "amina") as stub:
        with pytest.raises(grpc.aio.AioRpcError, match=field):
            await stub.PayRows(pay(first, count))


async def test_a_salary_to_a_wrong_number_is_asked_back(books: Books) -> None:
    """By the business with its PIN; who got it agrees, or gives it back at once."""
    books.node.set_pin(books.people["paybill"], PIN)
    await approved(books, batch(count=2))
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "amina") as stub:
        assert statuses(await stub.PayRows(pay())) == ["ok"] * 2
    paid = balance(books, "paybill")

    async def take_back(number: int, original: int, **who: str) -> str:
        fields = {"kind": payments_pb2.PAYMENT_KIND_REVERSAL, "currency": "KES", "original_payment_id": raw(original)}
        return (await books.decide(number, payments_pb2.Payment(**fields, **who))).status_name

    assert await take_back(1, row_id("salaries-11", 1), payer="888880") == "reversal_is_reserved"
    assert balance(books, "paybill") == paid
    assert await take_back(2, 1, payer_msisdn=PAYEES[1]) == "ok"
    assert await take_back(3, row_id("salaries-11", 2), payer_msisdn=PAYEES[2]) == "ok"
    assert balance(books, "paybill") == paid + 200_000


async def test_a_long_reference_is_told_whole(books: Books) -> None:
    request = batch(count=1)
    request.rows[0].reference = whole = "November salary, Noël Otieno"  # its twentieth byte is half a letter
    await approved(books, request)
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "amina") as stub:
        assert [statuses(await stub.PayRows(pay())) for _ in range(2)] == [["ok"]] * 2
    assert StoredPayments(books.view).lookup(row_id("salaries-11", 1)).payment.reference == whole


async def test_pages_are_one_batch_of_one_maker(books: Books) -> None:
    first = bulk_pb2.SubmitBatchPageRequest(page=batch(count=4))
    async with (
        books.stub(bulk_pb2_grpc.BulkServiceStub, "amina") as maker,
        books.stub(bulk_pb2_grpc.BulkServiceStub, "baraka") as other,
    ):
        (token,) = {(await maker.SubmitBatchPage(first)).next_page_token for _ in range(2)}
        assert not (await maker.ListBatches(bulk_pb2.ListBatchesRequest())).batches
        last = bulk_pb2.SubmitBatchPageRequest(page=batch(rows=rows(6)[4:]), page_token=token, is_last=True)
        with pytest.raises(grpc.aio.AioRpcError, match="page_token"):
            await other.SubmitBatchPage(last)
        made = (await maker.SubmitBatchPage(last)).batch
    as_released = json.dumps([made.payer, "KES", [(row.payee, row.amount_minor, row.reference) for row in rows(6)]])
    assert (made.rows, made.digest) == (6, hashlib.sha256(as_released.encode()).hexdigest())


async def decided(books: Books, *requests: bulk_pb2.SubmitBatchRequest, checker: str = "baraka") -> list[int]:
    """All are approved at once, unless they repeat another."""
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "amina") as stub:
        made = [(await stub.SubmitBatch(request)).batch for request in requests]
    asked = [
        bulk_pb2.DecideBatchRequest(batch_id=one.batch_id, approve=True, digest=one.digest, refuse_repeats=True)
        for one in made
    ]
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, checker) as stub:
        return sorted(answer.status for answer in await asyncio.gather(*map(stub.DecideBatch, asked)))


@pytest.mark.parametrize(("within_s", "reference"), [(BULK_SAME_AMOUNT_S, "other"), (BULK_SAME_ROW_S, "pay-01")])
async def test_twins_at_once_and_at_the_end_of_their_time(books: Books, within_s: int, reference: str) -> None:
    ok, repeat = STATUS.BULK_STATUS_OK, STATUS.BULK_STATUS_ROWS_REPEAT_ANOTHER_BATCH
    assert await decided(books, batch("a"), batch("b")) == [ok, repeat]
    again = rows(1)
    again[0].reference = reference
    books.now_ns += within_s * 10**9
    assert await decided(books, batch("c", rows=again)) == [repeat]
    books.now_ns += 10**9
    assert await decided(books, batch("d", rows=again)) == [ok]


async def test_a_name_in_capitals_is_the_same_person(books: Books) -> None:
    assert await decided(books, batch(), checker="Amina") == [STATUS.BULK_STATUS_CHECKER_IS_MAKER]


def correction(batch_id: str, *corrected: str, **changes: Any) -> bulk_pb2.SubmitBatchRequest:
    request = batch(batch_id, len(corrected), **changes)
    for row, one in zip(request.rows, corrected, strict=True):
        row.corrects, row.payee = one, PAYEES[0]
    return request


async def test_a_row_and_its_correction_at_once_are_paid_once(books: Books) -> None:
    await approved(books, batch("a", 1))
    await approved(books, correction("b", "a/row-1"))
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "amina") as stub:
        answers = await asyncio.gather(*(stub.PayRows(pay(batch_id=one)) for one in "ab"))
        assert sorted(one.rows[0].paid_elsewhere for one in answers) == [False, True]
        assert balance(books, "paybill") == 10_000_000 - 100_500
        for wrong in (
            correction("c", "a/row-1", payer="till:123456"), correction("c", "a/row-2"), correction("c", "a/row-01"),
            correction("c", "b/row-1"), correction("c", "a/line-3", "a/line-3"),
        ):  # fmt: skip
            assert [one.field for one in (await stub.SubmitBatch(wrong)).problems] == ["corrects"]


async def test_a_tills_batch_is_not_paid_by_the_paybill_of_the_same_number(books: Books) -> None:
    books.node.add_handle(books.people["till"], "till", "888880")
    books.node.fund(books.people["till"], 100_500, books.people["issuance"])
    await approved(books, batch(count=1, payer="till:888880"))
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "amina") as stub:
        await stub.PayRows(pay())
    assert (balance(books, "till"), balance(books, "paybill")) == (0, 10_000_000)


async def test_staff_cannot_pay_more_than_the_business_allows_without_its_approval(books: Books) -> None:
    def set_limit(minor: int, *, is_new: bool = True) -> None:
        bound = BoundAccount("paybill", "888880", "KES", books.people["paybill"])
        request = PutBusinessAccountRequest(account={"approval_above_minor": minor}, business="duka")
        owned = account_after(bound, request, None) if is_new else BusinessAccount(bound, "duka", minor)
        _put(books.node, BUSINESS_ACCOUNT, bound.account_number, owned)

    set_limit(100, is_new=False)  # as release 0.2.0 stored it
    await approved(books, batch("before-upgrade"))
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "amina") as maker:
        pending = (await maker.SubmitBatch(batch("pending"))).batch
        set_limit(599_999)
        assert "own approval for more than KES 5,999.99" in (await maker.SubmitBatch(batch())).problems[0].rule
        first = await maker.SubmitBatchPage(bulk_pb2.SubmitBatchPageRequest(page=batch(rows=rows(6)[:3])))
        last = bulk_pb2.SubmitBatchPageRequest(
            page=batch(rows=rows(6)[3:]), page_token=first.next_page_token, is_last=True
        )
        assert (await maker.SubmitBatchPage(last)).status == STATUS.BULK_STATUS_ROWS_BREAK_RULES
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "baraka") as checker:
        for approve, status in ((True, STATUS.BULK_STATUS_BUSINESS_MUST_APPROVE), (False, STATUS.BULK_STATUS_OK)):
            decision = bulk_pb2.DecideBatchRequest(batch_id="pending", approve=approve, digest=pending.digest)
            assert (await checker.DecideBatch(decision)).status == status
    set_limit(600_000)
    await approved(books, batch("within-the-limit"))
