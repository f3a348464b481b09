"""Writes a file atomically: the old file stays until the new one is complete."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def whole_file(path: Path) -> Iterator[Path]:
    """Where to write: beside `path`, whose place it takes at the end. After an error, or Ctrl-C, nothing is left."""
    if path.exists() and not path.is_file():
        yield path  # /dev/stdout, or another program's pipe
        return
    target = path.resolve()  # a link stays one
    partial = target.with_name(f".{target.name[:200]}.{os.getpid()}.partial")
    try:
        yield partial
        if target.exists():
            shutil.copymode(target, partial)
        partial.replace(target)
    finally:
        partial.unlink(missing_ok=True)
