"""What a business's request says about people is encrypted, shown again, and gone after an erasure."""

from __future__ import annotations

import pytest
from kibubu.business.v1.operations_pb2 import Operation, PersonalContext
from kibubu.customers.v1.personal_data_pb2 import Person
from kibubu.raft.v1 import raft_pb2

from cluster.setup.demo import CUSTOMERS_FILE, TIERS_FILE
from node.ledger.columns import AccountFlag
from node.products.customers.rules.personal_data import erasure_commands, find_person
from node.service.operations.operation_limits import CONTEXT_BYTES_MAX
from tests.service.one_node import raw
from tests.service.operations.instruments import order
from tests.service.operations.shop import Shop, ending, pay
from tests.service.products.customers.test_api_orders import NEW, choose_pin, registering


async def shown(shop: Shop, operation: Operation) -> Operation:
    return shop.business.operations.show(await shop.later(operation))


def is_in_log(shop: Shop, text: bytes) -> bool:
    return any(text in one.entry for one in shop.store.export(1, shop.store.applied_position, 1 << 30))


async def submit(shop: Shop, *commands: raft_pb2.Command) -> None:
    for command in commands:
        command.request_id = raw(shop.town.new_id())
    assert not any(one.status for one in (await shop.leader.admission.submit(commands=commands)).commands)


async def test_each_party_of_a_payment_has_its_own_key(shop: Shop) -> None:
    shop.node.encrypt()
    both = PersonalContext(payer="Zawadi", payee="Imani")
    operation = await shop.run(pay(shop.customer, shop.friend), personal_context=both)
    assert (await shown(shop, operation)).personal_context == both
    assert [is_in_log(shop, text) for text in (shop.friend.phone.encode(), b"Zawadi", b"Imani")] == [True, False, False]
    await submit(shop, raft_pb2.Command(erase_account=raft_pb2.EraseAccount(account_number=shop.friend.account)))
    assert (await shown(shop, operation)).personal_context == PersonalContext(payer="Zawadi")


async def test_an_erasure_covers_accepted_and_refused_registrations_and_the_agents_notes(shop: Shop) -> None:
    shop.node.encrypt()
    shop.town.document("tiers", "tiers", TIERS_FILE.read_bytes())
    shop.town.document("customers", "KES", CUSTOMERS_FILE.read_bytes().replace(b"years = 7", b"years = 0"))
    kyc = {"personal_context": PersonalContext(payee="Zawadi of Thika"), "keeps_refusals": True}
    orders = registering("0722000001", birth_date="2025-01-01"), registering()
    operations = [await shop.run(one, **kyc) for one in orders]
    operations.append(await shop.run(order(change_account={"account": NEW})))
    assert [*map(ending, operations)] == ["not_allowed", "completed", "completed"]
    assert await choose_pin(shop) == "ok"
    assert all(["Zawadi" in str(await shown(shop, one)) for one in operations])
    operations.append(await shop.run(order(change_account={"account": NEW, "holder_note": "Zawadi called"})))
    assert (await shown(shop, operations[-1])).account.holder.note == "Zawadi called"
    assert not is_in_log(shop, b"Zawadi")
    account = shop.leader.view.parties.customer("KES", NEW["number"])
    closing = raft_pb2.ChangeFlags(account_number=account, add=AccountFlag.CLOSED)
    await submit(shop, raft_pb2.Command(change_flags=closing))
    person = find_person(shop.store, Person(account_number=account))
    await submit(shop, *erasure_commands(shop.store, person, shop.leader.view.time_ns()))
    assert not any(["Zawadi" in str(await shown(shop, one)) for one in operations])


async def test_a_person_with_only_a_refused_registration_can_be_erased(shop: Shop) -> None:
    shop.node.encrypt()
    shop.town.document("tiers", "tiers", TIERS_FILE.read_bytes())
    shop.town.document("customers", "KES", CUSTOMERS_FILE.read_bytes())
    too_young = registering(birth_date="2025-01-01")
    operation = await shop.run(too_young, personal_context=PersonalContext(payee="Zawadi"), keeps_refusals=True)
    assert "Zawadi" in str(await shown(shop, operation))
    person = find_person(shop.store, Person(msisdn=NEW["number"], currency="KES"))
    await submit(shop, *erasure_commands(shop.store, person, shop.leader.view.time_ns()))
    assert "Zawadi" not in str(await shown(shop, operation))


@pytest.mark.parametrize(
    ("text", "reason"), [("x" * (CONTEXT_BYTES_MAX + 1), "too_large"), ("\0", "invalid")], ids=["long", "control"]
)
async def test_a_personal_context_is_checked(shop: Shop, text: str, reason: str) -> None:
    answer = await shop.submit(pay(shop.till, shop.customer), personal_context=PersonalContext(payee=text))
    assert ending(answer) == reason
