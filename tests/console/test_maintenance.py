"""Moving the records to PostgreSQL, backing them up and restoring them."""

import json
import os
import shutil
import subprocess
import time
from contextlib import closing
from types import SimpleNamespace

import pytest
from click.testing import CliRunner
from prometheus_client import CollectorRegistry

from cluster.commands.console import backup_records, confirm_users, import_records
from console import maintenance
from console.access.audit_log import AuditLog, verify
from console.database import transfer
from console.database.columns import Text
from console.database.tables import bank, compliance, metadata
from console.records import Records
from console.state import AppState
from tests.backups.repository import files_in, flip_byte, use_new_repository
from tests.console.access.invited import is_inside
from tests.console.conftest import database_table
from tests.console.database.released import released_file

LOCKED = {"logins": [], "disabled_users": [("*", "")]}


@pytest.fixture
def database_settings(place):
    return database_table(place)


@pytest.fixture
def config(config_file, database_settings):
    (file := config_file.with_name("own.toml")).write_text(config_file.read_text() + database_settings)
    return file


@pytest.fixture
def run(config, capsys):
    def call(*words):
        code = maintenance.main(["--config", str(config), *map(str, words)])
        printed = capsys.readouterr()
        return printed.err if code else json.loads(printed.out)

    return call


@pytest.fixture
def released(tmp_path):
    (folder := tmp_path / "released").mkdir()
    released_file(folder)
    return folder / "console.sqlite"


def contents(place):
    with closing(Records(place)) as records, records.reading() as db:
        return {name: sorted(db.execute(table.select()).all(), key=repr) for name, table in metadata.tables.items()}


def test_a_released_file_is_imported_whole_and_stays_as_it_is(run, released, place):
    before = released.read_bytes()
    counts = run("import", released)["rows"]
    assert released.read_bytes() == before
    assert contents(place) == (migrated := contents(released.parent)) | LOCKED
    assert counts["trail"] == len(migrated["trail"]) >= 2


@pytest.mark.parametrize("is_stale", [False, True])
def test_a_move_to_postgresql_locks_nobody_out_unless_the_file_is_stale(config_file, postgres_place, is_stale):
    (file := config_file.with_name("moved.toml")).write_text(config_file.read_text() + database_table(postgres_place))
    (folder := (config := maintenance.load_config(file)).file.data_dir).mkdir(exist_ok=True)
    released_file(folder)
    if is_stale:
        os.utime(folder / "console.sqlite", (0, 0))
    assert maintenance.take_in(config, folder / "console.sqlite")["is_locked"] == is_stale


def test_new_rows_follow_the_imported_ones_and_a_repeated_import_changes_nothing(run, released, place):
    run("import", released)
    with closing(Records(place)) as records:
        AuditLog(records, int).add("amina", "care", "looked")
        assert verify(records, []).problems == []
        with records.transaction() as db:
            line = dict(db.execute(bank.bank_lines.select().where(bank.bank_lines.c.number == 2)).mappings().one())
            del line["number"]
            assert db.scalar(bank.bank_lines.insert().values(line).returning(bank.bank_lines.c.number)) == 3
    before = contents(place)
    assert run("import", released)["was_imported_before"]
    assert contents(place) == before


def test_a_file_that_was_used_after_its_import_is_refused(run, released, place):
    run("import", released)
    with closing(Records(released.parent)) as records:
        AuditLog(records, int).add("amina", "care", "looked")
    before = contents(place)
    assert "already has other records" in run("import", released)
    assert contents(place) == before


def test_an_import_that_loses_a_row_keeps_nothing_and_can_be_repeated(run, released, place, monkeypatch):
    before, count, counted = contents(place), transfer._count, []

    def planted(db, table):
        counted.append(table.name)
        return count(db, table) - (counted[-2:] == ["trail", "trail"])

    with monkeypatch.context() as changed:
        changed.setattr(transfer, "_count", planted)
        assert "rows arrived" in run("import", released)
    assert contents(place) == before
    assert not run("import", released)["was_imported_before"]


@pytest.mark.parametrize("content", [None, b"", b"rubbish " * 100])
def test_a_file_without_records_is_refused(run, tmp_path, content):
    if content is not None:
        (tmp_path / "file").write_bytes(content)
    assert "is not a readable console.sqlite" in run("import", tmp_path / "file")


