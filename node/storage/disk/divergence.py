"""Keeps a node whose ledger has diverged from starting until an operator has investigated.

Otherwise it could become the leader, and its wrong ledger would be used.
"""

from __future__ import annotations

from pathlib import Path

from node.storage.disk.files import write_durably

MARK = "differs"


def mark_diverged(folder: Path, reason: str) -> None:
    """Durably mark the data folder as diverged, which prevents the node from starting."""
    write_durably(folder / MARK, reason.encode())


def divergence_reason(folder: Path) -> str:
    """Return why the node may not start and what to do about it, or "" if it may start."""
    try:
        reason = (folder / MARK).read_text(encoding="utf-8")
    except FileNotFoundError:
        return ""
    return (
        f"this node has stopped because its ledger differs from the other nodes' ({reason}), and it stays "
        f"down until an operator has investigated. Move everything in {folder} to another place and keep "
        "it for the investigation: with an empty folder, the node rejoins and receives the other nodes' "
        f"ledger. Only if you know that its own ledger is right: remove {folder / MARK}"
    )
