"""Defines the journal's on-disk format, and the index from log entries to the groups that hold them.

Each sync writes one group of whole blocks, so a synced block is never rewritten. A group has three parts:

- Header: magic, place (segment and block), size, number, term, commit, base, first entry and lengths, followed by a
  digest.
- Head: the vote, the membership record, and each entry's term, length and checksum.
- Entries: their concatenated bytes, padded with zeros to the end of the block.

A group means that the log is truncated before `first`, and that these entries follow. It repeats the term, vote and
other small state, so only the newest group is needed for that. The digest covers the header and head under the folder's
secret key. Old content of a recycled segment, a copy of a group in another place, and a payload that looks like a group
are therefore all rejected.
"""

from __future__ import annotations

import struct
from array import array
from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

import blake3
from zlib_ng.zlib_ng import crc32

from node.storage.disk.files import Bytes
from node.storage.journal.errors import RaftLogCorruptError

BLOCK = 4_096
MAGIC = b"KJL2"
_HEADER = struct.Struct("<4sIQIIQQQQQQII")
_DIGEST_BYTES = 16
_ROW = struct.Struct("<QII")  # term, bytes, crc32
_CHECKED = struct.Struct("<QQ")
_START = _HEADER.size + _DIGEST_BYTES


class GroupLocation(NamedTuple):
    """The location of a group. `segment` is the number of the first group in its file."""

    segment: int
    block: int
    blocks: int


class State(NamedTuple):
    """Everything that the journal stores apart from entries."""

    term: int
    voted_for: str
    commit_index: int
    base_index: int
    base_term: int
    member: bytes


@dataclass(frozen=True, slots=True)
class Group:
    number: int  # counts the folder's syncs from 1
    place: GroupLocation
    state: State
    first: int
    rows: list[tuple[int, int, int]]  # each entry's term, size and CRC-32
    head_bytes: int

    @property
    def last(self) -> int:
        return self.first + len(self.rows) - 1


