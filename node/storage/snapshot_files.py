"""Serves snapshots of the last checkpoint from the ledger's database, and installs those received from the leader.

- `snapshots/incoming`: the snapshot that is being received (see incoming.py).
- `snapshots/install`: the marker that `incoming` is complete, and becomes the ledger at the next start.
- `snapshots/replaced`: the previous ledger, until the log has been updated too.

A start installs the state, then updates the log, and only then removes the marker. Each step can be repeated. A crash
at any point therefore leaves either the old state and log, or an installation that the next start completes.
"""

from __future__ import annotations

import hashlib
import json
import logging
import shutil
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Protocol

from node.storage.archive.catalog import ArchiveError
from node.storage.books.long_readers import ReaderCancelledError, check_growth
from node.storage.books.scrub import read_through
from node.storage.damage import DAMAGE, SET_ASIDE
from node.storage.disk.files import Folder, replace_file, sync_path
from node.storage.disk.host import SYSTEM_HOST, Background, Host
from node.storage.incoming import (
    SYNC_EVERY_BYTES,
    Incoming,
    SnapshotError,
    SnapshotInfo,
    bytes_in,
    checksummed,
    forget,
    forget_if_passed,
    unchecked,
)

__all__ = ["SnapshotError", "SnapshotInfo"]

UNUSED_S_MAX = 600.0  # a snapshot that nobody has read for this long is released
AGAIN_S = 30.0  # the pause after a failed snapshot
ROOM_SHARE = 1.2  # this many times a snapshot's size must be free before it is received
_READ_AT_ONCE = 1 << 20
_log = logging.getLogger("kibubu.storage")

Adopt = Callable[[Path, int], None]


@dataclass(frozen=True, slots=True)
class Mark:
    """The position and term of the snapshot that the next start installs."""

    position: int
    term: int


class InstallableLog(Protocol):
    def install(self, position: int, term: int) -> None: ...


class SnapshotState(Protocol):
    """A consistent image of the ledger, which later writes do not affect (see database_image.py)."""

    @property
    def size(self) -> int: ...
    def bytes_at(self, offset: int, size: int) -> bytes: ...
    def read(self) -> Any:
        """Return a context manager that opens the image as a database (see scrub.py)."""
        ...

    def growth(self) -> tuple[int, int]: ...
    def close(self) -> None: ...


