"""Stores a snapshot while it is being received, and makes the transfer resumable.

Only bytes that were read back from the disk count. The engine thread writes the chunks. At intervals, a background
thread syncs them, records its progress, drops them from the page cache, reads them again and hashes them. Bytes after
the recorded progress may be lost in a power cut or a failed sync, whatever a read shows, so they are received again.

`incoming/data.mdb` holds the bytes. `incoming/info.json` identifies the snapshot and records how much of it is synced.
"""

from __future__ import annotations

import hashlib
import json
from contextlib import closing, suppress
from dataclasses import asdict, dataclass
from typing import Any

from zlib_ng.zlib_ng import crc32

from node.storage.disk.files import Folder, content_of, replace_file
from node.storage.disk.host import Background, Host

DATA, INFO = "data.mdb", "info.json"
SYNC_EVERY_BYTES = 32 << 20
_READ_AT_ONCE = 1 << 20


class SnapshotError(Exception):
    """A snapshot cannot be made or installed. The message gives the reason."""


@dataclass(frozen=True, slots=True)
class SnapshotInfo:
    position: int
    size: int
    digest: bytes  # BLAKE2b-256 of its bytes


class Incoming:
    """One partly received snapshot. Only the engine thread may use it; `_settle` runs on one background thread."""

    def __init__(
        self, folder: Folder, info: SnapshotInfo, host: Host, sync_every_bytes: int = SYNC_EVERY_BYTES
    ) -> None:
        """Resume an earlier process's transfer of the same snapshot, or discard that transfer and start a new one."""
        self._folder, self._info, self._host = folder, info, host
        self._sync_every_bytes = sync_every_bytes
        known, synced = _read_note(folder)
        if known != info:
            forget(folder)
            folder.create(DATA, 0).close()
            synced = 0
            self._note(synced)
        self._file = folder.open(DATA)
        self.have = min(synced, self._file.size)
        self._hash = hashlib.blake2b(digest_size=32)
        self._synced = self.have
        self._settled = 0  # the bytes that have been read back and hashed
        self._settling: Background | None = None
        self._failure: Exception | None = None
        self._is_open = True
        if self.have:
            self._begin_to_settle()

    def write(self, offset: int, data: bytes) -> None:
        """Write the next chunk. Chunks must arrive in order."""
        self._file.write([data], offset)
        self.have = offset + len(data)
        if self.have - self._settled >= self._sync_every_bytes:
            self._begin_to_settle()

    def check(self) -> None:
        """Raise the error of a failed background sync, if there was one."""
        if self._failure is not None:
            raise self._failure

    def is_right(self) -> bool | None:
        """Return whether the whole snapshot is on disk and matches its digest, or None while that is being checked."""
        self.check()
        if self.have != self._info.size or self._file.size != self._info.size:
            return False
        if self._settled < self.have or self._is_settling():
            self._begin_to_settle()
            return None
        return self._hash.digest() == self._info.digest

    def close(self) -> None:
        self._is_open = False
        if self._settling is not None:
            self._settling.join()
        self._file.close()

    def _is_settling(self) -> bool:
        return self._settling is not None and self._settling.is_alive()

    def _begin_to_settle(self) -> None:
        if not self._is_settling():
            upto = self.have
            self._settling = self._host.start(lambda: self._settle(upto), "kibubu-incoming")

    def _settle(self, upto: int) -> None:
        try:
            self._sync(upto)
            while self._settled < upto and self._is_open:
                if self.have - self._synced >= self._sync_every_bytes:  # hashing a resumed file can take minutes
                    self._sync(self.have)
                data = self._file.read(min(_READ_AT_ONCE, upto - self._settled), self._settled)
                if not data:
                    raise SnapshotError(f"{DATA} ends at {self._settled} bytes, but {upto} were written")
                self._hash.update(data)
                self._settled += len(data)
        except Exception as error:
            self._failure = error

    def _sync(self, upto: int) -> None:
        self._file.sync()
        self._note(upto)
        self._synced = upto
        self._file.forget()

    def _note(self, synced: int) -> None:
        fields = {**asdict(self._info), "digest": self._info.digest.hex(), "synced": synced}
        replace_file(self._folder, INFO, checksummed(json.dumps(fields).encode()))


def bytes_in(folder: Folder) -> int:
    """Return the size of what has been received so far."""
    if DATA not in folder.names():
        return 0
    with closing(folder.open(DATA)) as file:
        return file.size


def forget(folder: Folder) -> None:
    for name in {DATA, INFO}.intersection(folder.names()):
        folder.remove(name)


def forget_if_passed(folder: Folder, position: int) -> None:
    """Delete a partly received snapshot unless it is newer than `position`."""
    info, _ = _read_note(folder)
    if info is None or info.position <= position:
        forget(folder)


def _read_note(folder: Folder) -> tuple[SnapshotInfo | None, int]:
    """Return which snapshot is being received and how many bytes are synced, or (None, 0)."""
    with suppress(FileNotFoundError, SnapshotError):
        fields: dict[str, Any] = json.loads(unchecked(content_of(folder, INFO), INFO))
        info = SnapshotInfo(fields["position"], fields["size"], bytes.fromhex(fields["digest"]))
        return info, fields.get("synced", 0)  # older releases do not record it
    return None, 0


def checksummed(content: bytes) -> bytes:
    return crc32(content).to_bytes(4, "little") + content


def unchecked(raw: bytes, where: object) -> bytes:
    """Verify and remove the checksum that `checksummed` added. Raise SnapshotError if it is wrong."""
    if crc32(raw[4:]).to_bytes(4, "little") != raw[:4]:
        raise SnapshotError(f"{where} does not match its checksum")
    return raw[4:]
