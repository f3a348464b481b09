"""Finding an account, and who reads its balance and statement."""

from __future__ import annotations

from typing import Any

import pytest
from kibubu.business.v1 import accounts_pb2
from kibubu.business.v1.keys_pb2 import RIGHT_COLLECT
from kibubu.ledger.v1 import ledger_pb2

from kibubu_shared.admin.reports.customer_statement import Totals
from node.ledger.columns import AccountKind
from node.ledger.records import TransferFlag
from node.ledger.statuses import FraudDecision, PaymentKind
from node.service.operations import stored
from tests.service.operations.instruments import DAY_S, LINK, MANDATE, approve, asking, granted, phone, read, recycle
from tests.service.operations.shop import Shop, ending, named, pay
from tests.service.town import UGX, Party


async def test_all_names_of_an_account_must_agree(shop: Shop) -> None:
    shop.node.add_handle(shop.customer.account, "walletid", "w-7")
    wallet = {"kind": "walletid", "number": "w-7"}
    found = await read(shop, "GetAccount", account=wallet | {"also": [named(shop.customer)]})
    assert (found.account.name, found.account.status) == ("Customer 19", accounts_pb2.ACCOUNT_STATUS_OPEN)
    (abroad,) = shop.town.parties([AccountKind.CUSTOMER], UGX)
    assert (await read(shop, "GetAccount", account=named(abroad))).account.currency == "UGX"
    for nobody in (
        wallet | {"also": [named(shop.friend)]},
        {"kind": "system", "number": "KES/fees"},
        {"kind": "msisdn", "number": "0" + abroad.phone[3:]},
    ):
        assert ending(await read(shop, "GetAccount", account=nobody)) == "not_found"
    assert ending(await read(shop, "GetAccount", credential={"secret": "wrong"})) == "unauthenticated"


async def test_a_balance_is_read_by_its_owner_or_under_a_link_that_says_so(shop: Shop) -> None:
    async def balance(party: Party, **more: Any) -> Any:
        return (await read(shop, "GetAccount", account=named(party), **more)).account.balance.current_minor

    assert (await balance(shop.till), await balance(shop.rival)) == (1_000_000, 0)
    assert not await balance(shop.till, credential=shop.key(rights=[RIGHT_COLLECT]))
    await granted(shop, MANDATE, may_read=True)
    await shop.run(asking(shop.customer, LINK, may_read=True))
    assert ending(await read(shop, "GetAccount", account=named(shop.customer), needs_balance=True)) == "no_consent"
    await approve(shop)
    assert (await balance(shop.customer), await balance(shop.customer, credential=shop.rivals_key)) == (1_000_000, 0)
    await phone(shop, "EndConsent", number=102)
    assert not await balance(shop.customer)


async def test_entries_by_offset_time_kind_and_id(shop: Shop) -> None:
    made = []
    for amount_minor in (10_000, 20_000, 30_000, 40_000):
        shop.town.pass_time(shop.leader, DAY_S)
        made.append(await shop.collect(pay(shop.customer, shop.till, amount_minor)))
    span = {"from_time_ns": made[1].transaction.pay_time_ns, "to_time_ns": made[3].transaction.pay_time_ns}
    for window, available in ((span, 2), ({"offset": 1, "limit": 2}, 4)):
        page = await read(shop, "ListEntries", window=window, kinds=[int(PaymentKind.PAY_TILL)])
        assert ([one.amount_minor for one in page.entries], page.available) == ([30_000, 20_000], available)
    newest, *_, funding = (await read(shop, "ListEntries")).entries
    assert (newest.payer.number, newest.operation_id) == (shop.customer.phone, made[3].operation_id)
    for entry in (newest, funding):
        assert (await read(shop, "GetEntry", entry_id=entry.entry_id)).entry == entry
        assert ending(await read(shop, "GetEntry", entry_id=entry.entry_id, credential=shop.rivals_key)) == "not_found"
    recycle(shop)
    assert not (await read(shop, "GetEntry", entry_id=newest.entry_id)).entry.payer.number


@pytest.mark.parametrize(
    ("end", "state"),
    [(TransferFlag.POST, ledger_pb2.LINE_STATE_PAID), (TransferFlag.VOID, ledger_pb2.LINE_STATE_CANCELLED)],
)
async def test_a_held_payment_is_one_entry(shop: Shop, end: TransferFlag, state: int) -> None:
    shop.town.check.decision = FraudDecision.HOLD
    held = await shop.run(pay(shop.till, shop.customer))
    for expected in (ledger_pb2.LINE_STATE_RESERVED, state):
        listed, _ = (await read(shop, "ListEntries")).entries
        single = (await read(shop, "GetEntry", entry_id=held.transaction.receipt)).entry
        assert (listed.state, listed.amount_minor) == (single.state, single.amount_minor) == (expected, 15_000)
        await shop.town.end(shop.leader, stored.number_of(held.operation_id), end)


async def test_a_statement_of_any_length_adds_up_and_is_only_the_owners(shop: Shop) -> None:
    await shop.collect(pay(shop.customer, shop.till, 40_000))
    await shop.run(pay(shop.till, shop.customer))
    shop.town.check.decision = FraudDecision.HOLD
    held = await shop.run(pay(shop.till, shop.friend))
    await shop.town.end(shop.leader, stored.number_of(held.operation_id), TransferFlag.POST)
    totals, token = Totals(), 0
    while not totals.lines or token:
        page = await read(shop, "ListStatementLines", window={"limit": 1}, page_token=token)
        for line in page.lines:
            totals.add_older(line)
        token = page.next_page_token
    balance_minor = (await read(shop, "GetAccount")).account.balance.current_minor
    assert (totals.lines, totals.opening_minor, totals.closing_minor) == (4, 0, balance_minor)
    assert (totals.in_minor, totals.out_minor) == (1_040_000, 30_000)
    for wrong, reason in (
        ({"account": named(shop.rival)}, "forbidden"),
        ({"credential": shop.key(rights=[RIGHT_COLLECT])}, "forbidden"),
        ({"page_token": 12_345}, "invalid"),
        ({"window": {"limit": 1_001}}, "invalid"),
    ):
        assert ending(await read(shop, "ListStatementLines", **wrong)) == reason
