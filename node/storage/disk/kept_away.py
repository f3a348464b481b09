"""Keeps a node whose ledger has diverged from starting until an operator has investigated.

Otherwise it could become the leader, and its wrong ledger would be used.
"""

from __future__ import annotations

from pathlib import Path

from node.storage.disk.files import write_durably

MARK = "differs"


def keep_away(folder: Path, reason: str) -> None:
    """Durably mark the data folder as diverged, which prevents the node from starting."""
    write_durably(folder / MARK, reason.encode())


def why_kept_away(folder: Path) -> str:
    """Return why the node may not start and what to do about it, or "" if it may start."""
    try:
        reason = (folder / MARK).read_text(encoding="utf-8")
    except FileNotFoundError:
        return ""
    return (
        f"this node has stopped because its ledger is not that of the others ({reason}), and takes no part until "
        f"somebody has looked. Move everything that is in {folder} to another place, for whoever finds out why: with "
        f"an empty folder the node joins anew and gets the others' ledger. Only if its own is known to be right: "
        f"remove {folder / MARK}"
    )
