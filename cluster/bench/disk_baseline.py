"""Measures how fast one process can append and sync on this disk, so that results of two machines can be compared."""

from __future__ import annotations

import os
import tempfile
import time
from pathlib import Path

RECORD_BYTES = 128


def synced_records_per_second(folder: Path, batch: int, seconds: float = 1.0) -> float:
    """Return the records per second reached by writing and fdatasyncing blocks of `batch` records one at a time."""
    block = os.urandom(batch * RECORD_BYTES)
    with tempfile.NamedTemporaryFile(dir=folder, prefix="bench-reference-") as file:
        number, written = file.fileno(), 0
        started_s = time.perf_counter()
        while time.perf_counter() - started_s < seconds:
            os.write(number, block)
            os.fdatasync(number)
            written += batch
        return written / (time.perf_counter() - started_s)