def test_a_backup_restores_logins_and_the_audit_log_but_no_session(run, served, invite, tmp_path):
    assert is_inside(invite(served).begin().client)
    run("backup", copy := tmp_path / "copy.sqlite")
    assert copy.stat().st_mode & 0o077 == 0
    assert "exists already" in run("backup", copy)
    (restored := tmp_path / "restored").mkdir()
    with closing(Records(restored)) as records:
        transfer.import_file(copy, records)
    (tmp_path / "copied").mkdir()
    copy.rename(tmp_path / "copied" / "console.sqlite")
    assert contents(restored) == contents(served.parts.config.place) | LOCKED == contents(tmp_path / "copied")


def test_after_a_restore_nobody_logs_in_until_the_users_are_confirmed_on_the_host(run, served, invite):
    leaver, amina = invite(served, "leaver", "operations").begin(), invite(served).begin()
    of_business = invite(served, "baraka", "business")
    run("lock")
    assert "no user named leever" in run("confirm-users", "--disable=leever")
    shown = run("confirm-users", "--disable=leaver", "--dry-run")
    assert shown["users"].keys() & {"amina", "baraka", "leaver"} == {"amina", "baraka"}
    assert "must confirm its users" in of_business.open_invitation()
    assert not is_inside(leaver.log_in())
    assert run("confirm-users", "--disable=leaver") == shown == run("confirm-users")
    assert [is_inside(one) for one in (amina.client, leaver.log_in(), amina.log_in())] == [False, False, True]


def test_a_backup_neither_creates_nor_migrates_the_records(run, place, tmp_path, database_settings):
    if not database_settings:
        assert "does not exist" in run("backup", tmp_path / "copy")
        released_file(place)
    assert "start the console" in run("backup", tmp_path / "copy")


@pytest.mark.long
@pytest.mark.skipif(shutil.which("restic") is None, reason="restic is not installed")
def test_the_timed_backup_is_restored_from_restic(run, released, place, tmp_path, monkeypatch):
    monkeypatch.setenv("RESTIC_REPOSITORY", str(tmp_path / "repository"))
    monkeypatch.setenv("RESTIC_PASSWORD", "password")
    run("import", released)
    assert "restic backup" in run("store")
    use_new_repository(tmp_path / "repository", monkeypatch)
    assert run("store")["rows"]["factors"] == 1
    dump = ["restic", "--no-cache", "dump", "latest", "/console.sqlite"]
    (restored := tmp_path / "restored").mkdir()
    (restored / "console.sqlite").write_bytes(subprocess.run(dump, check=True, capture_output=True).stdout)
    assert contents(restored) == contents(place) | {"last_backup": []}


@pytest.mark.long
@pytest.mark.skipif(shutil.which("restic") is None, reason="restic is not installed")
def test_the_timed_backup_removes_the_lock_of_a_killed_prune(run, released, tmp_path, monkeypatch):
    repository = use_new_repository(tmp_path / "repository", monkeypatch, locked_at_s=0)
    monkeypatch.setattr("kibubu_shared.process.restic.LOCKED_PAUSE_S", 0)
    with pytest.raises(maintenance.restic.StoreLockedError):
        maintenance.restic.run("backup", "--stdin", text="any")
    run("import", released)
    assert run("store")["rows"]
    assert not any((repository / "locks").iterdir())


@pytest.mark.long
@pytest.mark.skipif(shutil.which("restic") is None, reason="restic is not installed")
def test_the_timed_backup_expires_the_backups_of_earlier_containers(run, released, tmp_path, monkeypatch):
    def restic(*words):
        return subprocess.run(["restic", "--no-cache", *words], input=b"old", check=True, capture_output=True).stdout

    use_new_repository(tmp_path / "repository", monkeypatch)
    run("import", released)
    options = ("--stdin", "--stdin-filename=console.sqlite", "--tag=kibubu-console")
    for minute, host in enumerate(("oldest", "replaced", "last-of-its-hour")):
        restic("backup", *options, f"--host={host}", f"--time=2020-01-01 00:0{minute}:00")
    run("store")
    hosts = {snapshot["hostname"] for snapshot in json.loads(restic("snapshots", "--json"))}
    assert "last-of-its-hour" in hosts
    assert "replaced" not in hosts


