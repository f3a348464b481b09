"""Hosts only add to an append-only store, and nothing that they add makes the pruning machine drop a protected copy."""

import json
import random
import shutil
import socket
import subprocess
import time
from contextlib import closing, contextmanager
from dataclasses import replace
from http.client import HTTPConnection
from urllib.parse import urlsplit

import pytest
from click.testing import CliRunner

from cluster.commands.backups import backups
from kibubu_shared.process.restic import UNREADABLE, BackupError, Restic, Snapshot
from node.backups.__main__ import run_pruning, run_timed_backup
from node.backups.catalog import Copy, Restore, Retention, Upload, damage_tag_of, tag_of
from node.backups.maintenance import ARRIVALS, Protection, check_store, prune, record_arrivals, repair_store
from tests.backups.repository import PASSWORD, cheapen_key
from tests.backups.sites import FolderStore, empty_site, go_on, running, site_with_people
from tests.ussd_edge.redis_servers import HOST, held_port

HOUR_S, DAY_S = 3_600, 86_400
BEGIN_S = 1_798_329_600 + 12 * HOUR_S  # 2026-12-27 12:00 UTC
PROTECTION = Protection(1, Retention(hours=2, days=3, months=1))


def add_copy(store, time_s: int, node: str = "n1") -> str:
    copy_id = store.note(tag_of(Upload("test", node)))
    store.note(tag_of(Copy("test", node, copy_id, "0a", "", 0, time_s, time_s * 10**9, 1)))
    return copy_id


@pytest.fixture
def pruner(tmp_path):
    return empty_site(tmp_path, FolderStore(tmp_path / "store"))


def run_at(pruner, now_s: int) -> list[str]:
    return prune(pruner, PROTECTION, 0, now_s)


def listed(pruner) -> set[str]:
    return {one.id for one in pruner.catalog().copies}


@pytest.mark.parametrize("is_attacked", [False, True])
def test_forged_copies_and_dates_shorten_no_protection(pruner, is_attacked):
    chance, real = random.Random(1), {}
    run_at(pruner, BEGIN_S - 1)
    for hour in range(10 * 24):
        now_s = BEGIN_S + hour * HOUR_S
        if is_attacked and hour % 4 == 0:
            add_copy(pruner.store, now_s + chance.randint(-400, 400) * DAY_S, chance.choice(["n1", "n2"]))
        real[hour] = add_copy(pruner.store, now_s)
        if is_attacked and hour % 4 == 0:  # A note that gives a real copy another date.
            pruner.store.note(tag_of(Copy("test", "n1", chance.choice([*real.values()]), "0a", "", 0, 1, 1, 1)))
        run_at(pruner, now_s)
    last_day, mornings, new_year = range(216, 240), (180, 181, 182, 204, 205, 206), (108, 109, 110)
    protected = {real[hour] for hour in (*last_day, *mornings, *new_year)}
    assert protected <= listed(pruner)
    assert len(listed(pruner) & {*real.values()}) < 2 * len(protected)
    if not is_attacked:  # The usual retention adds the last copy of a day.
        assert listed(pruner) == protected | {real[203]}
        assert len(pruner.store.tags) == 2 * len(listed(pruner))


def test_the_newest_copies_stay_when_no_more_arrive(pruner):
    copies = [add_copy(pruner.store, BEGIN_S + number) for number in range(5)]
    abandoned = pruner.store.note(tag_of(Upload("test", "n2")))
    assert run_at(pruner, BEGIN_S) == run_at(pruner, BEGIN_S + 30 * DAY_S) == []
    assert run_at(pruner, BEGIN_S + 999 * DAY_S) == [*copies[:2], abandoned]


def test_a_forged_note_cannot_have_the_record_of_a_restore_removed(pruner):
    copies = [add_copy(pruner.store, BEGIN_S + number) for number in range(5)]
    record = pruner.store.note(tag_of(Restore("test", "n1", copies[0], "20261227T120000Z-0123456789abcdef-2", 1)))
    pruner.store.note(tag_of(Copy("test", "n1", record, "0a", "", 0, 1, BEGIN_S * 10**9, 1)))
    run_at(pruner, BEGIN_S)
    assert run_at(pruner, BEGIN_S + 999 * DAY_S) == [copies[1]]


def test_a_forged_snapshot_with_a_real_ones_short_id_does_not_get_its_arrival_time(pruner):
    real = add_copy(pruner.store, BEGIN_S)
    run_at(pruner, BEGIN_S)
    pruner.store.tags[f"{real}ffff"] = tag_of(Upload("test", "n1"))
    seen = {one.full_id: arrival.seen_s for one, arrival in record_arrivals(pruner, BEGIN_S + DAY_S)}
    assert (seen[real], seen[f"{real}ffff"]) == (BEGIN_S, BEGIN_S + DAY_S)


def test_a_snapshot_that_was_unreadable_once_keeps_its_arrival_time(pruner, monkeypatch):
    readable, unreadable = Snapshot("0123abcd", "tag", "0123abcdffff"), Snapshot("0123abcd", UNREADABLE, "0123abcd")
    for day, snapshot in enumerate((readable, unreadable, readable)):
        monkeypatch.setattr(pruner.store, "snapshots", [snapshot].copy)
        ((_, arrival),) = record_arrivals(pruner, BEGIN_S + day * DAY_S)
    assert arrival.seen_s == BEGIN_S


