"""A copy counts once it came back from the store and was restored, and it is as old as its ledger."""

from contextlib import closing
from types import SimpleNamespace

import pytest
from prometheus_client import CollectorRegistry

from kibubu_shared.process.restic import BackupError
from node.backups.catalog import Retention
from node.backups.storing import remove_outdated, store_copy
from node.service.rpc.metrics import StorageCollector
from node.storage.books.verify import VerifyReport
from node.storage.disk.free_space import FreeBytes, SpaceLevel
from tests.backups.sites import START_S, empty_site, go_on, site_with_people, stored
from tests.service.one_node import OneNode


def reported_hours(site):
    registry = CollectorRegistry()
    registry.register(StorageCollector(SimpleNamespace(free=FreeBytes(7, 8, 9), room=SpaceLevel.LOW), site.data_folder))
    names = ("kibubu_backup_timestamp_seconds", "kibubu_backup_checked_timestamp_seconds")
    return {(registry.get_sample_value(name) - START_S) // 3_600 for name in names}


def test_the_fresh_upload_of_a_node_that_is_cut_off_is_old(site, tmp_path):
    cut_off = site_with_people(tmp_path / "cut off", site.store)
    go_on(site, hour=4)
    todays, stale = stored(site), stored(cut_off)
    assert site.catalog().copies == [todays, stale]
    assert (reported_hours(site), reported_hours(cut_off)) == ({4}, {0})


@pytest.mark.parametrize("reason", ["no route", "is damaged", "the uploaded ledger", "failed verification"])
def test_a_copy_that_fails_does_not_count(site, monkeypatch, reason):
    first = stored(site)
    go_on(site, hour=4)
    download = site.store.download

    def no_route(folder, tag):
        raise BackupError("no route")

    def damaged(snapshot_id, folder):
        download(snapshot_id, folder)
        data = (folder / "data.mdb").read_bytes()
        (folder / "data.mdb").write_bytes(data[:-1] + bytes([data[-1] ^ 1]))

    faults = {
        "no route": (site.store, "upload", no_route),
        "is damaged": (site.store, "download", damaged),
        "the uploaded ledger": (site.store, "download", lambda _, folder: download(first.id, folder)),
        "failed verification": ("node.backups.storing.LedgerStore.verify", lambda _: VerifyReport(problems=["a sum"])),
    }
    monkeypatch.setattr(*faults[reason])
    with pytest.raises(BackupError, match=reason):
        stored(site)
    assert (site.catalog().copies, reported_hours(site)) == ([first], {0})
    assert not (site.work_folder / "scratch").exists()
    assert remove_outdated(site, Retention())
    assert len(site.store.tags) == 2  # the first copy and its note


def test_a_stopped_or_empty_node_stores_nothing(site, tmp_path):
    with pytest.raises(BackupError, match="n1 is not running"):
        store_copy(site)
    joining = empty_site(tmp_path / "new", site.store)
    OneNode(joining.data_folder / "ledger").store.close()
    with pytest.raises(BackupError, match="is still empty"):
        stored(joining)
    assert not site.store.tags


def test_another_cluster_of_the_same_name_is_kept_out(site, tmp_path):
    ours = stored(site)
    twin = empty_site(tmp_path / "staging", site.store)
    node = OneNode(twin.data_folder / "ledger")
    with closing(node.store):
        node.account("msisdn", "254700000099")
        node.people()
    with pytest.raises(BackupError, match="another cluster that is also named 'test'"):
        stored(twin)
    assert site.catalog().copies == [ours]
