"""Moves the cluster that release 0.1.0 kept inside its installation to the user's data folder.

The new home appears in one atomic rename, with the file MOVED_FROM in it. Before the rename the old home is the valid
one; after it, any command finishes the move. No old copy is left, because nodes started from it would lack payments. A
symbolic link replaces it, so that release 0.1.0 still finds the ledger.
"""

from __future__ import annotations

import errno
import fcntl
import hashlib
import json
import os
import shlex
import shutil
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from cluster.home import MOVED_FROM, HomeError
from kibubu_shared.admin.command_name import command_name
from kibubu_shared.admin.nodes import processes

SPARE_BYTES_MIN = 1 << 30  # Nodes refuse payments when the disk is nearly full.


class _CannotMoveError(Exception):
    """The cluster cannot be moved now, and was not changed. The message gives the reason."""


def migrate_home(old: Path, new: Path, say: Callable[[str], None]) -> Path:
    """Move the cluster if needed and return the home to use: `new`, or `old` if it cannot move yet.

    Raises HomeError.
    """
    with ExitStack() as locks:
        try:
            _lock(old.parent, locks)
            if not (new / MOVED_FROM).exists():
                if old.resolve() == new.resolve() or not (old.is_symlink() or _has_cluster(old)):
                    return new
                _move(old, new, locks, say)
            _finish(new, say)
        except _CannotMoveError as reason:
            say(f"The ledger is in {old}, where a new environment would lose it. It cannot move to {new}: {reason}.")
            return old
        except OSError as error:
            raise HomeError(
                f"the move of {old} to {new} was interrupted: {error}. The next command continues it"
            ) from error
    return new


def _move(old: Path, new: Path, locks: ExitStack, say: Callable[[str], None]) -> None:
    if _has_cluster(new):
        raise _two_ledgers(old, new)
    try:
        _demand_movable(old, new)
        _demand_stopped(old, locks)
        new.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        _lock(new.parent, locks)  # Another installation's command may run at the same time.
        _write(old / MOVED_FROM, os.fsencode(old))
        try:
            old.rename(new.resolve())
        except OSError as error:
            if error.errno != errno.EXDEV:
                raise
            _copy(old, new.resolve(), say)
    except OSError as error:
        raise _CannotMoveError(str(error)) from error


def _demand_movable(old: Path, new: Path) -> None:
    if old.is_symlink():
        raise _CannotMoveError(f"it is a link; set KIBUBU_HOME={shlex.quote(str(old.resolve()))}")
    if old.stat().st_uid != os.geteuid():
        raise _CannotMoveError("it belongs to another user, whose next command moves it")
    if not os.access(old.parent, os.W_OK):
        raise _CannotMoveError("the installation is read-only")
    if new.exists() and any(new.iterdir()):
        raise _CannotMoveError("that folder contains other files")
    for path in (old, *old.rglob("*")):
        if path.is_dir() and os.path.ismount(path):
            raise _CannotMoveError(
                f"a disk is mounted at {path}; mount it outside the installation and set KIBUBU_HOME"
            )


def _demand_stopped(old: Path, locks: ExitStack) -> None:
    """Raise unless the cluster is stopped. Hold the nodes' folder locks, so that no node starts during the move."""
    if any(processes.find_process(path) for path in old.glob("**/run/*.json")):
        raise _CannotMoveError(f"its cluster is running; `{command_name()} down && {command_name()} up` moves it")
    for owner in old.glob("data/*/*/owner"):
        try:
            _lock(owner, locks, fcntl.LOCK_NB)
        except BlockingIOError:
            raise _CannotMoveError(f"a process uses {owner.parent}; stop it") from None


