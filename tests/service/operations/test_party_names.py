"""The API's records store no customer's name, and show the current one."""

from __future__ import annotations

from kibubu.raft.v1 import raft_pb2

from tests.service.operations.instruments import batch, granted, order, read, row
from tests.service.operations.shop import Shop, named, pay

NAME = "Wanjiru Zawadi"


def rename(shop: Shop, name: str) -> None:
    shop.town.commands([raft_pb2.Command(set_name=raft_pb2.SetName(account_number=shop.customer.account, name=name))])


async def test_records_store_no_name_and_show_the_current_one(shop: Shop) -> None:
    rename(shop, NAME)
    first_position = shop.store.applied_position + 1
    payout = await shop.run(pay(shop.till, shop.customer))
    collected = await shop.collect(pay(shop.customer, shop.till))
    consent = await granted(shop)
    await shop.run(order(present_bill={"customer": named(shop.customer), "reference": "A", "amount_minor": 900}))
    salaries = await shop.run(batch(row(shop.customer)))
    log = b"".join(one.entry for one in shop.store.export(first_position, shop.store.applied_position, 1 << 30))
    assert shop.customer.phone.encode() in log
    assert NAME.encode() not in log
    show = shop.business.operations.show
    for name in (NAME, ""):
        rename(shop, name)
        rows = await read(
            shop, "GetPayoutBatch", batch_id=salaries.operation_id.hex(), with_paid=True, with_waiting=True
        )
        assert [
            show(await shop.later(payout)).transaction.payee.name,
            show(await shop.later(collected)).transaction.payer.name,
            (await read(shop, "GetConsent", consent_id=consent.consent_id)).consent.account.name,
            (await read(shop, "ListBills")).bills[0].customer.name,
            rows.rows[0].payee.name,
        ] == [name] * 5


async def test_a_rejected_row_does_not_reveal_the_name_of_a_submitted_account_number(shop: Shop) -> None:
    asking = row(shop.friend, 0) | {"payee": {"account_number": shop.customer.account}}
    salaries = await shop.run(batch(row(shop.friend), asking))
    (rejected,) = (await read(shop, "GetPayoutBatch", batch_id=salaries.operation_id.hex(), with_rejected=True)).rows
    assert not rejected.payee.name
