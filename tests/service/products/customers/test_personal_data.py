"""A person's data is exported with an audit record, and erased only by two people after the retention period."""

from __future__ import annotations

import re
from datetime import date

import pytest
from kibubu.raft.v1 import raft_pb2

from kibubu_client.currencies import CURRENCIES
from node.ledger.columns import AccountFlag
from node.service.accounts.customer_records import REGISTRATION
from tests.service.one_node import PIN
from tests.service.operations.instruments import asking, order
from tests.service.operations.shop import named, put_key
from tests.service.outputs.audit.bank import AMINA, BARAKA, Bank
from tests.service.products.customers.counter import ID_NUMBER, OTHER_PHONE, OWN_PIN, PHONE, SETTINGS, TIERS_FILE
from tests.service.products.savings.bank import offer
from tests.service.street import AbortedError

NAME, DAY_S = "Zawadi Mwangi", 86_400
BY_PHONE, BY_ID = {"msisdn": PHONE, "currency": "KES"}, {"id_number": ID_NUMBER, "currency": "KES"}


class Registry(Bank):
    def set_up(self) -> None:
        self.node.encrypt()
        self.town.document("tiers", "tiers", TIERS_FILE.read_bytes())
        self.town.document("customers", "KES", SETTINGS)

    def retain(self, line: bytes) -> None:
        self.town.document("customers", "KES", SETTINGS.replace(b"retention_years = 7", line))

    async def of_phone(self, method: str, msisdn: str = PHONE, **fields):
        return await self.call(method, request_id=self.new_id(), msisdn=msisdn, currency="KES", **fields)

    async def register(self, msisdn: str = PHONE, id_number: str = ID_NUMBER, *, by_agent=True, name: str = NAME):
        agent = {"agent_msisdn": self.agent.phone, "agent_pin": PIN} if by_agent else {}
        identity = {"id_number": id_number, "birth_date": "31121990"}
        response = await self.of_phone("Register", msisdn, name=name, identity=identity, **agent)
        assert response.status_name == "ok"
        return response

    async def join(self, msisdn: str = PHONE, id_number: str = ID_NUMBER, *, by_agent: bool = True) -> int:
        permit = (await self.register(msisdn, id_number, by_agent=by_agent)).permit
        permit = permit or (await self.of_phone("CheckIdNumber", msisdn, id_number=id_number)).permit
        assert (await self.of_phone("SetPin", msisdn, permit=permit, new_pin=OWN_PIN)).status_name == "ok"
        return self.leader.view.parties.customer("KES", msisdn)

    async def update(self, account: int, **change):
        update = {"request_id": self.new_id(), "account_number": account, **change}
        return (await self.call("UpdateAccounts", AMINA, updates=[update])).results[0]

    async def close(self, account: int) -> int:
        assert (await self.update(account, change_flags={"add": AccountFlag.CLOSED})).status_name == "ok"
        return account

    async def export(self, **person):
        return await self.call("ExportCustomer", AMINA, person=person)

    async def propose(self, **person) -> str:
        return (await self.call("ProposeErasure", AMINA, person=person)).proposal_id

    async def erase(self, **person) -> None:
        assert (await self.second(await self.propose(**person), BARAKA)).outcome == "ok"

    def today(self) -> date:
        return CURRENCIES["KES"].clock.date_of(self.leader.view.time_ns())


@pytest.fixture
async def bank(tmp_path):
    made = Registry(tmp_path)
    made.set_up()
    yield made
    made.store.close()


async def test_an_export_has_every_account_of_the_person_and_is_audited(bank):
    first = await bank.close(await bank.join())
    await bank.register(OTHER_PHONE, "23456780")  # a mistyped ID number
    second = await bank.join(OTHER_PHONE)
    for person in (BY_PHONE, BY_ID, {"account_number": first}, {"msisdn": "0722 000002", "currency": "KES"}):
        found = await bank.export(**person)
        assert [(one.account_number, one.name, one.is_closed) for one in found.accounts] == [
            (first, NAME, True), (second, NAME, False),
        ]  # fmt: skip
        assert [one.identity.id_number for one in found.registrations] == ["23456780"]
    closed = found.accounts[0]
    assert (closed.former_phone_numbers, closed.registrations[0].identity.birth_date) == ([PHONE], "1990-12-31")
    assert closed.close_time_ns > closed.create_time_ns
    record = (await bank.listed(method="ExportCustomer"))[0]
    assert (record.person, [one.account_number for one in record.changes]) == ("amina", [first, second])


