"""Enumerates the states that files can be in after a crash, from a trace of writes and syncs (chaos/shim/disk.c).

A sync makes all earlier writes to its file durable. Any subset of the later writes may be on disk, and each may be torn
at a sector boundary. A write through an O_DSYNC descriptor is durable when it returns, and may be torn before that. A
new or removed name is durable once its folder is synced; until then, any prefix of such changes may be on disk.
"""

from __future__ import annotations

import itertools
import random
import struct
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from pathlib import Path

SECTOR_BYTES = 512
SUBSETS_OF_MAX = 5  # With up to this many unsynced writes, every combination is tried.
TORN_PER_POINT = 6
REPEATED_MAX = 2  # The most unsynced writes kept for one place.
_MAGIC = 0x314D4853
_RECORD = struct.Struct("<IIIIQ")


class Kind(IntEnum):
    WRITE = 1
    SYNC = 2
    TRUNCATE = 3
    DSYNC_WRITE = 4
    MARK = 5  # A guarantee stated by the traced program; `data` is its text.
    RENAME = 6  # `data` is the new name
    REMOVE = 7


@dataclass(frozen=True, slots=True)
class DiskOperation:
    kind: Kind
    path: str
    offset: int
    data: bytes


_Write = tuple[int, DiskOperation]


def read_trace(path: Path) -> list[DiskOperation]:
    """Return the operations in a trace file. Raises ValueError if a record is malformed."""
    raw = memoryview(path.read_bytes())
    steps, at = [], 0
    while at < len(raw):
        magic, kind, path_bytes, data_bytes, offset = _RECORD.unpack_from(raw, at)
        if magic != _MAGIC:
            raise ValueError(f"{path}: no record at byte {at}")
        at += _RECORD.size
        name = bytes(raw[at : at + path_bytes]).decode()
        at += path_bytes
        steps.append(DiskOperation(Kind(kind), name, offset, bytes(raw[at : at + data_bytes])))
        at += data_bytes
    return steps


@dataclass(slots=True)
class Disk:
    """A model of a disk: each file's durable bytes, and the writes and name changes that a crash may lose."""

    durable: list[bytearray] = field(default_factory=list)
    names: dict[str, int] = field(default_factory=dict)  # The names that the program sees.
    durable_names: dict[str, int] = field(default_factory=dict)
    open_names: list[DiskOperation] = field(default_factory=list)
    open_writes: list[_Write] = field(default_factory=list)  # Unsynced writes, each with its file.

    def take(self, step: DiskOperation) -> None:
        """Apply an operation that has returned to the program."""
        if step.kind in (Kind.WRITE, Kind.TRUNCATE):
            self.open_writes.append((self.file_of(step), step))
            self._settle_repeated(step)
        elif step.kind is Kind.DSYNC_WRITE:
            _put(self.durable[self.file_of(step)], step)
        elif step.kind in (Kind.RENAME, Kind.REMOVE):
            self.open_names.append(step)
            _change_name(self.names, step)
        elif step.kind is Kind.SYNC and step.path in self.names:
            self._sync_file(self.names[step.path])
        elif step.kind is Kind.SYNC:
            self._sync_folder(step.path)

    def file_of(self, step: DiskOperation) -> int:
        """Return the index of the operation's file. A new file exists durably at once, empty."""
        if step.path not in self.names:
            self.names[step.path] = self.durable_names[step.path] = len(self.durable)
            self.durable.append(bytearray())
        return self.names[step.path]

    def image(self, survivors: Sequence[_Write], names_kept: int | None = None) -> dict[str, bytes]:
        """Return the files after a crash that keeps these writes and the first `names_kept` name changes (None means
        all).
        """
        names = dict(self.durable_names)
        for step in self.open_names[:names_kept]:
            _change_name(names, step)
        touched = {file: bytearray(self.durable[file]) for file, _ in survivors}
        for file, step in survivors:
            _put(touched[file], step)
        return {name: bytes(touched.get(file, self.durable[file])) for name, file in names.items()}

    def _sync_file(self, file: int) -> None:
        for written, step in self.open_writes:
            if written == file:
                _put(self.durable[file], step)
        self.open_writes = [write for write in self.open_writes if write[0] != file]

    def _sync_folder(self, folder: str) -> None:
        for step in self.open_names:
            if folder in _folders_of(step):
                _change_name(self.durable_names, step)
        self.open_names = [step for step in self.open_names if folder not in _folders_of(step)]

    def _settle_repeated(self, step: DiskOperation) -> None:
        """Treat all but the newest unsynced writes to one place as durable, since the kernel flushes them
        eventually.
        """
        same = [write for write in self.open_writes if _is_same_place(write[1], step)]
        for file, old in same[:-REPEATED_MAX]:
            _put(self.durable[file], old)
            self.open_writes.remove((file, old))


