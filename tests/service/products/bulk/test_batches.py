"""The short ways of many rows give what the long way gives for each."""

from __future__ import annotations

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st
from kibubu.bulk.v1 import bulk_pb2, bulk_pb2_grpc
from msgspec.structs import replace

from node.ledger.columns import AccountFlag
from node.products.bulk.records import Batches, lines_of, row_id
from tests.service.books import Books
from tests.service.products.bulk.test_servicer import (
    PAYEES,
    approved,
    batch,
    books,  # noqa: F401
    correction,
    pay,
    rows,
)

pytestmark = pytest.mark.timeout(300)  # the first payment of a machine waits for the compiler


@given(
    st.text('a "\\/\n\x7fë\u2028\N{BANKNOTE WITH DOLLAR SIGN}'),
    st.integers(1, 10**14),
    st.sampled_from(["", "a/row-1"]),
)
def test_a_row_is_stored_as_it_always_was(reference: str, amount_minor: int, corrects: str) -> None:
    row = bulk_pb2.Row(payee="0712 000 001", amount_minor=amount_minor, reference=reference, corrects=corrects)
    values = [PAYEES[0], amount_minor, reference, *([corrects] if corrects else [])]
    assert lines_of([row], "KES") == [json.dumps(values).encode()]


async def test_orders_of_many_rows_are_those_of_each_row(books: Books) -> None:  # noqa: F811
    made = rows(8)
    made[0].payee = made[3].payee = "254799999999"  # nobody's
    made[4].payee = "254799999998"  # the payer's own
    made[5].reference, made[6].reference, made[7].amount_minor = "November salary, Noël Otieno", "", 123_456
    books.node.add_handle(books.people["paybill"], "msisdn", made[4].payee)
    await approved(books, batch(rows=made))
    bulk = Batches(books.node.store, books.view)
    stored = bulk.find("salaries-11")
    assert stored is not None
    tries = {number: replace(one, first_id=number) for number, one in bulk.tries_of(stored, range(1, 9)).items()}
    assert bulk.orders(stored, tries) == {number: bulk.order(stored, number, tries[number]) for number in tries}


async def test_tries_of_many_are_those_of_each(books: Books, monkeypatch: pytest.MonkeyPatch) -> None:  # noqa: F811
    """Paid; refused; paid at the second try; paid by a correction; its id taken by another payment; not tried."""
    made = rows(6)
    made[1].payee, made[2].payee = "254799999999", PAYEES[1]
    made[0].payee = made[3].payee = PAYEES[0]
    await approved(books, batch("a", rows=made))
    await approved(books, correction("b", "a/row-4", "a/row-1"))
    assert (await books.pay(row_id("a", 5))).status_name == "ok"
    async with books.stub(bulk_pb2_grpc.BulkServiceStub, "amina") as stub:
        for flags in (AccountFlag.FROZEN | 1, AccountFlag(1)):
            books.node.set_flags(books.people["otieno"], flags)
            await stub.PayRows(pay(1, 3, "a"))
        await stub.PayRows(pay(1, 1, "b"))
    bulk = Batches(books.node.store, books.view)
    a, b = bulk.find("a"), bulk.find("b")
    assert a is not None
    assert b is not None
    assert (list(bulk.untried(a, range(1, 7))), list(bulk.untried(b, [1, 2]))) == ([6], [])
    quick = [*bulk.tries_of(a, range(1, 7)).values(), *bulk.tries_of(b, [1, 2]).values()]
    assert [one.payment is not None for one in quick] == [True] + [False] * 7
    assert [one.is_paid for one in quick] == [True, False, True, True, False, False, True, True]
    monkeypatch.setattr(bulk, "_paid_at_first_try", lambda *_: None)
    each = [bulk.tries(one, number) for one in (a, b) for number in range(1, one.batch.rows + 1)]
    assert [replace(one, payment=None) for one in quick] == each
