"""Reads the log files of a local cluster, and builds the journalctl command of a host, for `kibubu logs`."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from kibubu_shared.process.logs import one_line

POLL_S = 0.2
_BLOCK_BYTES = 1 << 16


class LogFile:
    """A log that is read in whole lines, starting with its last `count` lines."""

    def __init__(self, path: Path, count: int) -> None:
        self._path, self._inode = path, path.stat().st_ino
        self._offset = _start_of_last_lines(path, count)

    def new_lines(self, *, is_last_read: bool) -> Iterator[str]:
        """Yield the lines that were added. A rotated or truncated file is read from its start."""
        try:
            file = self._path.open("rb")
        except FileNotFoundError:
            return
        with file:
            now = os.fstat(file.fileno())
            if now.st_ino != self._inode or now.st_size < self._offset:
                self._inode, self._offset = now.st_ino, 0
            file.seek(self._offset)
            for line in file:
                if not line.endswith(b"\n") and not is_last_read:
                    return  # The process is still writing this line.
                self._offset += len(line)
                yield one_line(line.removesuffix(b"\n").decode(errors="replace"))


def _start_of_last_lines(path: Path, count: int) -> int:
    """Return the offset of the last `count` lines. The file is read backwards, because it may be very large."""
    with path.open("rb") as file:
        size = file.seek(0, os.SEEK_END)
        end = size - 1  # The final newline starts no line.
        while count and end > 0:
            start = file.seek(max(0, end - _BLOCK_BYTES))
            block = file.read(end - start)
            at = len(block)
            while (at := block.rfind(b"\n", 0, at)) >= 0:
                count -= 1
                if not count:
                    return start + at + 1
            end = start
    return 0 if count else size


def lines_of(paths: Mapping[str, Path], count: int, *, follow: bool) -> Iterator[tuple[str, str]]:
    """Yield the last lines of each log with its service's name. With `follow`, go on yielding new lines forever."""
    logs = {name: LogFile(path, count) for name, path in paths.items()}
    while True:
        for name, log in logs.items():
            yield from ((name, line) for line in log.new_lines(is_last_read=not follow))
        if not follow:
            return
        time.sleep(POLL_S)


def journal_command(services: Sequence[str], count: int, *, follow: bool, as_json: bool) -> list[str]:
    # Without --all, JSON output has null instead of a message of more than 4,096 bytes, such as a traceback.
    options = ["--no-pager", f"--lines={count}", *(["--follow"] * follow), *(["--output=json", "--all"] * as_json)]
    return ["journalctl", *options, *(f"--unit=kibubu-{name}" for name in services)]
