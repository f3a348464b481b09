"""A new master key takes over every customer key, whatever interrupts it."""

from __future__ import annotations

import asyncio

import pytest
from kibubu.raft.v1 import raft_pb2

from node.jobs import personal_data
from node.products.customers.records import CustomerStates
from node.service.settings.key_checks import MasterKeyCheck
from node.service.settings.key_files import KeyFileError
from node.storage.books.ledger_db import copy_ledger
from tests.service.encryption.steps import NAME, command, copy_of, new_account, problems, reopen, submit
from tests.service.encryption.test_jobs import job_of, start
from tests.service.one_node import MASTER_KEY
from tests.service.products.customers.counter import ID_NUMBER

BOTH = MASTER_KEY, b"n" * 32


@pytest.fixture
async def account(counter) -> int:
    """A customer in an encrypted ledger, whose node has restarted with a new master key."""
    await start(counter)
    await job_of(counter).poll()
    number = await counter.join()
    reopen(counter, master_keys=BOTH)
    return number


def names(counter) -> list[str]:
    return [counter.store.profile(number + 1).name for number in range(counter.store.accounts_total)]


def opened_by(counter, keys) -> int:
    """Return how many accounts have a key that these keys can unwrap."""
    store = counter.store
    ids = (store.personal.key_id_of_account(store.personal.keys, one + 1) for one in range(store.accounts_total))
    return sum(keys.unwrap(store.customer_key(one)) is not None for one in ids)


async def test_the_old_key_opens_nothing_afterwards_and_no_answer_changes(counter, account) -> None:
    opening = new_account(counter, "Not Yet On Disk")
    opened = await submit(counter, opening)
    old, before = counter.store.personal.keys, names(counter)
    assert opened_by(counter, old) == len(before)
    assert not await start(counter, all_have_it=False)
    assert await start(counter)
    assert counter.store.personal.is_rotating()
    await job_of(counter).poll()
    reopen(counter, master_keys=BOTH[1:])
    assert (opened_by(counter, old), names(counter), counter.store.personal.is_rotating()) == (0, before, False)
    assert CustomerStates(counter.leader.view).holders_of(ID_NUMBER) == [account]
    assert (await submit(counter, opening)).account_number == opened.account_number
    assert problems(counter) == []
    reopen(counter)
    with pytest.raises(KeyFileError, match="holds the key"):
        MasterKeyCheck(counter.store, None).check()


@pytest.mark.parametrize(("but_apply", "keys"), [(False, BOTH), (True, BOTH), (True, (*BOTH, b"3" * 32))])
async def test_a_new_leader_finishes_an_interrupted_rotation(counter, account, monkeypatch, but_apply, keys) -> None:
    monkeypatch.setattr(personal_data, "STEP_MAX", 3)
    old, before = counter.store.personal.keys, names(counter)
    await start(counter)
    counter.node.immediate = False
    first = asyncio.create_task(job_of(counter).poll())
    for _ in range(2):
        await counter.node.until_waiting()
        counter.node.apply_next()
    await counter.node.until_waiting()
    counter.node.lose_next(but_apply=but_apply)
    await first
    counter.node.immediate = True
    reopen(counter, master_keys=keys)
    await start(counter)
    assert 0 < opened_by(counter, old) < len(before)
    assert names(counter) == before
    await job_of(counter).poll()
    reopen(counter, master_keys=keys)
    assert (opened_by(counter, old), names(counter), problems(counter)) == (0, before, [])


async def test_a_key_that_is_erased_while_it_is_rewrapped_stays_destroyed(counter, account) -> None:
    await start(counter)
    keys = counter.store.personal.keys
    key_id = counter.store.personal.key_id_of_account(keys, account)
    late = [(key_id, keys.rewrap(counter.store.customer_key(key_id)))]
    await submit(counter, command(counter, erase_account=raft_pb2.EraseAccount(account_number=account)))
    await counter.leader.admission.submit(commands=[new_account(counter)], rewrapped_keys=late)
    assert (counter.store.customer_key(key_id), names(counter)[-1], problems(counter)) == (b"", NAME, [])


async def test_a_later_backup_has_no_remains_of_the_old_wrapped_keys(counter, account, tmp_path) -> None:
    store = counter.store
    for _ in range(5):  # Each checkpoint reuses the page buffers of the previous one.
        await counter.leader.admission.submit(commands=[new_account(counter) for _ in range(100)])
        store.checkpoint(wait=True)
    old = {store.customer_key(one) for page in store.customer_key_ids(100) for one in page}
    await start(counter)
    await job_of(counter).poll()
    store.close()
    copy_ledger(store.database.folder, tmp_path)
    content = (tmp_path / "data.mdb").read_bytes()
    assert (len(old) > 500, sum(one in content for one in old)) == (True, 0)


async def test_a_backup_from_before_the_rotation_is_restored_and_rotated_again(counter, account, tmp_path) -> None:
    old, backup = counter.store.personal.keys, copy_of(counter, tmp_path / "backup")
    for folder in (None, backup):
        reopen(counter, folder, BOTH)
        MasterKeyCheck(counter.store, None).check()
        assert counter.store.profile(account).name == NAME
        assert await start(counter)
        await job_of(counter).poll()
        assert opened_by(counter, old) == 0
