"""Reads a segment file: either chosen entries, with one read for adjacent groups, or all groups in order.

In quiet hours every entry has its own group, and a node that returns after such hours needs thousands of them.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from node.storage.disk.files import Bytes, File
from node.storage.journal.errors import RaftLogCorruptError
from node.storage.journal.groups import (
    BLOCK,
    MAGIC,
    Group,
    GroupLocation,
    IndexedGroup,
    damaged_entry,
    decode_group,
    entries_of,
    measure,
)

_CHUNK_BYTES = 1 << 20


class Wanted(NamedTuple):
    first: int
    last: int
    bytes_max: int  # may be exceeded only by a single entry


def read_entries(file: File, key: bytes, run: Sequence[IndexedGroup], wanted: Wanted) -> list[tuple[int, bytes]]:
    """Read at least one of the wanted entries from adjacent groups. Raise RaftLogCorruptError if they are damaged."""
    if len(run) == 1:
        return _read_group(file, key, run[0].place, wanted)
    begin, end = run[0].place.block, run[-1].place.block + run[-1].place.blocks
    data = memoryview(file.read((end - begin) * BLOCK, begin * BLOCK))
    entries: list[tuple[int, bytes]] = []
    bytes_left = wanted.bytes_max
    for place, first, last in run:
        at = (place.block - begin) * BLOCK
        group_data = data[at : at + place.blocks * BLOCK]
        group = _checked(decode_group(key, place.segment, place.block, group_data), place)
        part = Wanted(max(first, wanted.first), min(last, wanted.last), bytes_left)
        skipped, size, count = _extent(group, part)
        bytes_left -= size
        if bytes_left < 0 and entries:
            break
        entries += entries_of(group, group_data[group.head_bytes + skipped :], part.first, part.first + count - 1)
        if part.first + count <= part.last:
            break
    return entries


def _read_group(file: File, key: bytes, place: GroupLocation, wanted: Wanted) -> list[tuple[int, bytes]]:
    """Read only the wanted entries of one group, which may be many megabytes in size."""
    offset = place.block * BLOCK
    data = file.read(BLOCK, offset)
    head, _ = measure(data)
    if head > BLOCK:
        data = file.read(head, offset)
    group = _checked(decode_group(key, place.segment, place.block, data), place)
    skipped, size, count = _extent(group, wanted)
    begin = group.head_bytes + skipped
    body: Bytes = data[begin : begin + size] if begin + size <= len(data) else file.read(size, offset + begin)
    return entries_of(group, body, wanted.first, wanted.first + count - 1)


def _checked(group: Group | None, place: GroupLocation) -> Group:
    if group is None:
        raise RaftLogCorruptError(f"segment {place.segment}: the group at block {place.block} is damaged")
    return group


def _extent(group: Group, wanted: Wanted) -> tuple[int, int, int]:
    """Return the bytes to skip before the first wanted entry, and the size and number of the entries that fit."""
    begin = wanted.first - group.first
    sizes = [row[1] for row in group.rows[: wanted.last - group.first + 1]]
    size, end = sizes[begin], begin + 1
    while end < len(sizes) and size + sizes[end] <= wanted.bytes_max:
        size += sizes[end]
        end += 1
    return sum(sizes[:begin]), size, end - begin


class _Reader:
    """A buffer that reads a file in large pieces."""

    def __init__(self, file: File) -> None:
        self._file = file
        self._data, self._offset = memoryview(b""), 0

    def read(self, size: int, offset: int) -> memoryview:
        at = offset - self._offset
        if at < 0 or at + size > len(self._data):
            self._data, self._offset, at = memoryview(self._file.read(max(size, _CHUNK_BYTES), offset)), offset, 0
        return self._data[at : at + size]


def walk(file: File, key: bytes, segment: int, block: int = 0, stop: int | None = None) -> Iterator[tuple[Group, int]]:
    """Yield the groups from `block` until `stop` or an invalid group, each with its first damaged entry or 0."""
    reader, number = _Reader(file), segment if block == 0 else 0
    while stop is None or block < stop:
        _, size = measure(reader.read(BLOCK, block * BLOCK))
        if not size or block * BLOCK + size > file.size:
            return
        data = reader.read(size, block * BLOCK)
        group = decode_group(key, segment, block, data)
        if group is None or (number and group.number != number):
            return
        yield group, damaged_entry(group, data)
        block, number = block + group.place.blocks, group.number + 1


def has_group_behind(file: File, key: bytes, segment: int, block: int) -> bool:
    """Return whether a valid group starts after `block`. A group at `block` itself may be a torn write."""
    for offset in range((block + 1) * BLOCK, file.size, _CHUNK_BYTES):
        data = file.read(_CHUNK_BYTES, offset)
        at = data.find(MAGIC)
        while at >= 0:
            if at % BLOCK == 0:
                head, _ = measure(data[at : at + BLOCK])
                whole = data[at : at + BLOCK] if head <= BLOCK else file.read(head, offset + at)
                if decode_group(key, segment, (offset + at) // BLOCK, whole) is not None:
                    return True
            at = data.find(MAGIC, at + 1)
    return False
