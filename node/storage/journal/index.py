"""Maps log entries to the groups on disk that hold them, using four numbers for each group that has entries."""

from __future__ import annotations

from array import array
from bisect import bisect_right
from typing import NamedTuple

from node.storage.journal.groups import BLOCK, GroupLocation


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
