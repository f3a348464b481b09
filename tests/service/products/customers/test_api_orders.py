"""An agent's key registers customers and looks after them, and the operator has the last word."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from kibubu.business.v1 import accounts_pb2, operations_pb2
from kibubu.business.v1.keys_pb2 import RIGHT_APPROVE, RIGHT_PAY_OUT
from kibubu.customers.v1 import customers_pb2
from kibubu.ledger.v1 import ledger_pb2
from kibubu.raft.v1 import raft_pb2

from cluster.setup.demo import CUSTOMERS_FILE, TIERS_FILE
from node.ledger.columns import AccountFlag
from node.products.customers.records import CustomerStates, DecisionLog, Fingerprint
from node.products.customers.rules.registration import RegistrationRequest
from node.products.customers.servicer.customers import CustomersServicer
from node.service import limits
from node.service.rpc.guard import Guard
from node.service.rpc.raft_waits import ReadBarrier
from node.servicers.ledger import LedgerServicer
from tests.service.leader import servicer_parts
from tests.service.one_node import PIN_KEY, raw
from tests.service.operations.instruments import notices, order, read
from tests.service.operations.shop import Context, Shop, ending, named, pay

NEW = {"kind": "msisdn", "number": "254722000001"}
OPEN, FROZEN = accounts_pb2.ACCOUNT_STATUS_OPEN, accounts_pb2.ACCOUNT_STATUS_FROZEN


@pytest.fixture(autouse=True)
def _offer_registration(shop: Shop) -> None:
    shop.town.document("tiers", "tiers", TIERS_FILE.read_bytes())
    shop.town.document("customers", "KES", CUSTOMERS_FILE.read_bytes())


def registering(msisdn: str = NEW["number"], birth_date: str = "1990-12-31") -> operations_pb2.Order:
    identity = {"id_number": "23456789", "birth_date": birth_date}
    return order(register_customer={"msisdn": msisdn, "name": "Zawadi Mwangi", "identity": identity})


async def choose_pin(shop: Shop) -> str:
    leader, own = shop.leader, dict[str, Any](request_id=raw(1), msisdn=NEW["number"], currency="KES")
    guard = Guard(shop.node, leader.metrics, str)
    counter = CustomersServicer(
        servicer_parts(leader.view, leader.pipeline, leader.admission, ReadBarrier(shop.node, str), guard)
    )
    shown = await counter.CheckIdNumber(customers_pb2.CheckIdNumberRequest(id_number="23456789", **own), Context())
    return (
        await counter.SetPin(customers_pb2.SetPinRequest(permit=shown.permit, new_pin="7391", **own), Context())
    ).status_name


async def freeze_as_operator(shop: Shop) -> None:
    no_transfers: Any = None
    barrier, guard = ReadBarrier(shop.node, str), Guard(shop.node, shop.leader.metrics, str)
    ledger = LedgerServicer(shop.store, shop.leader.admission, barrier, guard, PIN_KEY, no_transfers)
    request = ledger_pb2.UpdateAccountsRequest()
    update = request.updates.add(request_id=raw(shop.town.new_id()), account_number=shop.till.account)
    update.change_flags.add = AccountFlag.FROZEN
    await ledger.UpdateAccounts(request, Context("operator"))


async def change(shop: Shop, **fields: Any) -> operations_pb2.Operation:
    return await shop.run(order(change_account={"account": NEW} | fields), keeps_refusals=True)


async def test_an_account_opens_with_the_pin_of_its_phone(shop: Shop) -> None:
    first, again = await asyncio.gather(*(shop.run(registering(), idempotency_key="one") for _ in range(2)))
    assert (first, first.account.status, len(notices(shop))) == (again, accounts_pb2.ACCOUNT_STATUS_REGISTERED, 1)
    assert b"23456789" not in first.SerializeToString()
    assert ending(await read(shop, "GetAccount", account=NEW, credential=shop.rivals_key)) == "not_found"
    assert await choose_pin(shop) == "ok"
    opened = (await read(shop, "GetAccount", account=NEW)).account
    assert (opened.status, opened.holder.tier, opened.operation_id) == (OPEN, 1, first.operation_id)
    assert not opened.HasField("balance")
    assert not (await read(shop, "GetAccount", account=NEW, credential=shop.rivals_key)).account.HasField("holder")
    refused = (registering(), registering("0722000002"), registering("0722000002", "2020-01-01"))
    assert [(await shop.run(one)).refusal.field for one in refused] == ["msisdn", "id_number", "birth_date"]
    assert ending(await shop.submit(registering("0722000002"), credential=shop.rivals_key)) == "forbidden"


async def test_a_rejected_id_cancels_a_registration(shop: Shop) -> None:
    await shop.run(registering())
    assert (
        await change(shop, id_check=accounts_pb2.ID_CHECK_REJECTED)
    ).account.status == accounts_pb2.ACCOUNT_STATUS_CLOSED
    assert await choose_pin(shop) == "permit_not_valid"


async def test_the_tier_follows_the_check_unless_the_operator_chose_it(shop: Shop) -> None:
    await shop.run(registering())
    await change(shop, id_check=accounts_pb2.ID_CHECK_UNVERIFIED)
    await choose_pin(shop)
    assert (await read(shop, "GetAccount", account=NEW)).account.holder.tier == 2
    assert ending(await change(shop, tier=1)) == ending(await change(shop, tier=0)) == "forbidden"
    account = (await change(shop, id_check=accounts_pb2.ID_CHECK_VERIFIED, checked_by="Branch 4")).account
    assert (account.holder.tier, account.holder.checked_by) == (1, "Branch 4")
    shop.node.command(set_tier=raft_pb2.SetTier(account_number=account.party.account_number, tier=2))
    assert ending(await change(shop, id_check=accounts_pb2.ID_CHECK_VERIFIED)) == "forbidden"
    assert (await change(shop, id_check=accounts_pb2.ID_CHECK_REJECTED)).account.status == FROZEN
    assert "was blocked" in notices(shop)[-1]
    assert ending(await change(shop, status=OPEN)) == "wrong_state"


async def test_a_business_thaws_only_what_it_alone_has_frozen(shop: Shop) -> None:
    for foreign in (shop.customer, shop.rival):
        assert ending(await change(shop, account=named(foreign), status=FROZEN)) == "forbidden"
    for status in (FROZEN, OPEN, FROZEN):
        assert (await change(shop, account=named(shop.till), status=status)).account.status == status
    await freeze_as_operator(shop)
    await change(shop, account=named(shop.till), status=FROZEN)
    assert ending(await change(shop, account=named(shop.till), status=OPEN)) == "forbidden"
    for more, expected in enumerate(("completed", "invalid")):
        note = "n" * (limits.ACCOUNT_NOTE_CHARACTERS_MAX + more)
        assert ending(await change(shop, account=named(shop.till), status_note=note)) == expected


async def test_an_agents_key_has_no_hold_on_who_once_registered_at_its_counter(shop: Shop) -> None:
    leader, new = shop.leader, registering().register_customer
    request = customers_pb2.RegisterRequest(msisdn=new.msisdn, currency="KES", name=new.name, identity=new.identity)
    decision = RegistrationRequest(CustomerStates(leader.view), request, shop.agent.account).decided(b"r" * 16)
    await DecisionLog(leader.view, leader.admission, Guard(shop.node, leader.metrics, str)).answer(
        Fingerprint(b"r" * 16, b"", ()), decision
    )
    assert await choose_pin(shop) == "ok"
    assert ending(await change(shop, status=FROZEN)) == "forbidden"


async def test_only_the_key_that_froze_an_account_or_an_approver_unfreezes_it(shop: Shop) -> None:
    owner, website, approver = (shop.key(rights=[right]) for right in (RIGHT_PAY_OUT, RIGHT_PAY_OUT, RIGHT_APPROVE))
    for credential, status, expected in (
        (owner, FROZEN, "completed"), (website, OPEN, "forbidden"), (owner, OPEN, "completed"),
        (website, FROZEN, "completed"), (owner, FROZEN, "completed"), (website, FROZEN, "completed"),
        (website, OPEN, "forbidden"), (approver, OPEN, "completed"), (approver, FROZEN, "forbidden"),
    ):  # fmt: skip
        changing = order(change_account={"account": named(shop.till), "status": status})
        assert ending(await shop.submit(changing, credential=credential)) == expected
    assert ending(await shop.run(pay(shop.till, shop.friend), credential=website)) == "completed"
