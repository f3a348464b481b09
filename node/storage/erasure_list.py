"""Keeps the list of erasures in a file outside the ledger, so that restoring an older backup does not undo them.

Each line has a key ID in hexadecimal, an account number and the account's creation time. None of them is personal data.
Lines are only appended, and two lists are merged by concatenating them.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from pathlib import Path

from node.ledger.history import Erasure
from node.storage.disk.files import sync_path

ERASURES = "erasures"  # the file's name in a data folder and in a backup
_LINE = re.compile(r"([0-9a-f]{32}) ([0-9]{1,19}) ([0-9]{1,19});", re.ASCII)


def erasures_in(text: str) -> set[Erasure]:
    """Parse a list. A line that a crash cut short lacks its semicolon, and is ignored."""
    found = _LINE.findall(text)
    return {Erasure(bytes.fromhex(key_id), int(account), int(created_ns)) for key_id, account, created_ns in found}


def read_erasures(path: Path) -> set[Erasure]:
    """Return the erasures in a file, or none if it does not exist."""
    try:
        return erasures_in(path.read_text(encoding="ascii", errors="replace"))
    except FileNotFoundError:
        return set()


def append_erasures(path: Path, erasures: Iterable[Erasure]) -> None:
    """Add erasures to a file durably. Without any, the file is not created."""
    lines = [f"{one.key_id.hex()} {one.account_number} {one.created_ns};\n" for one in sorted(erasures)]
    if not lines:
        return
    with path.open("a", encoding="ascii") as file:
        file.write("".join(lines))
        file.flush()
        os.fsync(file.fileno())
    sync_path(path.parent)
