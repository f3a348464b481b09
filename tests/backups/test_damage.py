"""Damage in the store is found, reported and repaired. The store is a real restic repository in a folder."""

import os
import random
import shutil
import subprocess
import time
from types import SimpleNamespace

import pytest
from prometheus_client import CollectorRegistry

from kibubu_shared.process.restic import LOCKED_PAUSE_S, LOCKED_TRIES_MAX, BackupError, Restic, StoreLockedError
from node.backups.__main__ import run_timed_backup
from node.backups.catalog import LATEST, Catalog, Copy, Restore, Retention, Upload, damage_tag_of, tag_of
from node.backups.maintenance import check_store, is_check_due, repair_store
from node.service.rpc.metrics import StorageCollector
from node.storage.disk.free_space import FreeBytes, SpaceLevel
from tests.backups.repository import files_in, flip_byte, use_new_repository
from tests.backups.sites import empty_site, go_on, running, site_with_people, stored

needs_restic = pytest.mark.skipif(not shutil.which("restic"), reason="restic is not installed")


@pytest.fixture
def repository(tmp_path, monkeypatch):
    return use_new_repository(tmp_path / "store", monkeypatch)


def truncate(path):
    path.chmod(0o600)
    os.truncate(path, 100)


def damage_metric(site, name="kibubu_backup_store_damaged"):
    registry = CollectorRegistry()
    registry.register(StorageCollector(SimpleNamespace(free=FreeBytes(7, 8, 9), room=SpaceLevel.LOW), site.data_folder))
    return registry.get_sample_value(name)


def timed_backup(site, **environment):
    with running(site):
        run_timed_backup(site, environment)


def repair(site):
    with running(site):
        return repair_store(site)


@pytest.mark.long
@needs_restic
def test_backups_succeed_again_after_repair_of_a_shared_chunk(repository, tmp_path, clock):
    site = site_with_people(tmp_path / "host", Restic())
    timed_backup(site)
    (first,) = site.catalog().copies
    for pack in files_in(repository / "data"):
        flip_byte(pack)

    with pytest.raises(BackupError, match=rf"damaged copies \({first.id}\): run `kibubu backups repair`"):
        timed_backup(site)
    assert damage_metric(site) == 1

    assert repair(site) == [first.id]
    timed_backup(site)
    assert (len(site.catalog().copies), damage_metric(site), site.store.check()) == (1, 0, "")


@pytest.mark.long
@needs_restic
@pytest.mark.parametrize("damage", [os.unlink, truncate])
def test_repair_keeps_readable_copies_and_the_record_of_restores(repository, tmp_path, damage):
    site = empty_site(tmp_path / "host", Restic())

    def upload(position):
        (tmp_path / "ledger").mkdir(exist_ok=True)
        (tmp_path / "ledger" / "data").write_bytes(random.Random(position).randbytes(10_000 * position))
        copy_id = site.store.upload(tmp_path / "ledger", tag_of(Upload("test", "n1")))
        return Copy("test", "n1", copy_id, "origin", "", 0, position, position, 0)

    good = upload(1)
    intact = files_in(repository / "data")
    bad, restore = upload(2), Restore("test", "n1", good.id, "", 0)
    for record in (good, bad, restore):
        site.store.note(tag_of(record))
    for pack in set(files_in(repository / "data")) - set(intact):
        damage(pack)
    flip_byte(files_in(repository / "index")[0])

    with pytest.raises(BackupError, match="are now marked as damaged"):
        repair(site)
    assert repair(site) == [bad.id]
    catalog = site.catalog()
    assert (catalog.copies, catalog.restores, site.store.check()) == ([good], [restore], "")


@pytest.mark.long
@needs_restic
def test_a_backup_waits_until_the_lock_of_a_prune_that_was_killed_elsewhere_expires(tmp_path, monkeypatch, clock):
    expiry_s = 30 * 60
    assert expiry_s < (LOCKED_TRIES_MAX - 2) * LOCKED_PAUSE_S  # The last attempt to unlock comes after this time.
    monkeypatch.setattr("kibubu_shared.process.restic.LOCKED_PAUSE_S", 0.2)
    site, expires_at_s = site_with_people(tmp_path / "host", Restic()), int(time.time()) + 3
    use_new_repository(tmp_path / "store", monkeypatch, locked_at_s=expires_at_s - expiry_s)
    timed_backup(site)
    assert time.time() > expires_at_s
    assert len(site.catalog().copies) == 1


