"""Reads entries from a segment, with one read for adjacent groups.

In quiet hours every entry has its own group, and a node that returns after such hours needs thousands of them.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from node.storage.disk.folder import Bytes, File
from node.storage.journal.errors import RaftLogCorruptError
from node.storage.journal.groups import BLOCK, Group, GroupLocation, decode_group, entries_of, measure
from node.storage.journal.index import IndexedGroup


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