class SnapshotFiles:
    """The implementation of the consensus engine's `Snapshots` interface.

    Only the engine thread may call it. Hashing and verification run on background threads.
    """

    def __init__(
        self,
        folder: Path,
        take: Callable[[], tuple[int, SnapshotState]],
        host: Host = SYSTEM_HOST,
        sync_every_bytes: int = SYNC_EVERY_BYTES,
        reserve_bytes: int = 0,
    ) -> None:
        """Use `folder` for received snapshots. `take` returns the last checkpoint's position and image."""
        self._folder, self._take, self._host = folder, take, host
        self._files = host.open_folder(folder)
        self._sync_every_bytes, self._reserve_bytes = sync_every_bytes, reserve_bytes
        self._is_open = True
        self._making: Background | None = None
        self._finished: tuple[SnapshotInfo, SnapshotState] | None = None
        self._newest: tuple[SnapshotInfo, SnapshotState] | None = None
        self._damage: BaseException | None = None
        self._again_at = self._used_at = 0.0
        self._incoming: Incoming | None = None
        self._too_large: SnapshotInfo | None = None

    def tidy(self) -> None:
        """Release an unused or too costly snapshot, and raise the errors of background threads.

        Call this periodically.
        """
        if self._incoming is not None:
            self._incoming.check()
        if self.newest() is None or self._newest is None:
            return
        if self._host.monotonic() - self._used_at > UNUSED_S_MAX:
            self._give_up()
            return
        try:
            self._check_growth(self._newest[1])
        except ReaderCancelledError as error:
            self._give_up()
            self._again_at = self._host.monotonic() + AGAIN_S
            _log.warning("a snapshot was abandoned before the other node had received all of it: %s", error)

    def _check_growth(self, state: SnapshotState) -> None:
        grown, left = state.growth()
        check_growth(grown, min(left, self._host.free_bytes(self._folder)), self._reserve_bytes)

    def _is_wanted(self, state: SnapshotState) -> bool:
        """Return whether to continue making a snapshot. Raise ReaderCancelledError if the ledger has grown too much."""
        self._check_growth(state)
        return self._is_open

    def close(self) -> None:
        """Stop the background threads and release all snapshots. Call this before closing the ledger."""
        self._is_open = False
        if self._making is not None:
            self._making.join()
        for held in (self._newest, self._finished):
            if held is not None:
                held[1].close()
        self._newest = self._finished = None
        if self._incoming is not None:
            self._incoming.close()
            self._incoming = None

    # The leader's side

    def newest(self) -> SnapshotInfo | None:
        """Return the newest complete snapshot, or None.

        If making one found damage, raise that error, because this node must then rebuild its data instead of sending
        it.
        """
        if self._damage is not None:
            raise self._damage
        if self._finished is not None:
            self._give_up()
            self._newest, self._finished = self._finished, None
            self._used_at = self._host.monotonic()
        return self._newest[0] if self._newest is not None else None

    def prepare(self) -> None:
        """Start making a snapshot, unless one is in progress. This is called at every heartbeat."""
        is_under_way = self._making is not None and self._making.is_alive()
        is_too_early = self._host.monotonic() < self._again_at
        if self._finished is None and self._damage is None and not is_under_way and not is_too_early:
            self._making = self._host.start(self._make, "kibubu-snapshot")

    def _make(self) -> None:
        """Make and verify a snapshot. After a failure, a later offer tries again. Damage is reported to the engine."""
        state: SnapshotState | None = None
        try:
            position, state = self._take()
            digest = self._digest_of(state)
            # after hashing, so that the digest covers no damaged bytes
            read_through(state, partial(self._is_wanted, state))
            self._finished = SnapshotInfo(position, state.size, digest), state
        except Exception as error:
            if state is not None:
                state.close()
            if isinstance(error, DAMAGE):
                self._damage = error
            self._again_at = self._host.monotonic() + AGAIN_S
            _log.warning(f"no snapshot was made: {type(error).__name__}: {error}")

    def _digest_of(self, state: SnapshotState) -> bytes:
        digest = hashlib.blake2b(digest_size=32)
        for offset in range(0, state.size, _READ_AT_ONCE):
            if self._is_wanted(state):
                digest.update(state.bytes_at(offset, _READ_AT_ONCE))
        return digest.digest()

    def read(self, info: SnapshotInfo, offset: int, size: int) -> bytes:
        if self._newest is None or info != self._newest[0]:
            return b""
        self._used_at = self._host.monotonic()
        try:
            return self._newest[1].bytes_at(offset, size)
        except ArchiveError as error:
            self._give_up()
            _log.error("a snapshot was abandoned: %s", error)
            return b""

    def _give_up(self) -> None:
        """Release the current snapshot, so that the ledger can reuse the pages that were freed since it was taken."""
        if self._newest is not None:
            self._newest[1].close()
        self._newest = None

    # The follower's side

    def fits(self, info: SnapshotInfo) -> bool:
        """Return whether the disk has space for this snapshot, and log a warning once for each snapshot if not.

        The old ledger stays until the new one is complete, so both must fit. Otherwise the node would fill its disk and
        stop.
        """
        try:
            check_room(self._folder, info.size - bytes_in(self._incoming_folder()), self._host)
        except SnapshotError as error:
            if info != self._too_large:
                self._too_large = info
                _log.warning(f"this node cannot catch up: {error}; {self._what_would_help()}")
            return False
        return True

    def _what_would_help(self) -> str:
        damaged = self._folder.parent / SET_ASIDE
        if damaged.exists():
            return f"move {damaged} to another disk"
        return "move its own data away, and it rejoins as an empty node"

    def received(self, info: SnapshotInfo) -> int:
        if self._incoming is not None:
            self._incoming.close()
        self._incoming = Incoming(self._incoming_folder(), info, self._host, self._sync_every_bytes)
        return self._incoming.have

    def write(self, info: SnapshotInfo, offset: int, data: bytes) -> None:
        self._receiving().write(offset, data)

    def complete(self, info: SnapshotInfo, term: int) -> bool | None:
        incoming = self._receiving()
        is_right = incoming.is_right()
        if is_right is None:
            return None
        incoming.close()
        self._incoming = None
        if not is_right:
            forget(self._incoming_folder())
            return False
        self._files.sync()
        mark_to_install(self._folder, Mark(info.position, term), self._host)
        return True

    def delete_abandoned(self, position: int) -> None:
        """Delete the remains of a transfer that a ledger at `position` no longer needs. Call this at start-up.

        The node may have caught up from another leader's log instead. The remains can hold erased customers' keys.
        """
        if "incoming" in self._files.names():
            forget_if_passed(self._incoming_folder(), position)

    def _receiving(self) -> Incoming:
        if self._incoming is None:
            raise RuntimeError("no snapshot is being received")
        return self._incoming

    def _incoming_folder(self) -> Folder:
        return self._host.open_folder(self._folder / "incoming")


def mark_to_install(folder: Path, mark: Mark, host: Host = SYSTEM_HOST) -> None:
    """Write the marker that makes the next start install `incoming`, which must be complete and durable."""
    content = checksummed(json.dumps([mark.position, mark.term]).encode())
    replace_file(host.open_folder(folder), "install", content)


def check_room(folder: Path, bytes_needed: int, host: Host = SYSTEM_HOST) -> None:
    free, wanted = host.free_bytes(folder), int(bytes_needed * ROOM_SHARE)
    if free < wanted:
        raise SnapshotError(
            f"{folder} has no room for a copy of {bytes_needed >> 20} MiB: {wanted >> 20} MiB must be "
            f"free, but only {free >> 20} MiB are"
        )


def install_if_marked(folder: Path, ledger: Path, log: InstallableLog, adopt: Adopt) -> Mark | None:
    """Install a received snapshot if it is marked, and return its `Mark` or None. Call this before opening the ledger.

    `adopt` relabels the received database as this node's, or raises an exception.
    """
    for name in ("made", "making"):  # older releases made a copy of the snapshot that they sent
        shutil.rmtree(folder / name, ignore_errors=True)
    mark = _read_mark(folder / "install")
    incoming, replaced = folder / "incoming", folder / "replaced"
    if mark is None:
        shutil.rmtree(replaced, ignore_errors=True)
        return None
    if incoming.exists():
        adopt(incoming, mark.position)
        shutil.rmtree(replaced, ignore_errors=True)
        if ledger.exists():
            ledger.rename(replaced)
        incoming.rename(ledger)
        for path in (ledger, ledger.parent, folder):
            sync_path(path)
    log.install(mark.position, mark.term)
    (folder / "install").unlink()
    sync_path(folder)
    shutil.rmtree(replaced, ignore_errors=True)
    return mark


def _read_mark(path: Path) -> Mark | None:
    try:
        text = unchecked(path.read_bytes(), path)
    except FileNotFoundError:
        return None
    return Mark(*json.loads(text))
