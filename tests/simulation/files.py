"""Plain files on the simulated disk: what node/storage/disk/folder does, and what a crash does to it. Of data that was
not synced any sectors may be lost; of names that were not synced, all from some moment on."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from node.storage.disk.files import Bytes, File, Folder, content_of
from node.storage.journal.identity import NOTE
from node.storage.journal.segments import SPARE_PREFIX

if TYPE_CHECKING:
    from tests.simulation.disk import Change, SimDisk, Undo

SECTOR = 512
JOURNAL = "raft"
_MAKING, _SEGMENT = "making-", ".log"
_UNSYNCED_MAX = 8  # writes to a file that nobody syncs: the older ones have reached the disk by themselves


class MemoryFile:
    def __init__(self, data: bytearray) -> None:
        self._data = data

    @property
    def size(self) -> int:
        return len(self._data)

    def read(self, size: int, offset: int) -> bytes:
        return bytes(self._data[offset : offset + size])

    def write(self, parts: Sequence[Bytes], offset: int) -> None:
        data = b"".join(parts)
        if offset > len(self._data):
            self._data.extend(bytes(offset - len(self._data)))
        self._data[offset : offset + len(data)] = data

    def sync(self) -> None:
        pass

    def forget(self) -> None:
        pass

    def close(self) -> None:
        pass


class MemoryFolder:
    def __init__(self, files: Mapping[str, bytes] | None = None) -> None:
        self._files: dict[str, bytearray] = {name: bytearray(data) for name, data in (files or {}).items()}

    def contents(self) -> dict[str, bytes]:
        return {name: bytes(data) for name, data in self._files.items()}

    def names(self) -> list[str]:
        return sorted(self._files)

    def open(self, name: str) -> File:
        if name not in self._files:
            raise FileNotFoundError(name)
        return MemoryFile(self._files[name])

    def create(self, name: str, size: int) -> File:
        self._files[name] = bytearray(size)
        return self.open(name)

    def rename(self, name: str, new_name: str) -> None:
        if name not in self._files:
            raise FileNotFoundError(name)
        self._files[new_name] = self._files.pop(name)

    def remove(self, name: str) -> None:
        if self._files.pop(name, None) is None:
            raise FileNotFoundError(name)

    def sync(self) -> None:
        pass


class SimFolder:
    """One folder of a disk; it outlives the processes that use it."""

    def __init__(self, disk: SimDisk, name: str, inner: Folder) -> None:
        self.disk, self.name, self.inner = disk, name, inner
        self.names_unsynced: list[Callable[[], None]] = []  # each takes one change back
        self.notes_unsynced: list[tuple[str, int, bytes]] = []  # by name: who wrote them may have closed them since
        self.writes_unsynced: dict[str, Undo] = {}  # of files that are synced
        self.shown_only: dict[str, dict[int, Change]] = {}  # after a failed sync of them, by place

    def opened_by(self, host: Any) -> HostFolder:
        return HostFolder(self, host)

    def lose_power(self) -> None:
        """Of what was not synced the disk has the older part: writes to one place, and names, reach it in order."""
        rng = self.disk.rng
        for name in list(self.shown_only):
            self.leave_memory(name)
        for undo in self.writes_unsynced.values():
            self.disk.lose_some(undo)
        lost_from = rng.randrange(len(self.names_unsynced) + 1)
        while len(self.names_unsynced) > lost_from:
            self.names_unsynced.pop()()
        lost_from = rng.randrange(len(self.notes_unsynced) + 1)
        while len(self.notes_unsynced) > lost_from:
            name, offset, old = self.notes_unsynced.pop()
            file = self.inner.open(name)
            file.write([old], offset)
            file.close()
        for unsynced in (self.names_unsynced, self.notes_unsynced, self.writes_unsynced):
            unsynced.clear()

    def leave_memory(self, name: str) -> None:
        """From now on a file shows what is stored, but for what was written since it was synced."""
        for place, offset, old in self.shown_only.pop(name, {}).values():
            place.restore(offset, old)

    def forget_changes(self, name: str) -> None:
        for changes in (self.writes_unsynced, self.shown_only):
            changes.pop(name, None)

    def rename_changes(self, name: str, new_name: str) -> None:
        self.forget_changes(new_name)
        if name in self.writes_unsynced:
            self.writes_unsynced[new_name] = self.writes_unsynced.pop(name)
        if name in self.shown_only:
            self.shown_only[new_name] = self.shown_only.pop(name)


class HostFolder:
    """Implements node.storage.disk.files.Folder for one process."""

    def __init__(self, folder: SimFolder, host: Any) -> None:
        self._folder, self._host = folder, host
        self._inner = folder.inner
        self.names = folder.inner.names

    def open(self, name: str) -> File:
        return HostFile(self._folder, name, self._inner.open(name), self._host)

    def create(self, name: str, size: int) -> File:
        self._folder.disk.take_time(self._host)
        self._folder.forget_changes(name)
        file = HostFile(self._folder, name, self._inner.create(name, size), self._host)
        if name.startswith(_MAKING):
            self._host.touching("journal.spare.making")
        return file

    def rename(self, name: str, new_name: str) -> None:
        if new_name == "install":
            self._host.touching("snapshot.whole")
        replaced = content_of(self._inner, new_name) if new_name in self._inner.names() else None
        self._inner.rename(name, new_name)
        self._folder.rename_changes(name, new_name)

        def go_back() -> None:
            self._inner.rename(new_name, name)
            if replaced is not None:
                self._bring_back(new_name, replaced)

        self._folder.names_unsynced.append(go_back)
        if new_name.endswith(_SEGMENT):
            self._host.touching("journal.segment.begun")
        elif new_name.startswith(SPARE_PREFIX):
            self._host.touching("journal.segment.recycled" if name.endswith(_SEGMENT) else "journal.spare.made")

    def remove(self, name: str) -> None:
        content = content_of(self._inner, name)
        self._inner.remove(name)
        self._folder.names_unsynced.append(lambda: self._bring_back(name, content))

    def _bring_back(self, name: str, content: bytes) -> None:
        file = self._inner.create(name, len(content))
        file.write([content], 0)
        file.close()

    def sync(self) -> None:
        self._folder.disk.take_time(self._host)
        if self._folder.name != JOURNAL:
            self._folder.names_unsynced.clear()
            return
        self._host.touching("journal.names.before")
        self._folder.names_unsynced.clear()
        self._host.touching("journal.names.after")


class HostFile:
    """Implements node.storage.disk.files.File. Of the journal, only segments are synced; a note never is."""

    def __init__(self, folder: SimFolder, name: str, inner: File, host: Any) -> None:
        self._folder, self._name, self._inner, self._host = folder, name, inner, host
        is_segment = name.endswith(_SEGMENT) or name.startswith((SPARE_PREFIX, _MAKING))
        self._is_synced = is_segment or folder.name != JOURNAL
        self.read, self.close = inner.read, inner.close

    @property
    def size(self) -> int:
        return self._inner.size

    def write(self, parts: Sequence[Bytes], offset: int) -> None:
        data = b"".join(parts)
        old = self._inner.read(len(data), offset)
        if self._name == NOTE:
            self._host.touching("journal.note.before")
        if self._is_synced:
            self._folder.writes_unsynced.setdefault(self._name, []).extend(self._stored(offset, old, len(data)))
        else:
            notes = self._folder.notes_unsynced
            notes.append((self._name, offset, old))
            del notes[:-_UNSYNCED_MAX]
        self._inner.write([data], offset)
        if self._name == NOTE:
            self._host.touching("journal.note.after")

    def _stored(self, offset: int, old: bytes, size: int) -> Iterator[Change]:
        """What the disk has where `size` bytes are written over `old`, by sectors; of a file that grows, zeros."""
        shown_only = self._folder.shown_only.get(self._name, {})
        for at in range(0, size, SECTOR):
            change = (self, offset + at, old[at : at + SECTOR].ljust(min(SECTOR, size - at), b"\0"))
            yield shown_only.pop(offset + at, change)

    def forget(self) -> None:
        self._folder.leave_memory(self._name)

    def sync(self) -> None:
        if self._is_synced:
            undo = self._folder.writes_unsynced.pop(self._name, [])
            shown_only = self._folder.shown_only.setdefault(self._name, {})
            self._folder.disk.commit(self._folder.name, undo, self._host, shown_only)
        else:
            self._folder.notes_unsynced.clear()

    def restore(self, offset: int, old: bytes) -> None:
        self._inner.write([old], offset)
