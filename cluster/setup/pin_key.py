"""The PIN key of a local cluster: made with it, and never again."""

from __future__ import annotations

from kibubu_admin.access.certificate_authority import CertificateError
from kibubu_admin.access.certificates import ensure_pin_key
from kibubu_admin.layout import NODE_IDS, Layout

_LEDGERS = ("raft", "ledger", "snapshots")  # as node/storage/data_folder.py has them; a new disk holds lost+found


def bring_pin_key(layout: Layout) -> None:
    """Raises CertificateError where a ledger is there without its key: by a new one, each PIN in it would be wrong."""
    path = layout.pin_key_file
    if not path.exists() and any(_has_ledger(layout, node_id) for node_id in NODE_IDS):
        raise CertificateError(
            f"{path} is missing, and the PINs in the ledger are made with it: bring it back from where copies of keys "
            f"are kept. If none is left, make another: (umask 277; head -c 32 /dev/urandom > {path}); "
            "then each customer needs a new PIN"
        )
    ensure_pin_key(path)


def _has_ledger(layout: Layout, node_id: str) -> bool:
    """Its own, or one that was restored and waits for the next start."""
    return any((layout.data_dir(node_id) / name).exists() for name in _LEDGERS)
