"""BulkService, at each limit and one above."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

import pytest
from kibubu.bulk.v1 import bulk_pb2 as pb
from kibubu.bulk.v1 import bulk_pb2_grpc

from node.ledger.records import REFERENCE_BYTES_MAX
from node.service import limits
from tests.service.books import Books
from tests.service.limits.borders import at_most, text_of

pytestmark = pytest.mark.timeout(300)  # the first test of a machine waits for the compiler
PHONE = 254_713_000_000  # of the first row


@pytest.fixture
async def stub(books: Books) -> AsyncIterator[Any]:
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "amina") as made:
        yield made


def batch(count: int, batch_id: str = "b", amount_minor: int = 1_000, reference: str = "") -> pb.SubmitBatchRequest:
    rows = [
        pb.Row(row=n + 1, payee=str(PHONE + n), amount_minor=amount_minor, reference=reference) for n in range(count)
    ]
    return pb.SubmitBatchRequest(batch_id=batch_id, payer="paybill:888880", currency="KES", rows=rows)


async def test_rows_of_a_batch_and_their_references(stub: Any) -> None:
    longest = "\N{BANKNOTE WITH DOLLAR SIGN}" * limits.BULK_REFERENCE_CHARACTERS_MAX
    assert (await stub.SubmitBatch(batch(50, "long", reference=longest))).batch.rows == 50
    too_many, too_long = batch(limits.BULK_ROWS_MAX + 1), batch(1, reference=longest + "x")
    for request, field in ((too_many, "rows"), (too_long, "reference")):
        assert [problem.field for problem in (await stub.SubmitBatch(request)).problems] == [field]
    largest = batch(limits.BULK_ROWS_MAX, reference=text_of(REFERENCE_BYTES_MAX))
    assert (await stub.SubmitBatch(largest)).batch.rows == limits.BULK_ROWS_MAX


@pytest.mark.parametrize("amount_minor", [0, 1], ids=["malformed", "without a price"])
async def test_problems_that_are_listed(stub: Any, amount_minor: int) -> None:
    response = await stub.SubmitBatch(batch(limits.BULK_PROBLEMS_MAX + 1, amount_minor=amount_minor))
    assert [problem.row for problem in response.problems] == list(range(1, limits.BULK_PROBLEMS_MAX + 1))


@pytest.mark.parametrize(("change", "field"), [({"payee": "12"}, "payee"), ({"amount_minor": 1}, "amount_minor")])
async def test_rows_that_are_checked_in_one_turn(stub: Any, change: dict[str, Any], field: str) -> None:
    last = limits.BULK_CHECKED_ROWS_MAX
    request = batch(last + 1)
    for row in request.rows[-2:]:
        row.MergeFrom(pb.Row(**change))
    assert [(one.row, one.field) for one in (await stub.SubmitBatch(request)).problems] == [
        (last, field),
        (last + 1, field),
    ]


async def test_rows_in_a_call(books: Books, stub: Any) -> None:
    books.node.fund(books.people["paybill"], 10_000_000, books.people["issuance"])
    for number in range(limits.BULK_PAY_ROWS_MAX):
        books.node.account("msisdn", str(PHONE + number))
    digest = (await stub.SubmitBatch(batch(limits.BULK_PAY_ROWS_MAX + 1))).batch.digest
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "baraka") as checker:
        await checker.DecideBatch(pb.DecideBatchRequest(batch_id="b", approve=True, digest=digest))
    rows: Any = {"batch_id": "b", "first_row": 1}
    paid = await at_most(limits.BULK_PAY_ROWS_MAX, lambda n: stub.PayRows(pb.PayRowsRequest(count=n, **rows)))
    assert [row.outcome.status_name for row in paid.rows] == ["ok"] * limits.BULK_PAY_ROWS_MAX
    shown = await at_most(limits.BULK_SHOW_ROWS_MAX, lambda n: stub.GetBatch(pb.GetBatchRequest(count=n, **rows)))
    assert len(shown.rows) == limits.BULK_SHOW_ROWS_MAX


async def test_a_page_of_batches(stub: Any) -> None:
    for number in range(limits.BULK_LIST_MAX + 1):
        await stub.SubmitBatch(batch(1, f"b{number}"))

    def page(size: int, token: str = "") -> Any:
        return stub.ListBatches(pb.ListBatchesRequest(page_size=size, page_token=token))

    first = await at_most(limits.BULK_LIST_MAX, page)
    sizes = [len(one.batches) for one in (first, await page(0, first.next_page_token), await page(0))]
    assert sizes == [limits.BULK_LIST_MAX, 1, limits.BULK_LIST_DEFAULT]


@pytest.mark.parametrize(
    ("last", "wrong"), [(limits.BULK_BATCH_ROWS_MAX, []), (limits.BULK_BATCH_ROWS_MAX + 1, ["rows"])]
)
async def test_rows_in_all_pages(stub: Any, last: int, wrong: list[str]) -> None:
    request = pb.SubmitBatchPageRequest(page=batch(1), page_token=f"0-{last - 1}", validate_only=True)
    request.page.rows[0].row = last
    assert [problem.field for problem in (await stub.SubmitBatchPage(request)).problems] == wrong
