"""Clears the unused bytes in the pages of a compacted LMDB copy.

LMDB reuses page buffers without clearing them. The middle of a tree's page, and the end of a page that holds one large
value, can therefore keep old data, such as a customer key that has since been destroyed or rewrapped.
The layouts are those of LMDB 0.9 on a 64-bit machine. The caller must verify the copy afterwards.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Iterator
from pathlib import Path

PAGES_AT_ONCE = 1_024
_HEADER = struct.Struct("<Q2xHHH")  # page number, flags, and the gap's bounds or the halves of an overflow's page count
_NODE = struct.Struct("<IHH")  # the value's size, flags and the key's size
_BRANCH, _LEAF, _OVERFLOW = 1, 2, 4
_IS_IN_OVERFLOW = 1
_META_PAGES = 2


def clear_slack(path: Path, page_bytes: int) -> None:
    """Overwrite the unused bytes with zeros. A page that looks damaged is left for the verification to report."""
    number, lone_pages = _META_PAGES, set[int]()  # A copy has a leaf's overflow pages before the leaf.
    with path.open("r+b") as file:
        while True:
            start = file.seek(number * page_bytes)
            chunk, ends = memoryview(bytearray(file.read(PAGES_AT_ONCE * page_bytes))), list[tuple[int, int]]()
            if len(chunk) < page_bytes:
                return
            while (at := number * page_bytes - start) + page_bytes <= len(chunk):
                stated, flags, lower, upper = _HEADER.unpack_from(chunk, at)
                count = max(lower | upper << 16, 1) if (stated, flags) == (number, _OVERFLOW) else 1
                if (stated, flags, count) == (number, _OVERFLOW, 1):  # LMDB clears the end of a longer run itself.
                    lone_pages.add(number)
                elif stated == number and flags in (_BRANCH, _LEAF) and _HEADER.size <= lower <= upper <= page_bytes:
                    chunk[at + lower : at + upper] = bytes(upper - lower)
                    if lone_pages and flags == _LEAF:
                        ends += (one for one in _overflows(chunk[at : at + page_bytes], lower) if one[0] in lone_pages)
                        lone_pages.clear()
                number += count
            file.seek(start)
            file.write(chunk)
            for page, used_bytes in ends:
                file.seek(page * page_bytes + used_bytes)
                file.write(bytes(max(page_bytes - used_bytes, 0)))
            file.flush()
            os.fsync(file.fileno())  # One sync of the whole copy could stall a journal on the same disk.


def _overflows(leaf: memoryview, lower: int) -> Iterator[tuple[int, int]]:
    """Yield the first page and the used bytes of each value that is stored outside this leaf."""
    for at in leaf[_HEADER.size : lower & ~1].cast("H"):
        if at + _NODE.size <= len(leaf):
            size, flags, key_bytes = _NODE.unpack_from(leaf, at)
            if flags == _IS_IN_OVERFLOW:
                yield int.from_bytes(leaf[at + _NODE.size + key_bytes :][:8], "little"), _HEADER.size + size
