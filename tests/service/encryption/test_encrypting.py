"""Personal data is encrypted in the log and the ledger, reads as before, and is gone once its key is destroyed."""

from __future__ import annotations

import asyncio
import zlib

import msgspec
import pytest
from kibubu.raft.v1 import raft_pb2

from node.ledger import encrypted_text
from node.ledger.entry import MalformedEntryError
from node.ledger.statuses import CommandStatus
from node.products.customers.records import CustomerStates
from node.service.accounts.customer_records import CUSTOMER, ID_CLAIMS, REGISTRATION
from node.service.approvals.proposals import PROPOSAL, Proposals
from node.service.rpc.errors import InvalidRequestError, NotAppliedError, UnknownOutcomeError
from node.storage.books import personal_data
from tests.service.encryption.steps import (
    BORN,
    DETAILS,
    NAME,
    command,
    erase,
    new_account,
    on_disk,
    problems,
    reopen,
    submit,
)
from tests.service.products.customers.counter import ID_NUMBER, OTHER_PHONE, PHONE


def renaming(counter, account: int, name: str) -> raft_pb2.Command:
    return command(counter, set_name=raft_pb2.SetName(account_number=account, name=name))


async def test_without_encryption_a_search_finds_every_detail(counter) -> None:
    await counter.join()
    assert on_disk(counter) == DETAILS


async def test_details_are_not_on_disk_but_are_read_after_a_restart(counter) -> None:
    counter.node.encrypt()
    account = await counter.join()
    assert on_disk(counter) == set()
    reopen(counter)
    found = await counter.registration()
    assert (found.name, found.identity.id_number, found.identity.birth_date) == (NAME, ID_NUMBER, BORN)
    assert counter.store.profile(account).name == NAME
    assert CustomerStates(counter.leader.view).holders_of(ID_NUMBER) == [account]
    assert all(ID_NUMBER not in one.key for one in ID_CLAIMS.page(counter.store))
    assert problems(counter) == []


async def test_erasure_removes_one_person_and_the_ledger_still_verifies(counter) -> None:
    counter.node.encrypt()
    account, other = await counter.join(), await counter.join("34567890", OTHER_PHONE, name="Baraka Otieno")
    await submit(counter, renaming(counter, account, "Zawadi Kamau"))
    key_id, _ = encrypted_text.unpack(counter.store.stored_profile(account).name)
    assert counter.leader.view.parties.name_of(account) == "Zawadi Kamau"
    await erase(counter, account)
    for _ in ("before a restart", "after it"):
        assert counter.store.customer_key(key_id) == b""
        assert (counter.store.profile(account).name, counter.store.profile(account).is_erased) == ("", True)
        assert counter.leader.view.parties.name_of(account) == ""
        assert CUSTOMER.read(counter.store, account) is None
        assert REGISTRATION.read(counter.store, f"KES/{PHONE}") is None
        assert CUSTOMER.read(counter.store, other).name == counter.store.profile(other).name == "Baraka Otieno"
        assert problems(counter) == []
        reopen(counter)


async def test_a_key_that_was_cached_with_a_name_is_not_used_after_the_erasure(counter) -> None:
    counter.node.encrypt()
    account, personal = await counter.join(), counter.store.personal
    assert counter.store.profile(account).name == NAME
    key_id, key = personal.key_of_account(personal.keys, account)
    assert key == personal.keys.unwrap(counter.store.customer_key(key_id))
    await erase(counter, account)
    assert personal.key_of_account(personal.keys, account) == (key_id, None)


async def test_a_cached_key_is_not_used_once_a_master_key_that_cannot_unwrap_it_takes_over(counter) -> None:
    counter.node.encrypt()
    account, personal = await counter.join(), counter.store.personal
    assert counter.store.profile(account).name == NAME
    unrelated = msgspec.json.encode(personal.successor_of(None, b"another salt"))
    counter.town.document(personal_data.KIND, personal_data.MASTER_KEY, unrelated)
    assert personal.key_of_account(personal.keys, account)[1] is None


async def test_an_erased_account_gets_no_new_name(counter) -> None:
    counter.node.encrypt()
    account = await counter.join()
    await erase(counter, account)
    await submit(counter, renaming(counter, account, NAME))
    assert counter.store.profile(account).is_erased
    assert on_disk(counter) == set()


async def test_an_empty_name_does_not_hide_the_key_from_an_erasure(counter) -> None:
    counter.node.encrypt()
    account = await counter.join()
    key_id, _ = encrypted_text.unpack(counter.store.stored_profile(account).name)
    await submit(counter, renaming(counter, account, ""))
    assert not counter.store.profile(account).is_erased
    await erase(counter, account)
    assert counter.store.customer_key(key_id) == b""


async def test_a_copied_ciphertext_is_only_a_name(counter) -> None:
    counter.node.encrypt()
    victim = (await submit(counter, new_account(counter, "Al"))).account_number
    copied = counter.store.stored_profile(victim).name
    thief = (await submit(counter, new_account(counter, copied))).account_number
    assert counter.store.profile(thief).name == copied
    await erase(counter, thief)
    assert counter.store.profile(victim).name == "Al"


async def test_the_request_id_of_another_command_leads_to_no_accounts_key(counter) -> None:
    counter.node.encrypt()
    opening = new_account(counter)
    account = (await submit(counter, opening)).account_number
    others = [
        renaming(counter, account, "Al"),
        command(counter, put_document=raft_pb2.PutDocument(kind="note", key="a", author="amina")),
    ]
    for other in others:
        assert (await submit(counter, other)).account_number > 0  # for a document, this is its version
        assert counter.store.personal.account_opened_by(other.request_id) == 0
    assert counter.store.personal.account_opened_by(opening.request_id) == account


