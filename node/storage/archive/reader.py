"""Reads archived batches, exactly as they were stored in LMDB."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING

from node.storage.archive.catalog import Catalog, Segment

if TYPE_CHECKING:
    from node.storage.archive.parquet import RowGroup

GROUPS_KEPT_MAX = 32
BATCHES_KEPT_MAX = 16  # A retry of thousands of transfers reads the same few batches once for each transfer.


class ArchiveReader:
    """A thread-safe, caching reader of the archive. Reads raise ArchiveError if a file is missing or damaged."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._kept_group = lru_cache(GROUPS_KEPT_MAX)(self.group)
        self._kept_batch = lru_cache(BATCHES_KEPT_MAX)(self._batch)

    def batch(self, catalog: Catalog, position: int) -> bytes | None:
        """Return the stored batch at this position, or None if it is not in the archive."""
        segment = catalog.holding(position)
        return self._kept_batch(segment, position) if segment is not None else None

    def _batch(self, segment: Segment, position: int) -> bytes:
        return self._kept_group(segment, bisect_right(segment.group_firsts, position) - 1).batch(position)

    def check(self, catalog: Catalog, positions: Iterable[int]) -> None:
        """Verify that these entries can be read from their files, bypassing the cache."""
        groups = {(one, bisect_right(one.group_firsts, at) - 1) for at in positions if (one := catalog.holding(at))}
        for segment, number in groups:
            self.group(segment, number)

    def batches(self, catalog: Catalog, first: int) -> Iterator[tuple[int, bytes]]:
        """Yield (position, stored batch) for every archived entry from `first` on."""
        for segment in catalog.segments(first):
            for number in range(max(bisect_right(segment.group_firsts, first) - 1, 0), len(segment.group_firsts)):
                group = self.group(segment, number)
                yield from ((position, group.batch(position)) for position in group.positions if position >= first)

    def group(self, segment: Segment, number: int) -> RowGroup:
        """Read and verify a row group from its file, bypassing the cache."""
        from node.storage.archive.parquet import RowGroup  # Only a node with an archive loads pyarrow.

        return RowGroup(self.folder, segment, number)
