"""A legal hold prevents an erasure until two people have released it."""

from __future__ import annotations

import asyncio

import pytest

from node.products.customers.rules.personal_data import HOLDS_MAX, LEGAL_HOLD, LegalHolds
from tests.service.outputs.audit.bank import AMINA, BARAKA
from tests.service.products.customers.counter import ID_NUMBER, OWN_PIN
from tests.service.products.customers.test_personal_data import BY_PHONE, NAME, Registry
from tests.service.street import AbortedError


@pytest.fixture
async def bank(tmp_path):
    made = Registry(tmp_path)
    made.set_up()
    made.retain(b"retention_years = 0")
    yield made
    made.store.close()


async def hold(bank, reference: str = "A"):
    return await bank.call("PlaceLegalHold", AMINA, person=BY_PHONE, reference=reference)


async def release(bank, reference: str = "A") -> str:
    return (await bank.call("ProposeLegalHoldRelease", AMINA, person=BY_PHONE, reference=reference)).proposal_id


@pytest.mark.parametrize("has_account", [True, False])
async def test_every_hold_must_be_released_even_if_the_erasure_was_proposed_first(bank, has_account):
    if has_account:
        await bank.close(await bank.join())
    else:
        await bank.register()
        await bank.of_phone("Cancel")
    erasure, exported = await bank.propose(**BY_PHONE), await bank.export(**BY_PHONE)
    assert [(await hold(bank, one)).references for one in "AAB"] == [["A"], ["A"], ["A", "B"]]
    assert await bank.export(**BY_PHONE) == exported
    for reference in "AB":
        proposal_id = await release(bank, reference)
        with pytest.raises(AbortedError, match=rf"under legal hold \({reference}"):
            await bank.propose(**BY_PHONE)
        with pytest.raises(AbortedError, match="cannot be erased at present"):
            await bank.second(erasure, BARAKA)
        await bank.second(proposal_id, BARAKA)
    assert (await bank.second(erasure, BARAKA)).outcome == "ok"


async def test_a_hold_on_a_registration_covers_the_account_that_it_opens(bank):
    await bank.register()
    await hold(bank)
    permit = (await bank.of_phone("CheckIdNumber", id_number=ID_NUMBER)).permit
    await bank.of_phone("SetPin", permit=permit, new_pin=OWN_PIN)
    with pytest.raises(AbortedError, match="under legal hold"):
        await bank.propose(account_number=await bank.close(bank.store.accounts_total))


@pytest.mark.parametrize("hold_is_first", [True, False])
async def test_of_a_simultaneous_hold_and_erasure_the_second_is_refused(bank, hold_is_first):
    account = await bank.close(await bank.join())
    approving = bank.second(await bank.propose(**BY_PHONE), BARAKA)
    first, second = (hold(bank), approving) if hold_is_first else (approving, hold(bank))
    bank.node.immediate = False
    winner = asyncio.create_task(first)
    await bank.node.until_waiting()
    loser = asyncio.create_task(second)
    while not loser.done() and len(bank.node.waiting) < 2:
        await asyncio.sleep(0)
    while bank.node.waiting:
        bank.node.apply_next()
    await winner
    with pytest.raises(AbortedError, match="at present" if hold_is_first else "nothing to hold"):
        await loser
    assert bank.store.profile(account).name == NAME * hold_is_first


async def test_release_applies_to_all_of_a_persons_records_or_to_none(bank):
    account = await bank.join()
    await hold(bank)
    proposal_id = await release(bank)
    both = LEGAL_HOLD.command(str(account), LegalHolds(references=("A", "B"))).put_document
    bank.node.before_next_entry(lambda: bank.node.command(put_document=both))
    assert (await bank.second(proposal_id, BARAKA)).outcome == "document_version_differs"
    assert sorted(one.value.references for one in LEGAL_HOLD.page(bank.store)) == [("A",), ("A", "B")]


async def test_bad_references_and_ways_around_the_second_operator_are_refused(bank):
    account = await bank.join()
    for reference in ("", " A", "A\n", "A" * 65):
        with pytest.raises(AbortedError, match="reference: must be 1 to 64"):
            await hold(bank, reference)
    with pytest.raises(AbortedError, match=r"holds \(none\)"):
        await release(bank)
    await hold(bank)
    proposal_id = await release(bank)
    with pytest.raises(AbortedError, match="may only withdraw"):
        await bank.second(proposal_id, "finance/juma")
    with pytest.raises(AbortedError, match="kind"):
        await bank.call("PutDocument", AMINA, request_id=bank.new_id(), kind="legal_hold", key=str(account), body=b"{}")
    for number in range(1, HOLDS_MAX):
        await hold(bank, str(number))
    with pytest.raises(AbortedError, match="at most 20"):
        await hold(bank, "B")
    with pytest.raises(AbortedError, match="have changed"):
        await bank.second(proposal_id, BARAKA)


async def test_a_legal_freeze_keeps_the_account_open_and_so_prevents_an_erasure(bank):
    account = await bank.join()
    await bank.call("SetLegalFreeze", AMINA, account_number=account, is_frozen=True)
    with pytest.raises(AbortedError, match="closed at present"):
        await bank.close(account)
    with pytest.raises(AbortedError, match="still open"):
        await bank.propose(**BY_PHONE)
    await bank.call("SetLegalFreeze", AMINA, account_number=account, is_frozen=False)
    await bank.close(account)
    late = await bank.call("SetLegalFreeze", AMINA, account_number=account, is_frozen=True)
    assert not late.holder.has_legal_freeze  # Only a hold protects a closed account.
    await bank.erase(**BY_PHONE)