@pytest.mark.long
@pytest.mark.skipif(shutil.which("restic") is None, reason="restic is not installed")
@pytest.mark.parametrize("place", ["sqlite"], indirect=True)
def test_damage_to_an_old_backup_fails_every_run_from_the_next_day_until_it_is_repaired(
    run, released, place, tmp_path, monkeypatch
):
    folder, restic = use_new_repository(tmp_path / "repository", monkeypatch), maintenance.restic
    monkeypatch.setattr(maintenance, "time", clock := SimpleNamespace(time_ns=lambda: 86_400 * 10**9, time=time.time))
    run("import", released)
    restic.run("backup", "--stdin", "--tag=kibubu-console", "--time=2020-01-01 00:00:00", text=os.urandom(999).hex())
    (old,), pack = restic.Restic().snapshots(), files_in(folder / "data")[-1]
    assert run("store")["rows"]
    flip_byte(pack)
    assert run("store")["rows"]

    before, clock.time_ns = contents(place)["last_backup"], lambda: 2 * 86_400 * 10**9
    for _ in range(2):
        assert f"these backups cannot be read: {old.id};" in run("store")
    flip_byte(files_in(folder / "index")[0])
    assert "#repair-the-repository" in run("store")
    assert contents(place)["last_backup"] == before

    for words in (["rebuild-index"], ["forget", old.id], ["prune", "--max-unused", "0"]):
        restic.run(*words)
    assert run("store")["rows"]
    assert (contents(place)["last_backup"] > before, restic.Restic().check()) == (True, "")


@pytest.fixture
def repository(monkeypatch):
    def run(command, *_, folder=None, output=None, **__):
        fake.commands.append(command)
        if command == "backup":
            fake.content = (folder / "console.sqlite").read_bytes()
        elif command == "dump":
            os.write(output, fake.content + fake.damage)
        if command == fake.failing:
            raise maintenance.restic.ResticError(f"restic {command}: a pack is missing")
        return SimpleNamespace(stdout='{"snapshot_id": "ab"}' if command == "backup" else "[]", stderr="")

    fake = SimpleNamespace(commands=[], damage=b"", failing="")
    monkeypatch.setattr(maintenance.restic, "run", run)
    return fake


def test_only_a_backup_that_can_be_read_back_counts_and_expires_others(run, released, config, repository):
    run("import", released)
    with closing(AppState(maintenance.load_config(config), registry := CollectorRegistry())):
        repository.damage, began_s = b"!", time.time()
        assert "differs from what was uploaded" in run("store")
        assert registry.get_sample_value("kibubu_review_backup_timestamp_seconds") == 0
        assert "forget" not in repository.commands
        repository.damage, repository.failing = b"", "forget"
        assert "a pack is missing" in run("store")
        assert registry.get_sample_value("kibubu_review_backup_timestamp_seconds") == 0
        repository.failing = ""
        run("store")
        assert began_s < registry.get_sample_value("kibubu_review_backup_timestamp_seconds") < time.time()


def test_the_timed_backup_deletes_nothing_from_an_append_only_repository(run, released, repository, monkeypatch):
    run("import", released)
    monkeypatch.setenv("KIBUBU_APPEND_ONLY", "yes")
    assert "must be true or false" in run("store")
    monkeypatch.setenv("KIBUBU_APPEND_ONLY", "true")
    run("store")
    assert repository.commands == ["backup", "dump", "snapshots", "check"]


@pytest.mark.parametrize(
    "table", [compliance.compliance_trail, compliance.case_alerts, compliance.sanctions_imports], ids=str
)
def test_a_backup_with_newer_compliance_work_does_not_count_as_imported(run, released, table):
    add_row(released, table, 1)
    run("import", released)
    add_row(released, table, 2)
    refusal = run("import", released)
    assert "already has other records" in refusal
    assert table.name not in refusal, "no command may reveal a case"


def add_row(file, table, number):
    row = {one.name: str(number) if isinstance(one.type, Text) else number for one in table.c}
    with closing(Records(file.parent)) as records, records.transaction() as db:
        db.execute(table.insert(), row | ({"hash": bytes([number])} if "hash" in row else {}))


@pytest.mark.long
def test_the_commands_report_what_they_did(config, released, tmp_path):
    def said(command, path):
        return CliRunner().invoke(command, [str(path), "--config", str(config)]).output

    assert "Imported" in said(import_records, released)
    assert "can log in" in said(confirm_users, "--yes")
    assert "Wrote" in said(backup_records, tmp_path / "copy")
    assert "imported before" in said(import_records, tmp_path / "copy")
    assert "exists already" in said(backup_records, tmp_path / "copy")