def blocks_of(state: State, entries: Sequence[tuple[int, bytes]]) -> int:
    size = _START + len(state.voted_for.encode()) + len(state.member)
    size += sum([len(data) for _, data in entries]) + _ROW.size * len(entries)
    return -(-size // BLOCK)


def encode_group(
    key: bytes, number: int, place: GroupLocation, state: State, first: int, entries: Sequence[tuple[int, bytes]]
) -> list[bytes]:
    """Encode a group as a list of buffers that together fill `place.blocks` blocks."""
    vote = state.voted_for.encode()
    rows = [
        _ROW.pack(term, len(data), crc_of(index, term, data)) for index, (term, data) in enumerate(entries, start=first)
    ]
    header = _HEADER.pack(
        MAGIC, place.blocks, place.segment, place.block, len(vote), number, state.term, state.commit_index,
        state.base_index, state.base_term, first, len(entries), len(state.member),
    )  # fmt: skip
    head = b"".join((vote, state.member, *rows))
    parts = [header + _digest(key, header, head) + head, *[data for _, data in entries if data]]
    parts.append(bytes(place.blocks * BLOCK - sum(map(len, parts))))
    return parts


def measure(block: Bytes) -> tuple[int, int]:
    """Return the head size and total size of the group that seems to start in this block, or (0, 0) if none does."""
    if len(block) < _START or block[:4] != MAGIC:
        return 0, 0
    fields = _HEADER.unpack_from(block)
    head = _START + int(fields[4]) + int(fields[12]) + _ROW.size * int(fields[11])
    size = int(fields[1]) * BLOCK
    return (head, size) if head <= size else (0, 0)


def decode_group(key: bytes, segment: int, block: int, data: Bytes) -> Group | None:
    """Decode a group from at least its head. Return None unless it belongs to this folder and this exact place."""
    size, _ = measure(data)
    if not size or len(data) < size:
        return None
    (
        _, blocks, its_segment, its_block, vote_bytes, number, term, commit, base_index, base_term, first, count,
        member_bytes,
    ) = _HEADER.unpack_from(data)  # fmt: skip
    view = memoryview(data)
    if (its_segment, its_block) != (segment, block) or bytes(view[_HEADER.size : _START]) != _digest(
        key, view[: _HEADER.size], view[_START:size]
    ):
        return None
    vote, member = bytes(view[_START : _START + vote_bytes]), bytes(view[_START + vote_bytes :][:member_bytes])
    state = State(term, vote.decode(), commit, base_index, base_term, member)
    rows = list(_ROW.iter_unpack(view[size - _ROW.size * count : size]))
    return Group(number, GroupLocation(segment, block, blocks), state, first, rows, size)


def entries_of(group: Group, data: Bytes, first: int, last: int) -> list[tuple[int, bytes]]:
    """Return the verified entries `first` to `last`, from `data` that starts with entry `first`."""
    view, at = memoryview(data), 0
    entries = []
    for index in range(first, last + 1):
        term, size, crc = group.rows[index - group.first]
        entry = bytes(view[at : at + size])
        if len(entry) != size or crc_of(index, term, entry) != crc:
            raise RaftLogCorruptError(f"entry {index} does not match its checksum")
        entries.append((term, entry))
        at += size
    return entries


def damaged_entry(group: Group, data: Bytes) -> int:
    """Return the index of the first corrupt entry of the whole group in `data`, or 0 if all are intact."""
    view, at = memoryview(data), group.head_bytes
    for index, (term, size, crc) in enumerate(group.rows, start=group.first):
        entry = view[at : at + size]
        if len(entry) != size or crc_of(index, term, entry) != crc:
            return index
        at += size
    return 0


def crc_of(index: int, term: int, data: Bytes) -> int:
    return crc32(data, crc32(_CHECKED.pack(index, term)))


def _digest(key: bytes, header: Bytes, head: Bytes) -> bytes:
    digest = blake3.blake3(header, key=key)
    digest.update(head)
    return digest.digest(_DIGEST_BYTES)


class IndexedGroup(NamedTuple):
    place: GroupLocation
    first: int  # the group's first entry
    last: int  # its last valid entry; a later group may have replaced the rest


class LogIndex:
    def __init__(self) -> None:
        self._firsts = array("Q")
        self._segments = array("Q")
        self._blocks = array("I")
        self._sizes = array("I")
        self.last = 0  # the last entry of the newest group
        self.bytes = 0  # the size on disk of all indexed groups

    def __len__(self) -> int:
        return len(self._firsts)

    def add(self, first: int, last: int, place: GroupLocation) -> None:
        self._firsts.append(first)
        self._segments.append(place.segment)
        self._blocks.append(place.block)
        self._sizes.append(place.blocks)
        self.last = last
        self.bytes += place.blocks * BLOCK

    def cut(self, first: int) -> None:
        """Remove the entries from `first` on, which were truncated."""
        if first > self.last:
            return
        keep = len(self)
        while keep and self._firsts[keep - 1] >= first:
            keep -= 1
        self._delete(keep, len(self))
        self.last = min(self.last, first - 1)

    def drop(self, base: int) -> None:
        """Remove the groups that hold only entries up to `base`, which are no longer needed."""
        count = len(self) if base >= self.last else bisect_right(self._firsts, base + 1) - 1
        if count > 0:
            self._delete(0, count)

    def find(self, index: int) -> IndexedGroup:
        """Return the group that holds an entry. Raise KeyError if no group does."""
        at = self.number_of(index)
        if at < 0 or index > self.last:
            raise KeyError(index)
        return self._found(at)

    def run(self, index: int, last: int, blocks_max: int) -> list[IndexedGroup]:
        """Return the group with entry `index` and the following groups in its file, up to entry `last` or `blocks_max`.

        Raise KeyError if no group holds entry `index`.
        """
        run = [self.find(index)]
        begin, segment = run[0].place.block, run[0].place.segment
        at = self.number_of(index)
        while run[-1].last < last and self._segments[at := at + 1] == segment:
            if self._blocks[at] + self._sizes[at] - begin > blocks_max:
                break
            run.append(self._found(at))
        return run

    def number_of(self, index: int) -> int:
        """Return the index of the group that holds an entry, or -1 if the entry precedes all groups."""
        return bisect_right(self._firsts, index) - 1

    def first(self, number: int) -> int:
        return self._firsts[number]

    def place(self, number: int) -> GroupLocation:
        return GroupLocation(self._segments[number], self._blocks[number], self._sizes[number])

    def behind(self, number: int, bytes_max: int) -> int:
        """Return the number of the group that is `bytes_max` after this one, or `len(self)` if the index ends first."""
        size = 0
        while number < len(self) and size < bytes_max:
            size += self._sizes[number] * BLOCK
            number += 1
        return number

    def _found(self, number: int) -> IndexedGroup:
        last = self._firsts[number + 1] - 1 if number + 1 < len(self) else self.last
        return IndexedGroup(self.place(number), self._firsts[number], last)

    def _delete(self, begin: int, end: int) -> None:
        self.bytes -= BLOCK * sum(self._sizes[begin:end])
        for numbers in (self._firsts, self._segments, self._blocks, self._sizes):
            del numbers[begin:end]
