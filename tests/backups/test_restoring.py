"""A restore says what it loses, and never begins where receipts were given before."""

from contextlib import closing
from pathlib import Path

import pytest

from kibubu_shared.process.restic import BackupError
from node.backups.restoring import plan_restore, restore_copy
from node.storage.data_folder import open_data_folder
from node.storage.manifest import LAST_CHECKED_BACKUP, end_of
from node.storage.snapshot_files import SnapshotError
from tests.backups.sites import empty_site, go_on, running, stored


def restored(site, copy_id="latest", *, joins=False):
    return restore_copy(site, plan_restore(site, copy_id, joins=joins))[0]


def start(site):
    data = open_data_folder(site.data_folder, site.config, alone=False)
    with closing(data.log), closing(data.store):
        return data.store.applied_position, data.store.chain_hash


def test_it_says_what_is_lost_and_keeps_the_data_of_before(site):
    old = stored(site)
    go_on(site, hour=1)
    newer = stored(site)
    go_on(site, hour=2)
    plan = plan_restore(site, old.id, joins=False)
    assert plan.loss.splitlines() == [
        "The backup ends at 2026-11-24 06:00:00 UTC, 5 h 0 min ago. Every later payment is lost.",
        f"Copy {newer.id} continues until 2026-11-24 07:00:00 UTC, with at least 1 more transfer.",
        "The ledger of n1 continues until 2026-11-24 08:00:00 UTC, with at least 2 more transfers.",
    ]
    before = end_of(site.data_folder / "ledger")
    _, aside = restore_copy(site, plan)
    assert end_of(aside / "ledger") == before
    assert not (site.data_folder / LAST_CHECKED_BACKUP).exists()
    with pytest.raises(BackupError, match=f"the newest copy, {newer.id}, holds payments that the restore of"):
        plan_restore(site, "latest", joins=False)
    assert "brings back payments" in plan_restore(site, newer.id, joins=False).loss


def test_the_same_copy_twice_on_new_hosts_uses_no_position_again(site, tmp_path, clock):
    def positions_of_a_busy_minute(first):
        return set(range(first, first + 60 * 8_000))

    given = positions_of_a_busy_minute(stored(site).position)
    for attempt in ("first", "second"):
        one, other = (empty_site(tmp_path / attempt / node, site.store, node) for node in ("n1", "n2"))
        with pytest.raises(BackupError, match=r"no restore to join|is over for n2"):
            restored(other, joins=True)
        assert restored(one) == restored(other, joins=True)
        assert start(one) == start(other)
        anew = positions_of_a_busy_minute(start(one)[0])
        assert not anew & given
        given |= anew
        clock.now_s += 60
    assert stored(one).generation == str(site.catalog().generations[0])
    with pytest.raises(BackupError, match="is over for n3"):
        restored(empty_site(tmp_path / "late", site.store, "n3"), joins=True)


def test_a_new_host_whose_clock_is_before_the_last_restore_is_refused(site, tmp_path, clock):
    stored(site)
    restored(site)
    clock.now_s -= 3_600
    with pytest.raises(BackupError, match="receipt codes could be issued twice"):
        restored(empty_site(tmp_path / "new", site.store))


def test_a_running_node_is_not_restored(site):
    stored(site)
    with running(site), pytest.raises(BackupError, match="n1 is still running"):
        restored(site)


def test_after_half_a_move_the_node_waits_for_the_next_restore(site, monkeypatch, clock):
    stored(site)
    rename = Path.rename
    with monkeypatch.context() as patched:
        patched.setattr(Path, "rename", lambda path, to: rename(path / "none" if path.name == "raft" else path, to))
        with pytest.raises(FileNotFoundError):
            restored(site)
    with pytest.raises(SnapshotError, match="a restore broke off"):
        start(site)
    clock.now_s += 1
    assert restored(site).position == start(site)[0]


def test_a_rehearsal_on_the_real_store_does_not_become_the_latest(site, tmp_path, clock):
    stored(site)
    rehearsal = empty_site(tmp_path / "rehearsal", site.store)
    restored(rehearsal)
    start(rehearsal)
    clock.now_s += 86_400
    stale = stored(rehearsal)
    go_on(site, hour=20)
    real = stored(site)
    with pytest.raises(BackupError, match=f"the ledger of copy {real.id} kept running"):
        plan_restore(site, "latest", joins=False)
    assert f"Copy {real.id} continues until" in plan_restore(rehearsal, stale.id, joins=False).loss
