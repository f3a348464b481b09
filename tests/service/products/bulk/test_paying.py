"""A call's rows are paid slice by slice: how many are under way, and what becomes of the rest after a failure."""

from __future__ import annotations

import asyncio
from typing import Any

import grpc
import pytest
from kibubu.bulk.v1 import bulk_pb2, bulk_pb2_grpc

from node.service.limits import BULK_PAY_ROWS_MAX, BULK_SLICE_ROWS_MAX, BULK_SLICES_IN_FLIGHT_MAX
from node.service.rpc.errors import NotAppliedError
from tests.service.books import Books
from tests.service.products.bulk.test_servicer import (
    approved,
    balance,
    batch,
    books,  # noqa: F401
    pay,
    statuses,
)

pytestmark = pytest.mark.timeout(300)  # the first payment of a machine waits for the compiler
UNDER_WAY_MAX = BULK_SLICE_ROWS_MAX * BULK_SLICES_IN_FLIGHT_MAX
COST_MINOR = 1_000 + 500


async def salaries(made: Books, count: int, long_reference_in: int = 0) -> None:
    rows = [bulk_pb2.Row(row=n, payee=str(254_713_000_000 + n), amount_minor=1_000) for n in range(1, count + 1)]
    for row in rows:
        made.node.account("msisdn", row.payee)
        row.reference = "longer than a record holds" if row.row == long_reference_in else ""
    await approved(made, batch(rows=rows))


async def test_no_more_rows_are_under_way_than_may(books: Books) -> None:  # noqa: F811
    await salaries(books, UNDER_WAY_MAX + 1)
    books.pipeline.fast_path_from = BULK_PAY_ROWS_MAX
    books.node.immediate = False
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "amina") as stub:
        call = asyncio.ensure_future(stub.PayRows(pay(count=UNDER_WAY_MAX + 1)))
        while not books.node.waiting:
            await asyncio.sleep(0)
        for _ in range(100):
            await asyncio.sleep(0)
        assert books.pipeline.queue_length == UNDER_WAY_MAX
        while not call.done():
            await asyncio.sleep(0)
            if books.node.waiting:
                books.node.apply_next()
    assert [(one.row.row, one.outcome.status_name) for one in call.result().rows] == [
        (number, "ok") for number in range(1, UNDER_WAY_MAX + 2)
    ]


async def test_the_money_must_do_for_all_slices(books: Books) -> None:  # noqa: F811
    count = BULK_SLICE_ROWS_MAX + 1
    await salaries(books, count)
    issuance, payer = books.people["issuance"], books.people["paybill"]
    books.node.fund(issuance, balance(books, "paybill") - count * COST_MINOR + 1, payer)
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "amina") as stub:
        assert (await stub.PayRows(pay(count=count))).status == bulk_pb2.BULK_STATUS_INSUFFICIENT_FUNDS
        books.node.fund(payer, 1, issuance)
        assert statuses(await stub.PayRows(pay(count=count))) == ["ok"] * count
    assert balance(books, "paybill") == 0


async def test_a_slice_that_fails_ends_the_call_and_hides_nothing_that_was_paid(
    books: Books,  # noqa: F811
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    count, before_minor = UNDER_WAY_MAX + BULK_SLICE_ROWS_MAX + 1, balance(books, "paybill")
    await salaries(books, count, long_reference_in=BULK_SLICE_ROWS_MAX + 1)
    submit, books.pipeline.fast_path_from = books.admission.submit, BULK_PAY_ROWS_MAX

    async def without_documents(**what: Any) -> Any:
        if what["commands"]:
            raise NotAppliedError("no room")
        return await submit(**what)

    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "amina") as stub:
        with monkeypatch.context() as patch:
            patch.setattr(books.admission, "submit", without_documents)
            rows = (await stub.PayRows(pay(count=count))).rows
        ask_again = grpc.StatusCode.DEADLINE_EXCEEDED.value[0]
        assert [one.row.row for one in rows] == list(range(1, count + 1))
        assert [one.error_code for one in rows[::BULK_SLICE_ROWS_MAX]] == [0, ask_again, 0, ask_again]
        assert before_minor - balance(books, "paybill") == sum(one.decided for one in rows) * COST_MINOR
        assert statuses(await stub.PayRows(pay(count=count))) == ["ok"] * count
    assert before_minor - balance(books, "paybill") == count * COST_MINOR
