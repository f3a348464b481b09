"""Where the local cluster lives, and how one that release 0.1.0 left in an installation gets there."""

import errno
import fcntl
import itertools
import os
import shutil
import tomllib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

import pytest

from cluster import home_migration
from cluster.environment import default_home
from cluster.home import PROGRAM_FOLDER, HomeError
from kibubu_shared.admin.nodes import processes

LEDGER = "data/n1/ledger/data.mdb"


class Killed(BaseException):
    pass


class Upgraded:
    """An installation with the home of release 0.1.0 in it."""

    def __init__(self, folder):
        self.folder = folder
        self.old, self.new = folder / "site-packages" / ".kibubu", folder / "Wanjirũ" / "kibubu"
        config = f'data_dir = "{self.old}/data/n1"\n'
        files = {LEDGER: "money", "data/n1/raft/owner": "", "keys/pin.key": "key", "config/n1.toml": config}
        for name, text in files.items():
            (self.old / name).parent.mkdir(parents=True, exist_ok=True)
            (self.old / name).write_text(text)
        (self.old / "keys/pin.key").chmod(0o400)
        (self.old / "inside").symlink_to(self.old / "keys")
        (self.old / "outside").symlink_to("../../disk")

    def home(self):
        return default_home({"XDG_DATA_HOME": str(self.new.parent)}, self.old.parent)

    def assert_moves(self):
        assert self.home() == self.new == self.old.readlink()
        assert (self.new / LEDGER).read_text() == "money"
        assert (self.new / "keys/pin.key").stat().st_mode & 0o777 == 0o400
        assert tomllib.loads((self.new / "config/n1.toml").read_text())["data_dir"] == f"{self.new}/data/n1"
        assert (self.new / "inside").readlink() == self.new / "keys"
        assert (self.new / "outside").resolve() == self.folder / "disk"
        assert [*self.old.parent.iterdir(), *self.new.parent.iterdir()] == [self.old, self.new]
        assert {path.name for path in self.new.iterdir()} == {"data", "keys", "config", "inside", "outside"}

    def assert_stays(self, capsys, reason):
        assert self.home() == self.old
        assert (self.old / LEDGER).read_text() == "money"
        assert not list(self.new.parent.glob("*"))
        assert reason in capsys.readouterr().err


@pytest.fixture
def upgraded(tmp_path):
    return Upgraded(tmp_path)


@pytest.fixture
def two_disks(monkeypatch):
    rename = os.rename

    def within_a_disk(source, target):
        if Path(source).parent != Path(target).parent:
            raise OSError(errno.EXDEV, "Invalid cross-device link")
        rename(source, target)

    monkeypatch.setattr(os, "rename", within_a_disk)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=1 << 40))


@pytest.fixture(params=["one_disk", "two_disks"])
def any_disks(request):
    if request.param == "two_disks":
        request.getfixturevalue("two_disks")


def test_a_checkout_keeps_its_cluster(tmp_path):
    assert default_home({"XDG_DATA_HOME": str(tmp_path)}) == PROGRAM_FOLDER / ".kibubu"


@pytest.mark.parametrize("chosen", ["", "relative"])
def test_an_installation_takes_the_users_data_folder(tmp_path, chosen):
    home = default_home({"HOME": str(tmp_path), "XDG_DATA_HOME": chosen}, tmp_path / "site-packages")
    assert home == tmp_path / ".local/share/kibubu"
    assert not list(tmp_path.iterdir())


def test_it_is_moved_and_that_is_said_once(upgraded, any_disks, capsys):
    upgraded.assert_moves()
    assert f"It is in {upgraded.new} now" in capsys.readouterr().err
    upgraded.assert_moves()
    assert capsys.readouterr() == ("", "")


def test_commands_at_once_agree(upgraded, any_disks):
    with ThreadPoolExecutor(4) as pool:
        assert set(pool.map(lambda _: upgraded.home(), range(4))) == {upgraded.new}
    upgraded.assert_moves()


