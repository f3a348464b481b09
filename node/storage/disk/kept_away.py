"""A node whose ledger differs from the others' does not start until an operator has looked at it: it might become
leader, and then its books would count."""

from __future__ import annotations

from pathlib import Path

from node.storage.disk.files import write_durably

MARK = "differs"


def keep_away(folder: Path, reason: str) -> None:
    """Durable when it returns."""
    write_durably(folder / MARK, reason.encode())


def why_kept_away(folder: Path) -> str:
    """The reason and what to do about it; "" = the node may start."""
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