@pytest.mark.parametrize(("name", "status"), [("é" * 32, CommandStatus.OK), ("x" * 65, CommandStatus.NAME_TOO_LONG)])
async def test_the_limit_applies_to_the_plain_name(counter, name, status) -> None:
    counter.node.encrypt()
    assert (await submit(counter, new_account(counter, name))).status is status


@pytest.mark.parametrize("first_is_encrypted", [False, True])
async def test_a_retry_returns_the_first_account_and_another_name_is_refused(counter, first_is_encrypted) -> None:
    if first_is_encrypted:
        counter.node.encrypt()
    request = new_account(counter)
    first = await submit(counter, request)
    if not first_is_encrypted:
        counter.node.encrypt()
    reopen(counter)
    again = await submit(counter, request)
    assert (again.status, again.account_number) == (CommandStatus.EXISTS, first.account_number)
    request.create_account.name = "Baraka Otieno"
    assert (await submit(counter, request)).status is CommandStatus.REQUEST_ID_USED_FOR_ANOTHER_REQUEST


async def test_concurrent_writes_share_a_new_key_even_if_the_first_is_lost(counter) -> None:
    account = (await submit(counter, new_account(counter, "Old Name"))).account_number
    counter.node.encrypt()
    counter.node.immediate = False
    writes = []
    for number, name in enumerate(("First Name", "Second Name"), 1):
        writes.append(asyncio.create_task(submit(counter, renaming(counter, account, name))))
        await counter.node.until_waiting(number)
    assert len({tuple(personal_data.split_keys(data)[1]) for data, _ in counter.node.waiting}) == 1
    counter.node.lose_next(but_apply=False)
    counter.node.apply_next()
    lost, _ = await asyncio.gather(*writes, return_exceptions=True)
    assert isinstance(lost, UnknownOutcomeError)
    assert counter.store.profile(account).name == "Second Name"


async def test_a_new_key_is_not_proposed_in_another_term(counter) -> None:
    counter.node.encrypt()
    write = asyncio.create_task(submit(counter, new_account(counter)))
    await asyncio.sleep(0)
    counter.node.term += 1
    with pytest.raises(NotAppliedError):
        await write


async def test_a_new_key_is_not_proposed_if_the_node_became_ready_after_looking_for_it(counter, monkeypatch) -> None:
    counter.node.encrypt()
    counter.node.is_leader = False

    def find_no_key_and_become_ready(_key_id: bytes) -> None:
        counter.node.is_leader = True

    monkeypatch.setattr(counter.store.personal, "wrapped_key", find_no_key_and_become_ready)
    with pytest.raises(NotAppliedError):
        await submit(counter, new_account(counter))


async def test_a_replayed_envelope_does_not_bring_back_a_destroyed_key(counter) -> None:
    counter.node.encrypt()
    counter.node.immediate = False
    write = asyncio.create_task(submit(counter, new_account(counter)))
    await counter.node.until_waiting()
    data = counter.node.waiting[0][0]
    counter.node.apply_next()
    counter.node.immediate = True
    await erase(counter, (await write).account_number)
    counter.node.write(data)
    ((key_id, wrapped),) = personal_data.split_keys(data)[1]
    assert counter.store.customer_key(key_id) == b""
    assert not any(wrapped in batch.entry for batch in counter.store.export(1, counter.store.applied_position, 1 << 30))


def test_a_truncated_envelope_is_malformed() -> None:
    data = personal_data.with_keys(b"entry", {b"i" * 16: b"k" * 40}, {})
    with pytest.raises(MalformedEntryError):
        personal_data.split_keys(data[:30])


@pytest.mark.parametrize("change", ["a new account", "a corrected ID"])
async def test_a_proposal_is_encrypted_inside_its_compression(counter, change) -> None:
    counter.node.encrypt()
    if change == "a new account":
        proposed = new_account(counter)
    else:
        proposed = CUSTOMER.command(account := await counter.join(), CUSTOMER.read(counter.store, account))
    proposals = Proposals(counter.store, counter.leader.admission)
    proposal_id, write = proposals.proposing("amina", [proposed])
    await submit(counter, write)
    assert b"Zawadi" not in zlib.decompress(counter.store.stored_document(PROPOSAL.name, proposal_id).body)
    stored = proposals.find(proposal_id)
    assert NAME in str(proposals.described(stored))
    assert (await submit(counter, stored.proposed.commands[0])).status is CommandStatus.OK  # as an approval does
    await erase(counter, counter.store.accounts_total)
    assert "Zawadi" not in str(proposals.described(proposals.find(proposal_id)))
    assert on_disk(counter) == set()


async def test_erasing_needs_encryption(counter) -> None:
    with pytest.raises(InvalidRequestError, match="master key"):
        await erase(counter, await counter.join())


async def test_verify_reports_a_missing_key_and_one_that_came_back(counter) -> None:
    counter.node.encrypt()
    kept, erased = [(await submit(counter, new_account(counter))).account_number for _ in range(2)]
    lost_id, back_id = (encrypted_text.unpack(counter.store.stored_profile(one).name)[0] for one in (kept, erased))
    wrapped = counter.store.customer_key(back_id)
    await erase(counter, erased)
    planted = counter.store._active.customer_keys
    del planted[lost_id]
    planted[back_id] = wrapped
    assert problems(counter) == [
        f"account {kept}: the key of its personal data is missing",
        f"customer key {back_id.hex()}: it is stored, although it was destroyed",
    ]
