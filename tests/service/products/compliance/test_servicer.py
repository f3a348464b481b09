"""Listing account holders, the feed's items for screening, and legal freezes."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from kibubu.feed.v1 import feed_pb2
from kibubu.rails.v1 import rails_pb2
from kibubu.review.v1.review_pb2 import VERDICT_REFUSE, VERDICT_RELEASE

from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.statuses import FraudDecision, PaymentKind
from node.products.rails.jobs.crediting import IncomingPayments
from node.products.savings.orders import SAVE, WITHDRAW
from node.service.accounts.freezes import LEGAL_FREEZE
from node.service.limits import HOLDERS_PAGE_MAX
from tests.service.one_node import PIN
from tests.service.outputs.audit.bank import AMINA, Bank
from tests.service.products.customers.counter import ID_NUMBER, OWN_PIN, PHONE, SETTINGS, TIERS_FILE
from tests.service.products.rails.exchange import payment_in_suspense
from tests.service.products.savings.bank import offer
from tests.service.street import AbortedError
from tests.service.town import Party

CONSOLE, FROZEN = "review/console", int(AccountFlag.FROZEN)
NOT_NOW = "cannot be unfrozen or closed at present"


@pytest.fixture
async def bank(tmp_path: Path) -> AsyncIterator[Bank]:
    made = Bank(tmp_path)
    yield made
    made.close()


async def register(bank: Bank) -> int:
    def own(**fields: Any) -> dict[str, Any]:
        return {"request_id": bank.new_id(), "msisdn": PHONE, "currency": "KES"} | fields

    bank.town.document("tiers", "tiers", TIERS_FILE.read_bytes())
    bank.town.document("customers", "KES", SETTINGS)
    identity = {"id_number": ID_NUMBER, "birth_date": "31121990"}
    await bank.call(
        "Register", **own(name="Zawadi Mwangi", agent_msisdn=bank.agent.phone, agent_pin=PIN, identity=identity)
    )
    permit = (await bank.call("CheckIdNumber", **own(id_number=ID_NUMBER))).permit
    await bank.call("SetPin", **own(permit=permit, new_pin=OWN_PIN))
    return bank.store.account_by_handle(404, "msisdn", PHONE)


async def freeze(bank: Bank, party: Party, *, is_frozen: bool = True) -> Any:
    return (await bank.call("SetLegalFreeze", CONSOLE, account_number=party.account, is_frozen=is_frozen)).holder


async def update(bank: Bank, who: str, party: Party, **change: Any) -> Any:
    updates = [{"request_id": bank.new_id(), "account_number": party.account} | change]
    return (await bank.call("UpdateAccounts", who, updates=updates)).results[0]


async def receive(bank: Bank, party: Party, reference: str = "2", number: str = "0011") -> rails_pb2.Received:
    incoming = rails_pb2.Incoming(
        partner="hub", reference=reference, amount_minor=700, currency="KES", payee=party.phone,
        payer_name="Tesfaye Bekele", payer_account=number,
    )  # fmt: skip
    return await IncomingPayments(bank.business.parts).receive(incoming)


def screening(bank: Bank, after: int) -> feed_pb2.Screening:
    page = bank.feed.read(after + 1, 0, bank.store.applied_position, payments=False, transfers=False, screening=True)
    assert not page.events
    return page.content.screening


def is_frozen(bank: Bank, party: Party) -> bool:
    return bool(bank.store.columns.item(party.account, Column.FLAGS) & FROZEN)


async def test_pages_list_every_holder_once_and_no_account_of_the_operator(bank: Bank) -> None:
    account, holders, after = await register(bank), [], 0
    while True:
        page = await bank.call("ListAccountHolders", CONSOLE, after_account=after, page_size=3)
        holders += page.holders
        if not (after := page.next_after_account):
            break
    kinds = bank.store.columns[list(range(1, bank.store.accounts_total + 1)), Column.KIND].tolist()
    assert [one.account_number for one in holders] == [
        n for n, kind in enumerate(kinds, 1) if kind <= AccountKind.AGENT
    ]
    last = holders[-1]
    assert (last.account_number, last.name, last.id_number) == (account, "Zawadi Mwangi", ID_NUMBER)
    assert (last.birth_date, last.agent_account) == ("1990-12-31", bank.agent.account)
    for selection in ({"id_number": ID_NUMBER}, {"account_numbers": [account, account, 10**9]}):
        assert list((await bank.call("ListAccountHolders", CONSOLE, **selection)).holders) == [last]
    with pytest.raises(AbortedError, match="account_numbers"):
        await bank.call("ListAccountHolders", CONSOLE, account_numbers=range(HOLDERS_PAGE_MAX + 1))


async def test_the_feed_reports_new_accounts_new_names_and_recorded_ids(bank: Bank) -> None:
    start = bank.store.applied_position
    account = await register(bank)
    assert set(screening(bank, start).changed_accounts) == {account}
    start = bank.store.applied_position
    new = {"request_id": bank.new_id(), "ledger": 404, "kind": AccountKind.CUSTOMER, "flags": 1, "name": "New Person"}
    opened = (await bank.call("CreateAccounts", AMINA, accounts=[new])).results[0].account_number
    await update(bank, AMINA, bank.friend, set_name="Another Name")
    await bank.pay()
    identity = {"id_number": "87651234", "birth_date": "1980-01-31"}
    await bank.call("RecordId", AMINA, request_id=bank.new_id(), account_number=bank.me.account, identity=identity)
    assert list(screening(bank, start).changed_accounts) == [opened, bank.friend.account, bank.me.account]


async def test_the_feed_reports_the_outside_party_of_a_payment(bank: Bank) -> None:
    await payment_in_suspense(bank, bank.business.parts)
    start = bank.store.applied_position
    receipt = (await receive(bank, bank.me)).receipt
    (found,) = screening(bank, start).outside_payments
    assert (found.name, found.number, found.receipt) == ("Tesfaye Bekele", "0011", receipt)
    assert (found.account_number, found.is_incoming, found.amount_minor) == (bank.me.account, True, 700)
    assert (await bank.call("GetOutsidePayment", CONSOLE, payment_id=found.payment_id)).payment == found
    counted = {sample.labels["method"] for family in bank.leader.metrics.calls.collect() for sample in family.samples}
    assert counted & {"GetOutsidePayment", "LookupPayment"} == {"LookupPayment"}, "no metric may reveal a case"


async def test_no_money_enters_or_leaves_an_account_with_a_legal_freeze(bank: Bank) -> None:
    offer(bank.node)
    await payment_in_suspense(bank, bank.business.parts)
    own = {"request_id": bank.new_id(), "msisdn": bank.me.phone, "currency": "KES", "pin": PIN}
    await bank.call("ManageSavings", action="SAVINGS_ACTION_OPEN", **own)
    assert (await bank.pay(kind=int(SAVE.kind), payee="")).status_name == "ok"
    sent, got = await bank.pay(), await bank.pay(bank.friend, payee=bank.me.phone)
    voucher = await bank.pay(kind=PaymentKind.SEND_TO_UNREGISTERED, payee="0712000077")
    before_minor = bank.gained_minor(bank.me)
    assert (await freeze(bank, bank.me)).has_legal_freeze
    redeem = {"kind": PaymentKind.REDEEM_VOUCHER, "payee": "0712000077", "amount_minor": 0}
    redeem |= {"original_payment_id": await bank.id_of(voucher.receipt), "secret": voucher.voucher_secret}
    leaving = [
        await bank.pay(amount_minor=100), await bank.pay(kind=int(WITHDRAW.kind), payee=""),
        await bank.propose(got.receipt), await bank.reverse(bank.friend, got.receipt),
        await bank.pay(bank.agent, **redeem),
    ]  # fmt: skip
    arriving = [
        await bank.pay(bank.friend, payee=bank.me.phone, amount_minor=100), await bank.propose(sent.receipt),
        await bank.reverse(bank.friend, sent.receipt), await receive(bank, bank.me),
    ]  # fmt: skip
    assert [one.status_name for one in leaving] == ["payer_frozen"] * len(leaving)
    assert [one.status_name for one in arriving] == ["payee_frozen"] * len(arriving)
    assert bank.gained_minor(bank.me) == before_minor


async def test_an_agent_pays_no_voucher_to_a_recipient_who_has_been_frozen_since(bank: Bank) -> None:
    voucher = await bank.pay(kind=PaymentKind.SEND_TO_UNREGISTERED, payee=PHONE)
    await bank.call("SetLegalFreeze", CONSOLE, account_number=await register(bank), is_frozen=True)
    outcome = await bank.pay(
        bank.agent, kind=PaymentKind.REDEEM_VOUCHER, payee=PHONE, amount_minor=0, secret=voucher.voucher_secret,
        original_payment_id=await bank.id_of(voucher.receipt),
    )  # fmt: skip
    assert outcome.status_name == "payer_frozen"


async def test_reserved_money_cannot_be_released_to_or_from_a_legal_freeze(bank: Bank) -> None:
    reversal = await bank.propose((await bank.pay()).receipt)
    bank.town.check.decision = FraudDecision.HOLD
    held = await bank.id_of((await bank.pay(amount_minor=700)).receipt)
    await freeze(bank, bank.friend)
    with pytest.raises(AbortedError, match="must be refuse"):
        await bank.call("DecideHeldPayment", "analyst/imani", payment_id=held, verdict=VERDICT_RELEASE)
    with pytest.raises(AbortedError, match="must be refuse"):
        await bank.decide(reversal.receipt)
    refused = await bank.call("DecideHeldPayment", "analyst/imani", payment_id=held, verdict=VERDICT_REFUSE)
    assert refused.status_name == "ok"


async def test_nobody_else_lifts_a_legal_freeze_or_learns_its_reason(bank: Bank) -> None:
    await update(bank, "analyst/imani", bank.me, change_flags={"add": FROZEN})
    earlier = await update(bank, "care/neema", bank.me, change_flags={"remove": FROZEN})
    await freeze(bank, bank.me)
    for who, change in (
        ("analyst/imani", {"change_flags": {"remove": FROZEN}}), (AMINA, {"change_flags": {"remove": FROZEN}}),
        (AMINA, {"set_flags": 1}), (AMINA, {"change_flags": {"add": AccountFlag.CLOSED}}),
    ):  # fmt: skip
        with pytest.raises(AbortedError, match=NOT_NOW):
            await update(bank, who, bank.me, **change)
    later = await update(bank, "care/neema", bank.me, change_flags={"remove": FROZEN})
    for proposal in (earlier, later):
        with pytest.raises(AbortedError, match=NOT_NOW):
            await bank.second(proposal.proposal_id)
    (shown,) = (await bank.call("LookupAccounts", "care/neema", account_numbers=[bank.me.account])).accounts
    assert (shown.freeze.role, shown.freeze.person, shown.freeze.reason) == ("operator", "", "")
    assert is_frozen(bank, bank.me)
    assert not await bank.listed(method="SetLegalFreeze")


async def test_an_unfreeze_cannot_follow_a_legal_freeze_that_is_not_yet_applied(bank: Bank) -> None:
    unfreezing = update(bank, AMINA, bank.me, change_flags={"remove": FROZEN})
    _, refusal = await asyncio.gather(freeze(bank, bank.me), unfreezing, return_exceptions=True)
    assert is_frozen(bank, bank.me)
    assert NOT_NOW in str(refusal)


@pytest.mark.parametrize("other_freeze", ["never", "before", "during"])
async def test_lifting_keeps_a_freeze_by_somebody_else(bank: Bank, other_freeze: str) -> None:
    for moment in ("before", "during"):
        if moment == other_freeze:
            await update(bank, "analyst/imani", bank.me, change_flags={"add": FROZEN})
        await freeze(bank, bank.me)
    for _ in range(2):
        assert not (await freeze(bank, bank.me, is_frozen=False)).has_legal_freeze
    assert is_frozen(bank, bank.me) == (other_freeze != "never")
    assert (await update(bank, "analyst/imani", bank.me, change_flags={"remove": FROZEN})).status_name == "ok"


@pytest.mark.parametrize("who", ["care/neema", "finance/fatma", "operations/otieno"])
async def test_staff_can_neither_read_nor_write_the_record_of_a_legal_freeze(bank: Bank, who: str) -> None:
    await freeze(bank, bank.me)
    record = {"kind": LEGAL_FREEZE.name, "key": str(bank.me.account)}
    with pytest.raises(AbortedError):
        await bank.call("GetDocument", who, **record)
    with pytest.raises(AbortedError):
        await bank.call("ListDocuments", who, kind=LEGAL_FREEZE.name)
    with pytest.raises(AbortedError):
        await bank.call("PutDocument", who, request_id=bank.new_id(), **record)


async def soon_after(first, second, steps):
    async def later():
        for _ in range(steps):
            await asyncio.sleep(0)
        return await second

    await asyncio.gather(first, later(), return_exceptions=True)


@pytest.mark.parametrize("steps", range(4))
@pytest.mark.parametrize("decision", ["release", "reversal", "unfreeze"])
async def test_no_approval_overtakes_a_legal_freeze(bank: Bank, decision: str, steps: int) -> None:
    if decision == "release":
        bank.town.check.decision = FraudDecision.HOLD
        held = await bank.id_of((await bank.pay()).receipt)
        deciding = bank.call("DecideHeldPayment", "analyst/imani", payment_id=held, verdict=VERDICT_RELEASE)
    elif decision == "reversal":
        proposed = await bank.id_of((await bank.propose((await bank.pay()).receipt)).receipt)
        deciding = bank.call("DecideReversal", "operator/baraka", payment_id=proposed, verdict=VERDICT_RELEASE)
    else:
        await update(bank, "analyst/imani", bank.me, change_flags={"add": FROZEN})
        deciding = bank.second((await update(bank, "care/neema", bank.me, change_flags={"remove": FROZEN})).proposal_id)
    posted = [Column.DEBITS_POSTED, Column.CREDITS_POSTED]
    before = bank.store.columns[bank.me.account, posted].tolist()
    await soon_after(freeze(bank, bank.me), deciding, steps)
    assert (is_frozen(bank, bank.me), bank.store.columns[bank.me.account, posted].tolist()) == (True, before)


@pytest.mark.parametrize("steps", range(4))
async def test_lifting_keeps_a_freeze_that_is_not_yet_applied(bank: Bank, steps: int) -> None:
    await freeze(bank, bank.me)
    freezing = update(bank, "analyst/imani", bank.me, change_flags={"add": FROZEN})
    await soon_after(freezing, freeze(bank, bank.me, is_frozen=False), steps)
    assert (is_frozen(bank, bank.me), LEGAL_FREEZE.read(bank.store, bank.me.account).is_set) == (True, False)