def killed_at(step, upgraded):
    """From this change of the disk on, none happens, so nothing is tidied up either. False if there are fewer."""
    changes = itertools.count()

    def mortal(function):
        def call(*arguments, **options):
            if next(changes) >= step:
                raise Killed
            return function(*arguments, **options)

        return call

    with pytest.MonkeyPatch.context() as patch:
        for name in ("rename", "replace", "symlink", "unlink", "rmdir", "mkdir", "fsync"):
            patch.setattr(os, name, mortal(getattr(os, name)))
        try:
            upgraded.home()
        except Killed:
            return True
    return False


def test_the_next_command_finishes_wherever_one_was_killed(tmp_path, any_disks, monkeypatch):
    monkeypatch.setattr(os, "fsync", lambda _: None)
    for step in itertools.count():
        upgraded = Upgraded(tmp_path / str(step))
        was_killed = killed_at(step, upgraded)
        upgraded.assert_moves()
        if not was_killed:
            break
    assert step > 10


def test_an_original_that_was_used_after_its_copy_arrived_is_kept(upgraded, two_disks, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(home_migration, "_finish", lambda *_: None)
        upgraded.home()
    (upgraded.old / LEDGER).write_text("later")
    with pytest.raises(HomeError, match="two clusters"):
        upgraded.home()
    assert (upgraded.old / LEDGER).read_text() == "later"


def test_nobody_guesses_between_two_ledgers(upgraded):
    (upgraded.new / "data").mkdir(parents=True)
    with pytest.raises(HomeError, match="two clusters"):
        upgraded.home()
    upgraded.new.rename(upgraded.folder / "away")
    upgraded.assert_moves()


def test_a_running_cluster_moves_once_it_is_down(upgraded, capsys):
    pid_file, folder = upgraded.old / "run" / "n1.json", upgraded.folder
    processes.start("n1", ["sleep", "600"], pid_file=pid_file, log_file=folder / "log", cwd=folder)
    try:
        upgraded.assert_stays(capsys, "`kibubu down && kibubu up` moves it")
    finally:
        processes.stop(pid_file)
    pid_file.parent.rmdir()
    upgraded.assert_moves()


def test_a_node_that_was_started_by_hand_holds_it_too(upgraded, capsys):
    with (upgraded.old / "data/n1/raft/owner").open() as owner:
        fcntl.flock(owner, fcntl.LOCK_EX)
        upgraded.assert_stays(capsys, "a process uses")


def test_it_needs_room_for_itself_and_to_grow(upgraded, two_disks, monkeypatch, capsys):
    disk = SimpleNamespace(free=0)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: disk)
    upgraded.assert_stays(capsys, "and 0 MiB are free")
    disk.free = sum(path.lstat().st_size for path in upgraded.old.rglob("*")) + home_migration.SPARE_BYTES_MIN - 1
    upgraded.assert_stays(capsys, "MiB are free")
    disk.free += 1
    upgraded.assert_moves()


def _fill_the_disk(*_, **__):
    raise OSError(errno.ENOSPC, "No space left on device")


@pytest.mark.parametrize(
    ("function", "stand_in", "reason"),
    [
        ("shutil.copyfile", _fill_the_disk, "No space left"),
        ("shutil.copyfile", lambda _, target, **__: Path(target).write_text("other"), "the copy differs"),
        ("os.geteuid", lambda: 54_321, "another user"),
        ("os.access", lambda *_: False, "read-only"),
        ("os.path.ismount", lambda path: path.name == "n1", "a disk is mounted"),
    ],
)
def test_what_cannot_move_is_used_where_it_is(upgraded, two_disks, monkeypatch, capsys, function, stand_in, reason):
    with monkeypatch.context() as patch:
        patch.setattr(function, stand_in)
        upgraded.assert_stays(capsys, reason)
    upgraded.assert_moves()


def test_an_operators_own_link_is_followed(upgraded, capsys):
    upgraded.old.symlink_to(upgraded.old.rename(upgraded.folder / "disk"))
    upgraded.assert_stays(capsys, f"KIBUBU_HOME={upgraded.folder}/disk")


def test_a_link_to_a_home_that_could_not_move_is_no_copy_of_it(upgraded, two_disks, monkeypatch, capsys):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=0))
    upgraded.assert_stays(capsys, "MiB are free")
    upgraded.new.symlink_to(upgraded.old)
    for _ in range(2):
        assert (upgraded.home() / LEDGER).read_text() == "money"