@pytest.mark.long
@needs_restic
def test_a_damaged_index_and_a_failure_to_prune_are_reported_until_they_are_repaired(repository, tmp_path, clock):
    def fails(reason):
        with pytest.raises(BackupError, match=reason):
            timed_backup(site)
        assert damage_metric(site, "kibubu_backup_failed") == 1

    site = site_with_people(tmp_path / "host", Restic())
    timed_backup(site)
    flip_byte(files_in(repository / "index")[0])
    fails("kibubu backups repair")
    assert repair(site) == []
    (snapshot := repository / "snapshots" / ("ab" * 32)).write_bytes(bytes(100))
    fails("no old copy is removed while snapshot abababab cannot be read")
    snapshot.unlink()
    timed_backup(site)
    assert damage_metric(site, "kibubu_backup_failed") == 0


def test_timer_finds_damage_in_an_old_copy_when_the_check_is_due(site):
    timed_backup(site)
    (old,) = site.catalog().copies
    site.store.damaged.add(old.id)
    go_on(site, hour=1)
    timed_backup(site)
    assert damage_metric(site) == 0

    with pytest.raises(BackupError, match=rf"no old copy is removed .*{old.id}.*kibubu backups repair"):
        timed_backup(site, KIBUBU_CHECK_HOURS="0")
    assert (site.catalog().damaged, damage_metric(site)) == ({old.id}, 1)

    site.store.damaged.clear()
    timed_backup(site)
    assert (site.catalog().damage_notes, damage_metric(site)) == ({}, 0)


def test_latest_skips_a_damaged_copy(site):
    older = stored(site)
    go_on(site, hour=1)
    newer = stored(site)
    site.store.damaged.add(newer.id)
    catalog = check_store(site)
    assert (catalog.find(LATEST), catalog.find(newer.id)) == (older, newer)


def test_repair_keeps_a_copy_whose_read_failed_once(site, monkeypatch):
    copy, answers = stored(site), iter([False])
    monkeypatch.setattr(site.store, "can_read", lambda _: next(answers, True))
    assert (repair(site), site.catalog().copies) == ([], [copy])


def test_repair_deletes_no_good_copy_while_the_store_refuses_reads(site):
    good = stored(site)
    go_on(site, hour=1)
    bad = stored(site)
    site.store.damaged = {bad.id}
    check_store(site)

    site.store.damaged = set(site.store.tags)
    with pytest.raises(BackupError, match=rf"no copy was deleted: further copies cannot be read \({good.id}\)"):
        repair(site)
    site.store.damaged = {bad.id}
    assert (repair(site), site.catalog().copies, site.catalog().damaged) == ([bad.id], [good], set())


def test_repair_keeps_damaged_copies_while_the_node_is_not_running(site):
    copy = stored(site)
    site.store.damaged.add(copy.id)
    check_store(site)
    with pytest.raises(BackupError, match="no copy was deleted: n1 is not running"):
        repair_store(site)
    assert site.catalog().copies == [copy]


def test_damage_note_of_another_cluster_is_ignored(site):
    copy = stored(site)
    site.store.note(damage_tag_of("another", copy.id))
    assert Catalog(site.store.snapshots(), "test").outdated(Retention(), "n1") == []


@pytest.mark.parametrize(("age_hours", "is_due"), [(23, False), (25, True), (-1, True)])
def test_check_is_due_after_its_interval_or_a_step_back_of_the_clock(site, age_hours, is_due):
    check_store(site)
    then = time.time() - age_hours * 3_600
    os.utime(site.work_folder / "last-store-check", (then, then))
    assert is_check_due(site, 24) is is_due


def test_lock_is_recognised_by_its_exit_code(monkeypatch):
    monkeypatch.setattr(subprocess, "run", lambda command, **_: subprocess.CompletedProcess(command, 11, "", "busy"))
    with pytest.raises(StoreLockedError):
        Restic().snapshots()
