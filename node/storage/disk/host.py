"""Bundles what storage needs from its host: LMDB, files, threads and a clock. The simulator substitutes its own."""

from __future__ import annotations

import contextlib
import fcntl
import os
import shutil
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

import lmdb

from node.storage.disk.database_image import write_newest_again
from node.storage.disk.files import Folder, SystemFolder, sync_path

_MODE = 0o600  # names, balances and PIN verifiers are private; LMDB's default is world-readable
_MAP_BYTES_LEAST = 1 << 30


class FolderInUseError(Exception):
    """Another process holds the folder's lock."""


class Background(Protocol):
    """Work that is running in the background."""

    def is_alive(self) -> bool: ...

    def join(self) -> None: ...


def open_environment(path: Path, *, map_bytes: int, max_dbs: int) -> Any:
    """Open or create an LMDB environment whose commits are durable when they return."""
    path.mkdir(parents=True, exist_ok=True)
    if not (path / "data.mdb").exists():
        _create_whole(path)
    for file in path.glob("*.mdb"):
        with contextlib.suppress(PermissionError):  # the file may belong to another user
            file.chmod(_MODE)
    write_newest_again(path / "data.mdb")
    while True:
        try:
            return lmdb.open(
                str(path), map_size=map_bytes, max_dbs=max_dbs, sync=True, metasync=True, max_readers=64, mode=_MODE
            )
        except lmdb.MemoryError:  # the system refuses this much address space
            if map_bytes <= _MAP_BYTES_LEAST:
                raise
            map_bytes //= 2


def _create_whole(path: Path) -> None:
    """Create an LMDB environment atomically.

    LMDB does not sync its first pages. A power cut at that moment would leave an invalid file, and the node could not
    start again.
    """
    fresh = path / "fresh"
    shutil.rmtree(fresh, ignore_errors=True)
    fresh.mkdir()
    environment = lmdb.open(str(fresh), mode=_MODE)
    environment.sync(True)
    environment.close()
    (fresh / "data.mdb").replace(path / "data.mdb")
    sync_path(path)
    shutil.rmtree(fresh, ignore_errors=True)


def own_folder(path: Path) -> Callable[[], None]:
    """Lock a folder against other writers, and return the function that unlocks it.

    Raise FolderInUseError if it is locked.
    """
    path.mkdir(parents=True, exist_ok=True)
    descriptor = os.open(path / "owner", os.O_CREAT | os.O_RDWR, 0o600)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:
        os.close(descriptor)
        raise FolderInUseError(f"{path} is in use by another process") from error
    sync_path(path)
    return lambda: os.close(descriptor)


def free_bytes(path: Path) -> int:
    disk = os.statvfs(path)
    return disk.f_bavail * disk.f_frsize


def _start_thread(work: Callable[[], None], name: str) -> Background:
    thread = threading.Thread(target=work, name=name, daemon=True)
    thread.start()
    return thread


@dataclass(frozen=True, slots=True)
class Host:
    own_folder: Callable[[Path], Callable[[], None]] = own_folder
    open_environment: Callable[..., Any] = open_environment
    open_folder: Callable[[Path], Folder] = SystemFolder
    random_bytes: Callable[[int], bytes] = os.urandom
    start: Callable[[Callable[[], None], str], Background] = _start_thread
    monotonic: Callable[[], float] = time.monotonic
    free_bytes: Callable[[Path], int] = free_bytes


SYSTEM_HOST = Host()
