"""Encryption starts with the master key, earlier data is migrated, and a restore does not undo an erasure."""

from __future__ import annotations

import asyncio

import pytest
from kibubu.customers.v1.personal_data_pb2 import Person
from kibubu.raft.v1 import raft_pb2

from node.jobs import personal_data
from node.jobs.personal_data import PersonalDataJob, keep_erasure_lists
from node.ledger import encrypted_text
from node.ledger.columns import AccountFlag
from node.ledger.history import Erasure
from node.products.customers.records import CustomerStates
from node.products.customers.rules.personal_data import erasure_commands, find_person
from node.service.accounts.customer_records import CUSTOMER, REGISTRATION
from node.service.rpc.errors import NotAppliedError
from node.service.settings.key_checks import ENCRYPTION, MasterKeyCheck, MasterKeyRunner
from node.service.settings.key_files import KeyFileError
from node.storage.erasure_list import append_erasures, read_erasures
from tests.service.encryption.steps import NAME, command, copy_of, erase, new_account, problems, reopen, submit
from tests.service.products.customers.counter import ID_NUMBER, OTHER_PHONE, OWN_PIN, PHONE

OTHER_KEY = b"o" * 32


def job_of(counter) -> PersonalDataJob:
    return PersonalDataJob(counter.store, counter.leader.admission)


async def start(counter, *, all_have_it: bool = True) -> bool:
    return await MasterKeyRunner(counter.node, counter.store, counter.leader.admission, lambda: all_have_it).poll()


def plain_names(counter) -> list[str]:
    names = (counter.store.stored_profile(number + 1).name for number in range(counter.store.accounts_total))
    return [name for name in names if name and encrypted_text.unpack(name) is None]


async def test_encryption_starts_once_and_only_when_every_node_has_the_key(counter) -> None:
    assert not await start(counter, all_have_it=False)
    assert counter.store.personal.keys is None
    assert await start(counter)
    assert counter.store.personal.keys is not None
    assert not await start(counter)


async def test_a_master_key_that_an_earlier_leader_has_just_recorded_keeps_its_salt(counter) -> None:
    def apply_the_earlier_entry() -> bool:
        counter.node.encrypt()
        return True

    assert not await MasterKeyRunner(
        counter.node, counter.store, counter.leader.admission, apply_the_earlier_entry
    ).poll()
    assert ENCRYPTION.version(counter.store, "master-key") == 1


@pytest.mark.parametrize(("key", "problem"), [(None, "is not set"), (OTHER_KEY, "holds the key")])
async def test_a_node_without_the_ledgers_master_key_is_refused(counter, tmp_path, key, problem) -> None:
    await start(counter)
    MasterKeyCheck(counter.store, tmp_path / "master.key").check()
    reopen(counter, master_keys=[key] if key else [])
    with pytest.raises(KeyFileError, match=f"master_key_file: .*{problem}"):
        MasterKeyCheck(counter.store, tmp_path / "master.key").check()


async def test_after_a_lost_master_key_money_stays_and_details_can_be_recorded_again(counter, tmp_path) -> None:
    await start(counter)
    account, lost = await counter.join(), counter.store.personal.ledger_fingerprint
    reopen(counter, master_keys=[OTHER_KEY])
    (tmp_path / "master.key.replaces-lost").write_text(f"{lost}\n")
    MasterKeyCheck(counter.store, tmp_path / "master.key").check()
    with pytest.raises(NotAppliedError):
        await submit(counter, new_account(counter))
    assert await start(counter)
    assert (counter.store.profile(account).name, await counter.try_pin(OWN_PIN)) == ("", "ok")
    await counter.update(set_name=NAME)
    assert (await counter.record_id(account)).status_name == "ok"
    assert CUSTOMER.read(counter.store, account).name == NAME
    assert problems(counter) == []


async def test_migration_encrypts_names_and_records_and_changes_no_answer(counter) -> None:
    account = await counter.join()
    assert (await counter.register("34567890", msisdn=OTHER_PHONE)).status_name == "ok"
    closed = (await submit(counter, new_account(counter, "Closed Account"))).account_number
    counter.node.set_flags(closed, AccountFlag.CLOSED)
    before = CUSTOMER.read(counter.store, account)
    await start(counter)
    await job_of(counter).poll()
    assert job_of(counter).is_migrated
    assert plain_names(counter) == []
    for kind, key in ((CUSTOMER.name, str(account)), (REGISTRATION.name, f"KES/{OTHER_PHONE}")):
        assert NAME.encode() not in counter.store.stored_document(kind, key).body
    assert (CUSTOMER.read(counter.store, account), counter.store.profile(closed).name) == (before, "Closed Account")
    assert CustomerStates(counter.leader.view).holders_of(ID_NUMBER) == [account]
    assert (await counter.register(msisdn="254722000003")).status_name == "id_used_before"
    assert await counter.set_pin(await counter.show_id("34567890", msisdn=OTHER_PHONE), msisdn=OTHER_PHONE) == "ok"
    assert problems(counter) == []


