"""Records what a power cut would leave of a folder: each file's content and each folder's names at their last sync.

Only syncs made from Python are seen. LMDB's own syncs do not count.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from blake3 import blake3


class Durability:
    def __init__(self, monkeypatch: pytest.MonkeyPatch, cleanup: ExitStack) -> None:
        self._monkeypatch, self._cleanup = monkeypatch, cleanup
        self._synced: dict[int, object] = {}  # by inode
        for name in ("fsync", "fdatasync"):
            monkeypatch.setattr(os, name, lambda descriptor: self._record(Path(f"/proc/self/fd/{descriptor}")))

    def sync_all(self, root: Path) -> None:
        """Marks everything that exists as durable, as the starting point of a test."""
        for path in (root, *root.rglob("*")):
            self._record(path)

    def unsynced(self, *paths: Path) -> list[Path]:
        """Returns the files and folders among `paths` that have changed since their last sync."""
        return [path for path in paths if self._synced.get(path.stat().st_ino) != _state_of(path)]

    def unsynced_under(self, root: Path) -> list[Path]:
        return self.unsynced(root, *root.rglob("*"))

    def before(self, owner: Any, name: str, check: Callable[..., list[Path]]) -> list[list[Path]]:
        """Calls `check` with the arguments of each call of a function, before it runs. Returns the growing results."""
        results: list[list[Path]] = []
        function = getattr(owner, name)

        def checked(*arguments: Any, **named: Any) -> Any:
            results.append(check(*arguments))
            return function(*arguments, **named)

        self._monkeypatch.setattr(owner, name, checked)
        return results

    def _record(self, path: Path) -> None:
        self._cleanup.callback(os.close, os.open(path, os.O_PATH))  # An open inode's number is not used again.
        self._synced[path.stat().st_ino] = _state_of(path)


def _state_of(path: Path) -> object:
    """An empty file has no content that could be lost."""
    if path.is_dir():
        with os.scandir(path) as entries:
            return {entry.name: entry.inode() for entry in entries}
    return blake3(path.read_bytes()).digest() if path.stat().st_size else None
