"""Reserves address space for the largest possible account table. Memory is used only when a row is written.

The table therefore never moves and is never copied. It uses huge pages where the system offers them, because random
access to millions of rows would otherwise miss the TLB. The first rows use ordinary pages, so that a small ledger does
not wait for megabytes to be zeroed at every start.
"""

from __future__ import annotations

import contextlib
import mmap
from typing import Any

import numpy as np
import numpy.typing as npt

_NORESERVE = 0x4000  # from <sys/mman.h> on Linux: do not reserve swap for the mapping
_SMALL_PAGES_BYTES = 256 << 10  # a few hundred accounts
_HUGE_PAGE_BYTES = 2 << 20
_FLAGS = mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS | _NORESERVE


def reserved(shape: tuple[int, ...], dtype: Any) -> npt.NDArray[Any]:
    """Return a zeroed, lazily allocated array. If the system refuses the size, halve the rows until it accepts."""
    return mapped(shape, dtype)[1]


def give_back(memory: mmap.mmap, kept_bytes: int) -> None:
    """Release the memory after the first `kept_bytes`, rounded up to a huge page. It reads as zeros afterwards."""
    first = -(-kept_bytes // _HUGE_PAGE_BYTES) * _HUGE_PAGE_BYTES
    if first < len(memory):
        with contextlib.suppress(OSError):  # the memory may be locked
            memory.madvise(mmap.MADV_DONTNEED, first)


def mapped(shape: tuple[int, ...], dtype: Any) -> tuple[mmap.mmap, npt.NDArray[Any]]:
    """Return an array like `reserved` does, together with its underlying mapping."""
    rows, *others = shape
    each = int(np.dtype(dtype).itemsize * np.prod(others, dtype=np.int64))
    while rows:
        with contextlib.suppress(OSError):
            memory = mmap.mmap(-1, rows * each, flags=_FLAGS)
            if rows * each > _SMALL_PAGES_BYTES:
                with contextlib.suppress(OSError):
                    memory.madvise(mmap.MADV_HUGEPAGE, _SMALL_PAGES_BYTES)
            return memory, np.frombuffer(memory, dtype=dtype).reshape(rows, *others)
        rows //= 2
    raise MemoryError(f"no address space for a table of rows of {each} bytes")
