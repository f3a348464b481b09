"""Tunes a node's process at start-up: reuse of freed memory, available memory and connection limits.

Log entries, batches and LMDB's dirty pages are buffers of a megabyte that are allocated and freed hundreds of times a
second. By default, glibc returns each to the system and receives zeroed pages again. With batches of 8,000 transfers,
that took a fifth of a node's CPU time.
"""

from __future__ import annotations

import ctypes
import resource
from collections.abc import Iterator
from pathlib import Path, PurePosixPath

_M_TRIM_THRESHOLD, _M_TOP_PAD, _M_MMAP_THRESHOLD, _M_ARENA_MAX = -1, -2, -3, -8  # <malloc.h>
_KEPT_BYTES = (1 << 31) - 1  # the largest value that mallopt accepts; freed memory is kept for reuse
_TOP_PAD_BYTES = 16 << 20
_MMAP_FROM_BYTES = 32 << 20  # glibc's own maximum
_LIMITS = {  # the memory limit files of cgroups v2 and v1
    "": ("sys/fs/cgroup", ("memory.max", "memory.high")),
    "memory": ("sys/fs/cgroup/memory", ("memory.limit_in_bytes",)),
}
CONNECTIONS_MAX = 4_096  # for each port; further connections are closed at once
HANDSHAKE_MS_MAX = 5_000  # a client that has not presented its certificate by then is disconnected


def keep_memory() -> bool:
    """Make glibc keep freed memory for reuse. Return False if that is not possible, which only costs speed."""
    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)
    if mallopt is None:
        return False
    settings = (
        (_M_ARENA_MAX, 1),  # buffers are freed by a different thread than allocated them
        (_M_MMAP_THRESHOLD, _MMAP_FROM_BYTES),
        (_M_TRIM_THRESHOLD, _KEPT_BYTES),
        (_M_TOP_PAD, _TOP_PAD_BYTES),
    )
    return all(mallopt(name, value) == 1 for name, value in settings)


def spare_bytes(root: Path = Path("/")) -> int:
    """Return the system's available memory, capped at half of every enclosing cgroup's limit, or 0 if unknown."""
    try:
        sizes = dict(line.split()[:2] for line in (root / "proc/meminfo").read_text(encoding="ascii").splitlines())
        return min([int(sizes["MemAvailable:"]) << 10, *(limit // 2 for limit in _limits_bytes(root))])
    except OSError, KeyError, ValueError:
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
    """Return gRPC server options that limit the connections and the handshake time on one port.

    Anybody who reaches the port can open a connection, even without a certificate. Each of a node's two ports may use a
    quarter of the file limit, which leaves half for other uses.
    """
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    return (
        ("grpc.max_allowed_incoming_connections", min(CONNECTIONS_MAX, files_max // 4)),
        ("grpc.server_handshake_timeout_ms", HANDSHAKE_MS_MAX),
    )