async def test_an_export_has_the_products_but_no_freeze_or_staff_name(bank):
    offer(bank.node)
    me = {"request_id": bank.new_id(), "account_number": bank.me.account}
    await bank.call("RecordId", BARAKA, identity={"id_number": ID_NUMBER, "birth_date": "1990-12-31"}, **me)
    await bank.of_phone("ManageSavings", bank.me.phone, pin=PIN, action="SAVINGS_ACTION_OPEN")
    credential = put_key(bank.node, "duka", [bank.biller.account])
    bill = order(present_bill={"customer": named(bank.me), "reference": "INV-1", "amount_minor": 900})
    submissions = [
        {"credential": credential, "idempotency_key": str(number), "order": one}
        for number, one in enumerate((bill, asking(bank.me)))
    ]
    await bank.call("SubmitOperations", AMINA, submissions=submissions)
    before = await bank.export(**BY_ID)
    (account,) = before.accounts
    assert account.sub_accounts == [account.savings.savings_account]
    assert ([one.reference for one in account.bills], len(account.consents)) == (["INV-1"], 1)
    assert "baraka" not in str(before)
    await bank.call("SetLegalFreeze", AMINA, account_number=bank.me.account, is_frozen=True)
    assert await bank.export(**BY_ID) == before


async def test_somebody_who_typed_the_same_id_or_had_the_phone_is_another_person(bank):
    impostor = await bank.join(OTHER_PHONE, by_agent=False)
    former = await bank.close(await bank.join(PHONE, "7654321"))
    owner = await bank.join()
    for person, similar in ((BY_ID, [impostor]), (BY_PHONE, [impostor, former])):
        found = await bank.export(**person)
        assert ([one.account_number for one in found.accounts], found.similar_accounts) == ([owner], similar)
    await bank.close(owner)
    with pytest.raises(AbortedError, match=f"#{former}, #{owner} may belong to different people"):
        await bank.export(**BY_PHONE)


@pytest.mark.parametrize(
    ("person", "message"),
    [
        ({}, "exactly one"),
        (BY_ID | BY_PHONE, "exactly one"),
        ({"account_number": 1}, "customer's wallet"),
        ({"account_number": 2**63}, "customer's wallet"),
        ({"msisdn": PHONE}, "currency"),
        ({"msisdn": "x", "currency": "KES"}, "msisdn"),
        (BY_PHONE, "no customer"),
        (BY_ID, "no customer"),
        (BY_ID | {"id_kind": "x"}, "id_kind"),
    ],
)
async def test_an_unknown_person_is_refused(bank, person, message):
    for method in ("ExportCustomer", "ProposeErasure"):
        with pytest.raises(AbortedError, match=message):
            await bank.call(method, AMINA, person=person)


async def test_erasure_is_refused_with_the_date_until_the_retention_period_has_ended(bank):
    account = await bank.join()
    bank.wait(400 * DAY_S)
    closed = bank.today()
    await bank.close(account)
    last_day = closed.replace(year=closed.year + 7)
    for days in (0, (last_day - closed).days):
        bank.wait(days * DAY_S)
        with pytest.raises(AbortedError, match=f"retained until {last_day}"):
            await bank.propose(**BY_ID)
    bank.wait(DAY_S)
    await bank.erase(**BY_ID)
    assert bank.store.profile(account).is_erased


async def test_the_time_of_an_approved_closing_is_recorded(bank):
    account = await bank.join()
    await bank.update(account, change_flags={"add": AccountFlag.FROZEN})
    update = {"request_id": bank.new_id(), "account_number": account, "change_flags": {"add": AccountFlag.CLOSED}}
    (result,) = (await bank.call("UpdateAccounts", "care/neema", updates=[update])).results
    bank.wait(DAY_S)
    decided = await bank.second(result.proposal_id, BARAKA)
    assert (await bank.export(**BY_ID)).accounts[0].close_time_ns == decided.decide_time_ns


