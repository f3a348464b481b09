"""Manages two small files in the journal's folder: its identity, and the number of the last synced group.

A damaged last group looks like a write that a crash cut short, and dropping it would lose acknowledged entries. Each
group's number is therefore recorded after its sync, and every group up to that number must exist. The record itself is
not synced, so it can lag behind the journal but never lead it. It survives kill -9. A power cut can lose its last
seconds, and then damage to the very last group can be mistaken for a torn write.
"""

from __future__ import annotations

import struct
from collections.abc import Callable

from zlib_ng.zlib_ng import crc32

from node.storage.disk.files import Folder, content_of, replace_file
from node.storage.journal.errors import RaftLogCorruptError, RaftLogIdentityError

IDENTITY = "identity"
NOTE = "synced"
_FORMAT = b"kibubu-journal-2"
# These formats have the same layout. An earlier release prints the name when it refuses the folder.
SINCE_SECOND_RELEASE = b"kibubu-journal-3, a format that needs release 0.2.0 or later"
SINCE_THIRD_RELEASE = b"kibubu-journal-4, a format that needs release 0.3.0 or later"
SINCE_FOURTH_RELEASE = b"kibubu-journal-5, a format that needs release 0.4.0 or later"
_FORMATS = (_FORMAT, SINCE_SECOND_RELEASE, SINCE_THIRD_RELEASE, SINCE_FOURTH_RELEASE)  # oldest first
_KEY_BYTES = 32
_CRC = struct.Struct("<I")
_NOTE = struct.Struct("<QI")
_NOTE_FILE_BYTES = 4_096
_HALF_WRITTEN_MAX = 100


def key_of(folder: Folder, cluster_id: str, node_id: str, where: str, random_bytes: Callable[[int], bytes]) -> bytes:
    """Return the secret key for the folder's group digests, and create it on first use.

    Raise RaftLogIdentityError if the folder belongs to another cluster or node.
    """
    mine = b"\0".join((_FORMAT, cluster_id.encode(), node_id.encode()))
    names = folder.names()
    if IDENTITY not in names:
        if any(name.endswith(".log") for name in names):
            raise RaftLogCorruptError(f"{where} has segments of a journal, but no {IDENTITY}")
        return _make(folder, random_bytes(_KEY_BYTES), mine)
    body = _checked_body(folder)
    if body[_KEY_BYTES:] not in [_in_format(mine, name) for name in _FORMATS]:
        raise RaftLogIdentityError(f"{where} belongs to {body[_KEY_BYTES:]!r}, this node is {mine!r}")
    return body[:_KEY_BYTES]


def raise_format(folder: Folder, name: bytes) -> None:
    """Give the journal this format, unless it already has this format or a later one."""
    body = _checked_body(folder)
    key, owner = body[:_KEY_BYTES], body[_KEY_BYTES:]
    if owner.partition(b"\0")[0] in _FORMATS[: _FORMATS.index(name)]:
        _make(folder, key, _in_format(owner, name))


def _in_format(owner: bytes, name: bytes) -> bytes:
    return name + owner[owner.index(b"\0") :]


def read_key(folder: Folder) -> bytes:
    """Return the secret key of an existing journal, whichever node it belongs to."""
    return _checked_body(folder)[:_KEY_BYTES]


def check_identity(folder: Folder, key: bytes) -> None:
    """Raise RaftLogCorruptError if the identity file is missing or has changed. This is thread-safe."""
    if IDENTITY not in folder.names():
        raise RaftLogCorruptError(f"the journal's {IDENTITY} is gone")
    if not _checked_body(folder).startswith(key):
        raise RaftLogCorruptError(f"the journal's {IDENTITY} has been replaced by another one")


def _checked_body(folder: Folder) -> bytes:
    stored = content_of(folder, IDENTITY)
    body = stored[_CRC.size :]
    if stored[: _CRC.size] != _CRC.pack(crc32(body)):
        raise RaftLogCorruptError(f"the journal's {IDENTITY} does not match its checksum")
    return body


def _make(folder: Folder, key: bytes, mine: bytes) -> bytes:
    body = key + mine
    replace_file(folder, IDENTITY, _CRC.pack(crc32(body)) + body)
    return key


class SyncedNote:
    def __init__(self, folder: Folder) -> None:
        if NOTE not in folder.names():
            folder.create(NOTE, _NOTE_FILE_BYTES).close()
        self._folder, self._file = folder, folder.open(NOTE)
        self.number = self._read()

    def _read(self) -> int:
        """Return the recorded group number, or 0 if the record is damaged. It is only evidence, and holds no data."""
        number, crc = _NOTE.unpack(content_of(self._folder, NOTE)[: _NOTE.size].ljust(_NOTE.size, b"\0"))
        return int(number) if crc32(number.to_bytes(8, "little")) == crc else 0

    def take(self, number: int) -> None:
        """Record a group's number. Call this only after its sync has completed."""
        self._file.write([_NOTE.pack(number, crc32(number.to_bytes(8, "little")))], 0)
        self.number = number

    def check(self) -> None:
        """Raise RaftLogCorruptError unless the file holds the last recorded number.

        Any thread may call this. It retries, because a newer number may be half written.
        """
        for _ in range(_HALF_WRITTEN_MAX):
            taken = self.number
            if self._read() >= taken:
                return
        raise RaftLogCorruptError(f"the journal's note of its last sync, {taken}, does not match its checksum")

    def close(self) -> None:
        self._file.close()