@pytest.mark.parametrize("but_apply", [False, True])
async def test_a_new_leader_finishes_an_interrupted_migration(counter, monkeypatch, but_apply) -> None:
    monkeypatch.setattr(personal_data, "STEP_MAX", 4)
    account = await counter.join()
    await start(counter)
    counter.node.immediate = False
    first = asyncio.create_task(job_of(counter).poll())
    for _ in range(2):
        await counter.node.until_waiting()
        counter.node.apply_next()
    await counter.node.until_waiting()
    counter.node.lose_next(but_apply=but_apply)
    await first
    assert plain_names(counter)
    assert not job_of(counter).is_migrated
    counter.node.immediate = True
    reopen(counter)
    await job_of(counter).poll()
    assert (plain_names(counter), counter.store.profile(account).name, problems(counter)) == ([], NAME, [])


async def test_migration_does_not_undo_a_concurrent_change_of_name(counter) -> None:
    account = await counter.join()
    await start(counter)
    late = command(counter, encrypt_name=raft_pb2.EncryptName(account_number=account, name=NAME))
    await counter.update(set_name="Zawadi Kamau")
    await submit(counter, late)
    assert counter.store.profile(account).name == "Zawadi Kamau"


@pytest.mark.parametrize("is_migrated", [False, True])
async def test_no_version_from_before_encryption_is_returned_after_an_erasure(counter, is_migrated) -> None:
    account = await counter.join()
    await start(counter)
    if is_migrated:
        await job_of(counter).poll()
    await erase(counter, account)
    await job_of(counter).poll()
    versions = [*CUSTOMER.versions(counter.store, account), *REGISTRATION.versions(counter.store, f"KES/{PHONE}")]
    assert len(versions) > 2
    assert not any(detail in one.body for one in versions for detail in (b"Zawadi", ID_NUMBER.encode(), b"1990-"))
    assert counter.store.profile(account).is_erased


@pytest.mark.parametrize("is_migrated", [False, True])
async def test_an_old_registration_that_opened_no_account_is_erased_also_after_a_restore(
    counter, tmp_path, is_migrated
) -> None:
    def versions_with_name() -> int:
        return sum(NAME.encode() in one.body for one in REGISTRATION.versions(counter.store, f"KES/{PHONE}"))

    lists = [tmp_path / "erasures"]
    keep_erasure_lists(counter.store, lists)
    await counter.register()
    await start(counter)
    if is_migrated:
        await job_of(counter).poll()
    backup = copy_of(counter, tmp_path / "backup")
    person = find_person(counter.store, Person(currency="KES", msisdn=PHONE))
    for one in erasure_commands(counter.store, person, person.attempts[0].expire_time_ns + 1):
        await submit(counter, command(counter, destroy_key=one.destroy_key))
    assert versions_with_name() == 0
    reopen(counter, backup)
    assert versions_with_name() > 0
    keep_erasure_lists(counter.store, lists)
    assert versions_with_name() == 0
    await job_of(counter).poll()
    reopen(counter)
    assert (versions_with_name(), problems(counter)) == (0, [])


@pytest.mark.parametrize("backup_is", ["from before encryption", "encrypted", "of the pending registration"])
async def test_a_restored_ledger_hides_an_erased_person_at_once_and_erases_again(counter, tmp_path, backup_is) -> None:
    lists = [tmp_path / "erasures"]
    keep_erasure_lists(counter.store, lists)
    if backup_is != "from before encryption":
        await start(counter)
    await counter.register()
    pending = copy_of(counter, tmp_path / "pending")
    await counter.set_pin(await counter.show_id())
    account, opened = counter.account(), copy_of(counter, tmp_path / "opened")
    await start(counter)
    await erase(counter, account)
    reopen(counter, pending if backup_is == "of the pending registration" else opened)
    assert (await counter.registration()).name == NAME
    keep_erasure_lists(counter.store, lists)
    assert ((await counter.registration()).name, counter.leader.view.parties.name_of(account)) == ("", "")
    await start(counter)
    await job_of(counter).poll()
    assert counter.store.personal.undone == ([], [])
    reopen(counter)
    assert ((await counter.registration()).name, counter.leader.view.parties.name_of(account)) == ("", "")
    assert problems(counter) == []


async def test_an_account_number_that_a_restore_gave_to_another_person_is_not_erased(counter, tmp_path) -> None:
    lists = [tmp_path / "erasures"]
    keep_erasure_lists(counter.store, lists)
    await start(counter)
    backup = copy_of(counter, tmp_path / "backup")
    account = await counter.join()
    await erase(counter, account)
    reopen(counter, backup)
    counter.wait(60)
    assert await counter.join("34567890", OTHER_PHONE, name="Baraka Otieno") == account
    keep_erasure_lists(counter.store, lists)
    await job_of(counter).poll()
    assert counter.store.profile(account).name == "Baraka Otieno"


async def test_a_node_without_a_list_writes_it_from_its_ledger(counter, tmp_path) -> None:
    await start(counter)
    account = await counter.join()
    await erase(counter, account)
    reopen(counter)
    keep_erasure_lists(counter.store, [tmp_path / "erasures"])
    assert [one.account_number for one in read_erasures(tmp_path / "erasures")] == [account]


def test_a_line_that_a_crash_cut_short_does_not_damage_the_next(tmp_path) -> None:
    path, first, second = tmp_path / "erasures", Erasure(b"a" * 16, 7, 123456), Erasure(b"1" * 16, 8, 654321)
    append_erasures(path, [first])
    whole = path.read_bytes()
    for size in range(len(whole) - 1):
        path.write_bytes(whole[:size])
        append_erasures(path, [second])
        assert read_erasures(path) == {second}