async def test_an_unrecorded_closing_counts_from_the_upgrade_or_the_last_payment(bank):
    bank.wait(400 * DAY_S)
    paid = bank.today()
    await bank.debit(amount_minor=bank.town.balance(bank.me.account))
    closing = raft_pb2.ChangeFlags(account_number=bank.me.account, add=AccountFlag.CLOSED)
    bank.town.commands([raft_pb2.Command(change_flags=closing)])
    with pytest.raises(AbortedError, match=f"counted from {paid}"):
        await bank.propose(account_number=bank.me.account)


async def test_open_accounts_pending_registrations_and_a_missing_period_refuse_an_erasure(bank):
    bank.retain(b"")
    await bank.debit(flags=1 << 1, timeout_s=60)
    with pytest.raises(AbortedError, match=r"still open, with a balance of KES .* and pending payments of KES 1\.00"):
        await bank.propose(account_number=bank.me.account)
    await bank.register()
    with pytest.raises(AbortedError, match="still pending"):
        await bank.propose(**BY_PHONE)
    account = await bank.join()
    with pytest.raises(AbortedError, match=f"#{account} is still open; close it first"):
        await bank.propose(**BY_PHONE)
    await bank.close(account)
    with pytest.raises(AbortedError, match="sets retention_years"):
        await bank.propose(**BY_PHONE)


async def test_the_rules_are_applied_again_at_approval(bank):
    bank.retain(b"retention_years = 0")
    account = await bank.close(await bank.join())
    proposal_id = await bank.propose(**BY_ID)
    with pytest.raises(AbortedError, match="another person"):
        await bank.second(proposal_id, AMINA)
    bank.retain(b"retention_years = 1")
    with pytest.raises(AbortedError, match="retained until"):
        await bank.second(proposal_id, BARAKA)
    bank.retain(b"retention_years = 0")
    await bank.join()
    with pytest.raises(AbortedError, match="still open"):
        await bank.second(proposal_id, BARAKA)
    assert bank.store.profile(account).name == NAME


async def test_an_erased_person_is_not_found_and_can_register_again(bank):
    bank.retain(b"retention_years = 0")
    await bank.register(id_number="23456780")
    account = await bank.close(await bank.join())
    position, proposal_id = bank.store.applied_position + 1, await bank.propose(**BY_PHONE)
    assert await bank.propose(**BY_ID) == proposal_id
    assert NAME in (await bank.shown(proposal_id)).now
    assert (await bank.second(proposal_id, BARAKA)).outcome == "ok"
    shown = [await bank.shown(proposal_id), await bank.export(**BY_PHONE)]
    shown += [one.value for one in REGISTRATION.versions(bank.store, f"KES/{PHONE}")]
    assert not re.search("Zawadi|2345678|1990-12", str(shown))
    page = bank.feed.read(position, 0, bank.store.applied_position, payments=True, transfers=True, notices=True)
    assert [one.erasure.account_number for one in page.events] == [account]
    with pytest.raises(AbortedError, match="no customer"):
        await bank.export(**BY_ID)
    with pytest.raises(AbortedError, match="already erased"):
        await bank.propose(account_number=account)
    again = await bank.join()
    assert [(one.account_number, one.name) for one in (await bank.export(**BY_ID)).accounts] == [(again, NAME)]


async def test_a_registration_that_opened_no_account_is_erased_without_a_retention_period(bank):
    await bank.register()
    await bank.of_phone("Cancel")
    assert [one.name for one in (await bank.export(**BY_PHONE)).registrations] == [NAME]
    await bank.erase(**BY_PHONE)
    with pytest.raises(AbortedError, match="no customer"):
        await bank.export(**BY_PHONE)


async def test_a_recycled_number_finds_its_new_holder_who_has_no_account_yet(bank):
    bank.retain(b"retention_years = 0")
    former = await bank.close(await bank.join())
    bank.wait(DAY_S)
    await bank.register()
    assert [one.account_number for one in (await bank.export(**BY_PHONE)).accounts] == [former]
    await bank.of_phone("Cancel")
    await bank.register(id_number="7654321", name="Imani Otieno")
    await bank.of_phone("Cancel")
    found = await bank.export(**BY_PHONE)
    assert [one.name for one in (*found.accounts, *found.registrations)] == ["Imani Otieno"]
    assert found.similar_accounts == [former]
    await bank.erase(**BY_PHONE)
    assert [one.name for one in (await bank.export(**BY_PHONE)).accounts] == [NAME]
