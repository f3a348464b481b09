"""Creates a local cluster's PIN key and master key, and refuses to replace a lost one."""

from __future__ import annotations

import subprocess

from kibubu_shared.admin.access.certificate_authority import CertificateError
from kibubu_shared.admin.access.certificates import ensure_master_key, ensure_pin_key
from kibubu_shared.admin.layout import NODE_IDS, PROJECT_ROOT, Layout
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.services import process_environment
from kibubu_shared.process.master_key_file import MASTER_KEY_SETTING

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


def ensure_local_master_key(layout: Layout) -> None:
    """Create the master key for a new cluster, or for one that has never had a master key.

    Raises CertificateError if the key is missing and a ledger may be encrypted with it.
    """
    path = layout.master_key_file
    if not path.exists() and any(_has_ledger(layout, one) and _may_be_encrypted(layout, one) for one in NODE_IDS):
        raise CertificateError(
            f"{path} is missing, and the personal data in the ledger is encrypted with it. Restore the file from "
            "your copy of the keys. A new master key cannot decrypt that data, so none was created. If no "
            "copy is left, see docs/operate/encryption.md"
        )
    ensure_master_key(path)


def _may_be_encrypted(layout: Layout, node_id: str) -> bool:
    """Return whether the node has run with a master key, or has a ledger from elsewhere that names one."""
    config, ledger = layout.config_file(node_id), layout.data_dir(node_id) / "ledger"
    if config.exists() and f"\n{MASTER_KEY_SETTING} = " in config.read_text(encoding="utf-8"):
        return True
    # A running node has no master key, because its configuration names none.
    if not (ledger / "data.mdb").exists() or processes.find_process(layout.pid_file(node_id)):
        return False
    done = subprocess.run(
        [layout.python, "-m", "node.backup", "master-key", ledger],
        cwd=PROJECT_ROOT, env=process_environment(), capture_output=True, text=True, check=False,
    )  # fmt: skip
    return bool(done.stdout.strip())  # A node reports an unreadable ledger itself, and refuses a wrong key.


def _has_ledger(layout: Layout, node_id: str) -> bool:
    """Return whether the node has a ledger, including a restored one that it has not started with yet."""
    return any((layout.data_dir(node_id) / name).exists() for name in _LEDGERS)
