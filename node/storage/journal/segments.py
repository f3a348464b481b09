"""Stores the journal's groups in segment files of a fixed size, and prepares the next files in the background.

Each segment is named after the number of its first group. A group is written and synced in one piece. A new file is
started only after all earlier groups are synced.

Opening scans all groups. An invalid group is treated as a torn, unacknowledged write that ends the journal only if
nothing shows that it was synced: no valid group after it, no later segment, and no sync record (see identity.py).
Otherwise it is damage.

A segment that does not continue the previous one restarts the journal. Either the earlier segments had been released
and a crash brought them back, or entries are really missing, which the log then detects.

A spare file is a recycled segment or a zeroed new file. Overwriting a file whose blocks are allocated takes only one
sync, because its size and block map do not change.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from typing import NamedTuple

from node.storage.disk.files import File, Folder
from node.storage.disk.host import Background
from node.storage.journal.errors import RaftLogCorruptError, RaftLogError
from node.storage.journal.groups import (
    BLOCK,
    Group,
    GroupLocation,
    IndexedGroup,
    State,
    blocks_of,
    encode_group,
)
from node.storage.journal.identity import SyncedNote, check_identity
from node.storage.journal.segment_reads import Wanted, has_group_behind, read_entries, walk

SPARES_MAX = 2
SPARE_PREFIX = "spare-"
_MAKING = "making-"
_ROOM_UNKNOWN = 1 << 62

SEGMENT_BYTES = 32 << 20
_SUFFIX = ".log"


class Spares:
    """The journal's spare files. Only the journal's thread uses it; a background thread creates new files."""

    def __init__(
        self, folder: Folder, segment_bytes: int, start: Callable[[Callable[[], None], str], Background]
    ) -> None:
        self._folder, self._segment_bytes, self._start = folder, segment_bytes, start
        self._numbers = itertools.count(1)
        self._names: list[str] = []
        self._making: Background | None = None
        self._shortage: OSError | None = None  # why the last file could not be created
        for name in folder.names():
            if name.startswith(_MAKING):
                folder.remove(name)
            elif name.startswith(SPARE_PREFIX) and self._is_wanted(name):
                self._names.append(name)
            elif name.startswith(SPARE_PREFIX):
                folder.remove(name)

    def prepare(self) -> None:
        """Start creating a spare file in the background, unless one exists."""
        if not self._names and (self._making is None or not self._making.is_alive()):
            self._making = self._start(self._make, "journal-spare")

    def obtain(self, name: str, size: int) -> File:
        """Return a file of at least `size` bytes under this name, which is durable once the folder is synced."""
        if size <= self._segment_bytes and not self._names and self._making is not None:
            self._making.join()
        if size <= self._segment_bytes and self._names:
            self._folder.rename(self._names.pop(), name)
            return self._folder.open(name)
        making = self._new_name(_MAKING)
        try:
            file = self._folder.create(making, max(size, self._segment_bytes))
        except OSError as error:
            raise RaftLogError(f"no room for the journal's next segment: {error}") from error
        self._folder.rename(making, name)
        return file

    def give(self, name: str) -> None:
        """Keep a file that is no longer needed as a spare, or delete it."""
        if not self._is_wanted(name):
            self._folder.remove(name)
            return
        spare = self._new_name(SPARE_PREFIX)
        self._folder.rename(name, spare)
        self._names.append(spare)

    def _is_wanted(self, name: str) -> bool:
        with closing(self._folder.open(name)) as file:
            file.forget()
            return file.size == self._segment_bytes and len(self._names) < SPARES_MAX

    def room_bytes(self) -> int:
        """Return the bytes left in spare files if no new one can be created, and otherwise a huge number."""
        if self._shortage is None:
            return _ROOM_UNKNOWN
        self.prepare()
        return len(self._names) * self._segment_bytes

    def close(self) -> None:
        if self._making is not None:
            self._making.join()

    def _make(self) -> None:
        making = self._new_name(_MAKING)
        try:
            self._folder.create(making, self._segment_bytes).close()
            spare = self._new_name(SPARE_PREFIX)
            self._folder.rename(making, spare)
        except OSError as error:
            self._shortage = error
            with suppress(OSError):
                self._folder.remove(making)
        else:
            self._names.append(spare)
            self._shortage = None

    def _new_name(self, prefix: str) -> str:
        name = f"{prefix}{next(self._numbers)}"
        taken = self._folder.names()
        while name in taken:
            name = f"{prefix}{next(self._numbers)}"
        return name


class Position(NamedTuple):
    segment: int
    block: int


def name_of(segment: int) -> str:
    return f"{segment:020}{_SUFFIX}"


def segments_in(folder: Folder) -> list[int]:
    return sorted(int(name.removesuffix(_SUFFIX)) for name in folder.names() if name.endswith(_SUFFIX))


class Segments:
    """The journal's segment files. One thread writes them, and `verify` may run on any other."""

    def __init__(
        self,
        folder: Folder,
        key: bytes,
        segment_bytes: int,
        start: Callable[[Callable[[], None], str], Background],
    ) -> None:
        self._folder, self._key = folder, key
        self._spares = Spares(folder, segment_bytes, start)
        self._note = SyncedNote(folder)
        self._file: File | None = None
        self._segment = self._end = self._capacity = 0  # the newest segment, with its end and capacity in blocks
        self.number = 0  # the newest group's number
        self.used: dict[int, int] = {}  # segment -> blocks in use, oldest first

    def load(self) -> Iterator[Group]:
        """Yield every group, oldest first. Afterwards they are all durable, even if the last process's sync failed."""
        newest: Group | None = None
        for segment in segments_in(self._folder):
            for group, damaged in walk(self._follow(segment), self._key, segment):
                if damaged:
                    break
                if group.number <= self.number:
                    raise RaftLogCorruptError(
                        f"the journal is out of order: group {group.number} of {name_of(segment)} follows {self.number}"
                    )
                self.number, self._end, newest = group.number, group.place.block + group.place.blocks, group
                self.used[segment] = self._end
                yield group
        self._check_end()
        if newest is not None:
            self._write_again(newest)
        self._spares.prepare()

    def append(self, state: State, first: int, entries: Sequence[tuple[int, bytes]]) -> GroupLocation:
        """Write and sync one group, and return its place."""
        number, blocks = self.number + 1, blocks_of(state, entries)
        is_new = self._file is None or self._end + blocks > self._capacity
        if is_new:
            self._begin(number, blocks)
        place = GroupLocation(self._segment, self._end, blocks)
        file = self._open_file()
        file.write(encode_group(self._key, number, place, state, first, entries), place.block * BLOCK)
        file.sync()
        if is_new:
            self._folder.sync()
        self._note.take(number)
        self.number, self._end = number, self._end + blocks
        self.used[self._segment] = self._end
        return place

    def read(self, run: Sequence[IndexedGroup], first: int, last: int, bytes_max: int) -> list[tuple[int, bytes]]:
        """Read entries from `first` on out of adjacent groups, up to `bytes_max` but at least one."""
        with closing(self._folder.open(name_of(run[0].place.segment))) as file:
            return read_entries(file, self._key, run, Wanted(first, last, bytes_max))

    def verify(self, begin: Position, end: Position, used: Mapping[int, int]) -> int:
        """Verify every group from `begin` to `end`, and return the bytes read. `used` must be from the same moment.

        Raise RaftLogCorruptError on damage, or FileNotFoundError if a segment has been released meanwhile.
        """
        size = 0
        for segment in [number for number in used if begin.segment <= number <= end.segment]:
            block = begin.block if segment == begin.segment else 0
            stop = end.block if segment == end.segment else used[segment]
            with closing(self._folder.open(name_of(segment))) as file:
                for group, damaged in walk(file, self._key, segment, block, stop):
                    if damaged:
                        raise RaftLogCorruptError(f"entry {damaged} does not match its checksum")
                    block += group.place.blocks
                    size += group.place.blocks * BLOCK
            if block != stop:
                raise RaftLogCorruptError(f"{name_of(segment)}: the group at block {block} is damaged")
        return size

    def check_marks(self) -> None:
        """Verify the identity file and the sync record. This is thread-safe."""
        check_identity(self._folder, self._key)
        self._note.check()

    def give_up_before(self, needed: int) -> None:
        """Release the segments before `needed` for recycling or deletion."""
        for segment in [number for number in self.used if number < needed]:
            del self.used[segment]
            self._spares.give(name_of(segment))

    def room_bytes(self) -> int:
        return (self._capacity - self._end) * BLOCK + self._spares.room_bytes()

    def close(self) -> None:
        self._spares.close()
        self._note.close()
        if self._file is not None:
            self._file.close()

    def _begin(self, segment: int, blocks: int) -> None:
        self._take(segment, self._spares.obtain(name_of(segment), blocks * BLOCK))
        self._spares.prepare()

    def _open_file(self) -> File:
        if self._file is None:
            raise RuntimeError("internal error: the journal has no open segment file")
        return self._file

    def _follow(self, segment: int) -> File:
        file = self._folder.open(name_of(segment))
        self._take(segment, file)
        self.used[segment] = 0
        return file

    def _take(self, segment: int, file: File) -> None:
        before, self._file = self._file, file
        self._segment, self._end, self._capacity = segment, 0, file.size // BLOCK
        if before is not None:
            before.close()

    def _check_end(self) -> None:
        """Raise RaftLogCorruptError if what follows the last valid group is damage instead of a torn write."""
        if self._note.number > self.number:
            raise RaftLogCorruptError(f"group {self._note.number} was synced, but the journal ends with {self.number}")
        if self._file is None:
            return
        if has_group_behind(self._file, self._key, self._segment, self._end):
            raise RaftLogCorruptError(f"{name_of(self._segment)}: the group at block {self._end} is damaged")
        if self._end == 0:
            self._undo_begin()

    def _undo_begin(self) -> None:
        """Delete a segment that was started but has no valid group. The group before it was synced, and must exist."""
        if self._segment != self.number + 1:
            raise RaftLogCorruptError(
                f"{name_of(self._segment)} was begun, but the journal before it ends with {self.number}"
            )
        self._open_file().close()
        self._file = None
        del self.used[self._segment]
        self._folder.remove(name_of(self._segment))
        self._folder.sync()  # before that group number is written elsewhere
        if self.used:
            end = self.used[segment := max(self.used)]
            self._follow(segment)
            self._end = self.used[segment] = end

    def _write_again(self, newest: Group) -> None:
        """Rewrite and sync the newest group.

        After a failed sync, the kernel may show bytes that are not on disk, and a later sync would report no error.
        """
        place, file = newest.place, self._open_file()
        if newest.number > self._note.number:
            file.write([file.read(place.blocks * BLOCK, place.block * BLOCK)], place.block * BLOCK)
        file.sync()
        self._folder.sync()