def _copy(old: Path, new: Path, say: Callable[[str], None]) -> None:
    arriving = new.with_name(f"{new.name}.arriving")
    shutil.rmtree(arriving, ignore_errors=True)
    needed_bytes = sum(path.lstat().st_size for path in old.rglob("*")) + SPARE_BYTES_MIN
    free_bytes = shutil.disk_usage(new.parent).free
    if free_bytes < needed_bytes:
        raise _CannotMoveError(f"it needs {needed_bytes >> 20:,} MiB there, and {free_bytes >> 20:,} MiB are free")
    say(f"Copying the ledger from {old} to {new} ...")
    try:
        arriving.mkdir(mode=0o700)
        shutil.copytree(old, arriving, symlinks=True, dirs_exist_ok=True)
        for path in (*arriving.rglob("*"), arriving):
            if not path.is_symlink():
                _sync(path)
        if _contents(arriving) != _contents(old):
            raise _CannotMoveError("the copy differs from the original")
        arriving.rename(new)
    finally:
        shutil.rmtree(arriving, ignore_errors=True)


def _finish(new: Path, say: Callable[[str], None]) -> None:
    """Finish a move. Every step is safe to repeat, because an earlier command may have been killed partway."""
    old = Path(os.fsdecode((new / MOVED_FROM).read_bytes()))
    if old.exists() and not old.is_symlink() and old.samefile(new):
        # After a failed move, somebody has linked or mounted the old home here. It is the only copy.
        (new / MOVED_FROM).unlink()
        return
    retired = old.with_name(f"{old.name}.moved")
    _sync(new.resolve().parent)
    if old.exists() and not old.is_symlink():
        if _contents(old) != _contents(new):
            raise _two_ledgers(old, new)
        old.rename(retired)
    if old.parent.exists() and not old.is_symlink():
        old.symlink_to(new)
        _sync(old.parent)
    if retired.exists():
        shutil.rmtree(retired)
    _correct_paths(old, new)
    (new / MOVED_FROM).unlink()
    say(f"The ledger was in {old}, where a new environment would have lost it. It is in {new} now.")


def _correct_paths(old: Path, new: Path) -> None:
    for path in (*new.glob("config/*.toml"), *new.glob("config/*.yml")):
        _write(path, path.read_bytes().replace(_as_configured(old), _as_configured(new)))
    for link in [path for path in new.rglob("*") if path.is_symlink() and path.suffix != ".writing"]:
        meant = Path(os.path.normpath(old / link.parent.relative_to(new) / link.readlink()))
        meant = new / meant.relative_to(old) if meant.is_relative_to(old) else meant
        if meant != Path(os.path.normpath(link.parent / link.readlink())):
            fresh = link.with_name(f"{link.name}.writing")
            fresh.unlink(missing_ok=True)
            fresh.symlink_to(meant)
            fresh.replace(link)


def _as_configured(folder: Path) -> bytes:
    """Return the bytes with which a quoted path under this folder begins in a configuration file."""
    return json.dumps(f"{folder}/", ensure_ascii=False).removesuffix('"').encode()


def _two_ledgers(old: Path, new: Path) -> HomeError:
    return HomeError(
        f"there are two clusters, and neither was touched: {old} (of release 0.1.0; a new environment would lose it) "
        f"and {new}. --home reaches each of them. Stop the one that is not to be the default, and move its folder away"
    )


def _has_cluster(home: Path) -> bool:
    return any((home / name).exists() for name in ("data", "keys", "certificates"))


def _contents(folder: Path) -> dict[Path, str]:
    return {path.relative_to(folder): _digest(path) for path in folder.rglob("*")}


def _digest(path: Path) -> str:
    if path.is_symlink():
        return str(path.readlink())
    if not path.is_file():
        return ""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def _write(path: Path, content: bytes) -> None:
    fresh = path.with_name(f"{path.name}.writing")
    fresh.write_bytes(content)
    if path.exists():
        shutil.copymode(path, fresh)
    _sync(fresh)
    fresh.replace(path)
    _sync(path.parent)


def _sync(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def _lock(path: Path, locks: ExitStack, flags: int = 0) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    locks.callback(os.close, descriptor)
    fcntl.flock(descriptor, fcntl.LOCK_EX | flags)
