"""Memory for as many accounts as there may ever be: only address space, until a row is written.

So a table of accounts never moves and is never copied, and costs what its rows cost. Huge pages, where the system
gives them on request: with millions of rows, a row at random would otherwise miss the processor's table of pages, too.
The first rows have ordinary pages: a small ledger would wait for megabytes of zeros at each start.
"""

from __future__ import annotations

import contextlib
import mmap
from typing import Any

import numpy as np
import numpy.typing as npt

_NORESERVE = 0x4000  # <sys/mman.h> on Linux: the mapping is no promise that there is so much memory
_SMALL_PAGES_BYTES = 256 << 10  # some hundred accounts
_HUGE_PAGE_BYTES = 2 << 20
_FLAGS = mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS | _NORESERVE


def reserved(shape: tuple[int, ...], dtype: Any) -> npt.NDArray[Any]:
    """Zeros. Where the system refuses so much address space, for a half, a quarter and so on of the rows."""
    return mapped(shape, dtype)[1]


def give_back(memory: mmap.mmap, kept_bytes: int) -> None:
    """All behind them is zeros again, and costs nothing. Huge pages stay whole."""
    first = -(-kept_bytes // _HUGE_PAGE_BYTES) * _HUGE_PAGE_BYTES
    if first < len(memory):
        with contextlib.suppress(OSError):  # the memory may be locked
            memory.madvise(mmap.MADV_DONTNEED, first)


def mapped(shape: tuple[int, ...], dtype: Any) -> tuple[mmap.mmap, npt.NDArray[Any]]:
    """As `reserved`, with the memory that it lies in."""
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