def _is_same_place(one: DiskOperation, other: DiskOperation) -> bool:
    return (one.path, one.offset, len(one.data)) == (other.path, other.offset, len(other.data))


def _folders_of(step: DiskOperation) -> set[str]:
    """Return the folders whose sync makes this name change durable. For a rename, either one is enough."""
    names = (step.path, step.data.decode()) if step.kind is Kind.RENAME else (step.path,)
    return {name.rpartition("/")[0] for name in names}


def _change_name(names: dict[str, int], step: DiskOperation) -> None:
    """Rename or remove a file, or a folder with everything in it."""
    inside = [name for name in names if name == step.path or name.startswith(f"{step.path}/")]
    moved = {name: names.pop(name) for name in inside}
    if step.kind is Kind.RENAME:
        names |= {step.data.decode() + name.removeprefix(step.path): file for name, file in moved.items()}


def _put(data: bytearray, step: DiskOperation) -> None:
    if step.kind is Kind.TRUNCATE:
        del data[step.offset :]
        data.extend(bytes(step.offset - len(data)))
        return
    end = step.offset + len(step.data)
    if len(data) < end:
        data.extend(bytes(end - len(data)))
    data[step.offset : end] = step.data


@dataclass(frozen=True, slots=True)
class Image:
    """The files after a crash during or just after step number `at`."""

    at: int
    description: str
    files: dict[str, bytes]


def images(steps: Sequence[DiskOperation], seed: int) -> Iterator[Image]:
    """Yield the crash images of a trace, in order. Marks produce none; the caller matches them up by `at`."""
    disk, rng = Disk(), random.Random(seed)
    for at, step in enumerate(steps):
        if step.kind is Kind.MARK:
            continue
        if step.kind is Kind.DSYNC_WRITE:
            file = disk.file_of(step)
            for torn in _torn(step, rng, TORN_PER_POINT):
                yield Image(at, "within a synced write", disk.image([*disk.open_writes, (file, torn)]))
                yield Image(at, "within a synced write, the rest lost", disk.image([(file, torn)]))
        disk.take(step)
        yield from _after(disk, at, rng)


def _after(disk: Disk, at: int, rng: random.Random) -> Iterator[Image]:
    writes = disk.open_writes
    for chosen in _subsets(writes, rng):
        yield Image(at, f"{len(chosen)} of {len(writes)} open writes", disk.image(chosen))
        if disk.open_names:
            kept = rng.randrange(len(disk.open_names))
            description = f"{len(chosen)} of {len(writes)} open writes, {kept} of {len(disk.open_names)} names"
            yield Image(at, description, disk.image(chosen, kept))
    if not writes:
        return
    for _ in range(TORN_PER_POINT):
        victim = rng.randrange(len(writes))
        for torn in _torn(writes[victim][1], rng, 1):
            kept_writes = [
                (file, torn) if number == victim else (file, write)
                for number, (file, write) in enumerate(writes)
                if number == victim or rng.random() < 0.5
            ]
            yield Image(at, "a torn write", disk.image(kept_writes))


def _subsets(writes: Sequence[_Write], rng: random.Random) -> Iterator[Sequence[_Write]]:
    """Yield every subset of a few writes. For many, yield each prefix, each alone, all but each, and random subsets."""
    count = len(writes)
    if count <= SUBSETS_OF_MAX:
        yield from itertools.chain.from_iterable(itertools.combinations(writes, n) for n in range(count + 1))
        return
    for n in range(count + 1):
        yield writes[:n]
    for n in range(count):
        yield (writes[n],)
        yield [*writes[:n], *writes[n + 1 :]]
    for _ in range(1 << SUBSETS_OF_MAX):
        yield [write for write in writes if rng.random() < 0.5]


def _torn(step: DiskOperation, rng: random.Random, count: int) -> Iterator[DiskOperation]:
    """Yield `count` torn versions of a write, each a contiguous run of its sectors."""
    sectors = (len(step.data) + SECTOR_BYTES - 1) // SECTOR_BYTES
    if step.kind is Kind.TRUNCATE or sectors < 2:
        return
    for _ in range(count):
        first = rng.randrange(sectors)
        last = rng.randrange(first, sectors)
        if rng.random() < 0.5:
            first = 0
        begin, end = first * SECTOR_BYTES, (last + 1) * SECTOR_BYTES
        yield DiskOperation(step.kind, step.path, step.offset + begin, step.data[begin:end])
