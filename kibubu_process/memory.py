"""What a node asks of its process before anything else runs: memory that is used again, and files enough.

Entries, batches and LMDB's dirty pages are buffers of a megabyte, made and freed hundreds of times a second. glibc
gives each back to the system and gets it again as cleared pages: a fifth of a node's CPU time at 8,000 a batch.
"""

from __future__ import annotations

import ctypes
import resource
from collections.abc import Iterator
from pathlib import Path, PurePosixPath

_M_TRIM_THRESHOLD, _M_TOP_PAD, _M_MMAP_THRESHOLD, _M_ARENA_MAX = -1, -2, -3, -8  # <malloc.h>
_KEPT_BYTES = (1 << 31) - 1  # the largest int that mallopt takes: freed memory stays for the next buffer
_TOP_PAD_BYTES = 16 << 20
_MMAP_FROM_BYTES = 32 << 20  # glibc's own maximum
_LIMITS = {  # of control groups, in version 2 and in version 1
    "": ("sys/fs/cgroup", ("memory.max", "memory.high")),
    "memory": ("sys/fs/cgroup/memory", ("memory.limit_in_bytes",)),
}
CONNECTIONS_MAX = 4_096  # to one port; further ones are closed at once
HANDSHAKE_MS_MAX = 5_000  # then a caller that has not shown its certificate is cut off


def keep_memory() -> bool:
    """False where the C library has no mallopt: everything works, more slowly."""
    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)
    if mallopt is None:
        return False
    settings = (
        (_M_ARENA_MAX, 1),  # a buffer is freed by another thread than it was made by; one arena serves both
        (_M_MMAP_THRESHOLD, _MMAP_FROM_BYTES),
        (_M_TRIM_THRESHOLD, _KEPT_BYTES),
        (_M_TOP_PAD, _TOP_PAD_BYTES),
    )
    return all(mallopt(name, value) == 1 for name, value in settings)


def spare_bytes(root: Path = Path("/")) -> int:
    """What the system could give this process at once, but no more than half of any control group's limit above it;
    0 = it does not say."""
    try:
        sizes = dict(line.split()[:2] for line in (root / "proc/meminfo").read_text(encoding="ascii").splitlines())
        return min([int(sizes["MemAvailable:"]) << 10, *(limit // 2 for limit in _limits_bytes(root))])
    except (OSError, KeyError, ValueError):
        return 0


def _limits_bytes(root: Path) -> Iterator[int]:
    for line in (root / "proc/self/cgroup").read_text(encoding="utf-8").splitlines():
        _, controllers, path = line.split(":", 2)
        folder, names = _LIMITS.get(controllers, ("", ()))
        group = PurePosixPath(path.lstrip("/"))
        for file in (root / folder / one / name for one in (group, *group.parents) for name in names):
            if file.exists() and (text := file.read_text(encoding="ascii").strip()) != "max":
                yield int(text)


def port_options() -> tuple[tuple[str, int], ...]:
    """Whoever reaches a port may open connections, certificate or not. Two ports: half of the files are for others."""
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    return (
        ("grpc.max_allowed_incoming_connections", min(CONNECTIONS_MAX, files_max // 4)),
        ("grpc.server_handshake_timeout_ms", HANDSHAKE_MS_MAX),
    )