def test_a_mistyped_cluster_id_is_not_taken_for_a_store_with_nothing_to_remove(pruner):
    assert run_at(pruner, BEGIN_S) == []
    pruner.store.note(tag_of(Upload("another", "n1")))
    with pytest.raises(BackupError, match="KIBUBU_CLUSTER_ID: the store has no snapshot of the cluster 'test'"):
        run_at(pruner, BEGIN_S)


def test_nothing_is_removed_after_damage_a_lost_record_or_a_step_back_of_the_clock(pruner):
    copies, later_s = [add_copy(pruner.store, BEGIN_S + number) for number in range(5)], BEGIN_S + 999 * DAY_S
    run_at(pruner, BEGIN_S)
    pruner.store.damaged = {copies[4]}
    with pytest.raises(BackupError, match="restic found errors"):
        run_at(pruner, later_s)
    with pytest.raises(BackupError, match="clock is earlier"):
        run_at(pruner, BEGIN_S)
    pruner.store.damaged = set()
    (pruner.work_folder / ARRIVALS).unlink()
    assert run_at(pruner, later_s) == []
    assert listed(pruner) == set(copies)


def test_only_the_pruning_machine_withdraws_marks_and_repairs(pruner, tmp_path):
    host = replace(empty_site(tmp_path / "host", pruner.store), is_append_only=True)
    good, bad = add_copy(pruner.store, BEGIN_S), add_copy(pruner.store, BEGIN_S + 1)
    pruner.store.note(damage_tag_of("test", good))
    pruner.store.damaged = {bad}
    assert check_store(host).damaged == {good, bad}
    with pytest.raises(BackupError, match="prune --repair"):
        repair_store(host)
    with pytest.raises(BackupError, match=rf"damaged copies \({bad}\)"):
        run_at(pruner, BEGIN_S)
    assert repair_store(pruner, has_node=False) == [bad]


@pytest.mark.parametrize("variable", ["KIBUBU_CLUSTER_ID", "KIBUBU_KEEP_ALL_DAYS"])
def test_a_bad_variable_is_named(tmp_path, variable):
    given = {} if variable == "KIBUBU_CLUSTER_ID" else {"KIBUBU_CLUSTER_ID": "test", variable: "0"}
    with pytest.raises(ValueError, match=variable):
        run_pruning("prune", tmp_path, given)


@contextmanager
def append_only_server(folder):
    with held_port() as port:
        command = ["rclone", "serve", "restic", "--append-only", "--cache-objects=false", "--config=/dev/null"]
        with subprocess.Popen([*command, f"--addr={HOST}:{port}", folder], stderr=subprocess.DEVNULL) as server:
            try:
                with socket.socket() as probe:
                    while probe.connect_ex((HOST, port)):
                        assert server.poll() is None
                        time.sleep(0.05)
                yield f"rest:http://{HOST}:{port}/"
            finally:
                server.terminate()


@pytest.mark.long
@pytest.mark.skipif(not (shutil.which("restic") and shutil.which("rclone")), reason="restic or rclone is not installed")
def test_with_a_real_append_only_server(tmp_path, monkeypatch, clock):
    folder, work, settings = tmp_path / "store", tmp_path / "pruning", tmp_path / "prune.env"
    settings.write_text(f"RESTIC_REPOSITORY={folder}\nRESTIC_PASSWORD='{PASSWORD}'\nKIBUBU_CLUSTER_ID=test\n")
    monkeypatch.setenv("RESTIC_PASSWORD", PASSWORD)
    host = replace(site_with_people(tmp_path / "host", Restic()), is_append_only=True)

    def command(name: str) -> str:
        result = CliRunner().invoke(backups, [name, f"--settings={settings}", f"--work={work}"])
        assert result.exit_code == 0, result.output
        return result.output

    with append_only_server(folder) as url:
        monkeypatch.setenv("RESTIC_REPOSITORY", url)
        host.store.create()
        cheapen_key(folder)
        host.store.note(tag_of(Upload("test", "n1")))  # An abandoned upload, which a host would otherwise remove.
        go_on(host, hour=1)
        with running(host):
            run_timed_backup(host, {})
        (copy,) = host.catalog().copies
        (snapshot,) = (folder / "snapshots").glob(f"{copy.id}*")
        # restic itself would retry the refused request for most of a minute.
        with closing(HTTPConnection(urlsplit(url.removeprefix("rest:")).netloc)) as connection:
            connection.request("DELETE", f"/snapshots/{snapshot.name}")
            assert connection.getresponse().status == 403
        assert command("arrivals").count("\n") == 3
        record = json.loads((work / ARRIVALS).read_text())
        record["snapshots"] = {key: {"after_s": 0, "seen_s": 1} for key in record["snapshots"]}  # Years pass.
        (work / ARRIVALS).write_text(json.dumps(record))
        assert "none" not in command("prune")
        assert len(host.store.snapshots()) == 2
        assert host.catalog().copies == [copy]
        assert host.store.can_read(copy.id)
