"""Writes a file atomically: the old file stays until the new one is complete."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def atomic_path(path: Path) -> Iterator[Path]:
    """Yield a temporary path that replaces `path` when the block ends. After an error or Ctrl-C it is deleted."""
    if path.exists() and not path.is_file():
        yield path  # Such as /dev/stdout or a named pipe.
        return
    target = path.resolve()  # Replace a symbolic link's target, not the link.
    partial = target.with_name(f".{target.name[:200]}.{os.getpid()}.partial")
    try:
        yield partial
        if target.exists():
            shutil.copymode(target, partial)
        partial.replace(target)
    finally:
        partial.unlink(missing_ok=True)
