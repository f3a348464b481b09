"""Restoring an older copy from a real restic repository repeats the erasures that only a newer copy knows."""

import shutil
from contextlib import closing
from dataclasses import replace

import pytest

from kibubu_shared.process.restic import Restic
from node.backups.restoring import plan_restore, restore_copy
from node.jobs.personal_data import PersonalDataJob, keep_erasure_lists
from node.storage.data_folder import open_data_folder
from node.storage.erasure_list import ERASURES
from tests.backups.repository import use_new_repository
from tests.backups.sites import empty_site, stored
from tests.service.encryption.steps import NAME, erase, problems, reopen
from tests.service.one_node import MASTER_KEY
from tests.service.products.customers.counter import OTHER_PHONE, Counter
from tests.service.town import Town


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("restic"), reason="restic is not installed")
async def test_a_new_host_erases_again_whom_a_newer_copy_has_erased(tmp_path, monkeypatch, clock):
    use_new_repository(tmp_path / "store", monkeypatch)
    lost, new = empty_site(tmp_path / "lost", Restic()), empty_site(tmp_path / "new", Restic())
    counter = Counter(Town(lost.data_folder / "ledger"))

    def store_copy():
        counter.store.close()  # LMDB lets a process open a ledger only once.
        copy = stored(lost)
        reopen(counter, lost.data_folder / "ledger")
        keep_erasure_lists(counter.store, [lost.data_folder / ERASURES])
        return copy

    counter.node.encrypt()
    erased, other = await counter.join(), await counter.join("34567890", OTHER_PHONE, name="Baraka Otieno")
    older = store_copy()
    await erase(counter, erased)
    store_copy()

    restore_copy(new, plan_restore(new, older.id, joins=False))
    data = open_data_folder(new.data_folder, replace(new.config, master_keys=(MASTER_KEY,)), alone=False)
    with closing(data.log), closing(data.store):
        assert data.store.profile(erased).name == NAME  # The copy itself still has the customer's key.
    reopen(counter, new.data_folder / "ledger")
    keep_erasure_lists(counter.store, [new.data_folder / ERASURES])
    await PersonalDataJob(counter.store, counter.leader.admission).poll()
    reopen(counter)  # Without the list, so that only the ledger's own erasure can hide the name.
    with closing(counter.store):
        assert (counter.store.profile(erased).name, counter.store.profile(other).name) == ("", "Baraka Otieno")
        assert problems(counter) == []
