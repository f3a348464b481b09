"""Creates a local cluster's PIN key, and refuses to replace a lost one."""

from __future__ import annotations

from kibubu_admin.access.certificate_authority import CertificateError
from kibubu_admin.access.certificates import ensure_pin_key
from kibubu_admin.layout import NODE_IDS, Layout

_LEDGERS = ("raft", "ledger", "snapshots")  # The folders of node/storage/data_folder.py. An empty disk has lost+found.


def ensure_local_pin_key(layout: Layout) -> None:
    """Create the PIN key if it is missing.

    Raises CertificateError if a ledger exists, as all its PINs would then fail.
    """
    path = layout.pin_key_file
    if not path.exists() and any(_has_ledger(layout, node_id) for node_id in NODE_IDS):
        raise CertificateError(
            f"{path} is missing, and the PINs in the ledger are made with it: bring it back from where copies of keys "
            f"are kept. If none is left, make another: (umask 277; head -c 32 /dev/urandom > {path}); "
            "then each customer needs a new PIN"
        )
    ensure_pin_key(path)


def _has_ledger(layout: Layout, node_id: str) -> bool:
    """Return whether the node has a ledger, including a restored one that it has not started with yet."""
    return any((layout.data_dir(node_id) / name).exists() for name in _LEDGERS)
