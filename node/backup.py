"""Takes, checks and restores a backup of one node's ledger.

`take` copies the ledger of a running or stopped node into FOLDER. `restore` makes the node start from the backup in
FOLDER, and must be run on every node of the cluster. `check` verifies a backup and needs no configuration. `loss`
reports which payments a restore would lose. `master-key` prints the fingerprint of the master key that a backup or a
ledger folder needs, and needs no configuration.
"""

from __future__ import annotations

import argparse
import sys
import time
from contextlib import suppress
from pathlib import Path

from kibubu_shared.process.key_formats import master_fingerprints_in
from kibubu_shared.process.restic import BackupError
from node.backups.restoring import loss_of
from node.backups.storing import FAILURES, store_config
from node.ledger.generation import Generation, parse_generation
from node.service.config import NodeConfig, erasure_lists, load_config
from node.storage.backup import restore, take
from node.storage.erasure_list import ERASURES, read_erasures
from node.storage.manifest import LedgerEnd, check_backup, end_of, master_fingerprint_of


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m node.backup", description=__doc__)
    parser.add_argument("--config", type=Path, help="the node's configuration file (TOML)")
    parser.add_argument(
        "--generation", default="", help="for restore: the generation that was printed when the first node was restored"
    )
    parser.add_argument("--into", type=Path, help="for restore: the data folder to use instead of the configured one")
    parser.add_argument(
        "--cluster-position",
        type=int,
        default=0,
        help="for take: the cluster's current log position, which is recorded in the backup",
    )
    parser.add_argument(
        "--erasures",
        type=Path,
        action="append",
        default=[],
        help="for restore: a list of erasures, or a newer backup, whose erasures are repeated",
    )
    parser.add_argument("action", choices=("take", "restore", "check", "loss", "master-key"))
    parser.add_argument("folder", type=Path, help="the folder of the backup")
    arguments = parser.parse_args()
    if arguments.config is None and arguments.action not in ("check", "master-key"):
        parser.error("--config: is required for every action except check and master-key")
    try:
        message = _run(arguments)
    except FAILURES as error:
        print(f"kibubu backup: {error}", file=sys.stderr)  # noqa: T201
        return 2
    print(message)  # noqa: T201
    if arguments.action in ("take", "restore"):
        print("A backup contains no keys. It needs its cluster's PIN key and master key.", file=sys.stderr)  # noqa: T201
    return 0


def _run(arguments: argparse.Namespace) -> str:
    if arguments.action == "check":
        found = check_backup(arguments.folder)
        return f"{arguments.folder} is intact: taken from node {found.node} of cluster {found.cluster!r}, {found}"
    if arguments.action == "master-key":
        return master_fingerprint_of(arguments.folder)
    config = load_config(arguments.config)
    store = store_config(config)
    if arguments.action == "take":
        taken = take(config.data_dir, arguments.folder, store, cluster_position=arguments.cluster_position)
        return f"{config.node_id}: {taken}"
    own = end_of(config.data_dir / "ledger")
    if arguments.action == "loss":
        loss = _loss(arguments.folder, {f"The ledger of {config.node_id}": own} if own else {})
        return loss + _other_master_key(arguments.folder, config.master_key_file)
    begun = parse_generation(arguments.generation) if arguments.generation else None
    lists = [*erasure_lists(config), *map(_named_list, arguments.erasures)]
    erasures = [erasure for path in lists for erasure in read_erasures(path)]
    generation = restore(
        arguments.folder, arguments.into or config.data_dir, store, begun, known=[own] if own else [], erasures=erasures
    )
    return f"{config.node_id}: the ledger up to position {generation.behind}{_for_others(config, generation, begun)}"


def _named_list(path: Path) -> Path:
    """Return the list of erasures that is this file or is in this folder. Raise BackupError if it has no erasures."""
    listed = path / ERASURES if path.is_dir() else path
    if not read_erasures(listed):
        raise BackupError(f"--erasures: {listed} does not exist or lists no erasures")
    return listed


def _loss(folder: Path, others: dict[str, LedgerEnd]) -> str:
    end = end_of(folder)
    if end is None:
        check_backup(folder)  # This raises an error that names the problem.
        raise BackupError(f"{folder} cannot be read")
    return loss_of(end, others, time.time())


def _other_master_key(folder: Path, key_file: Path | None) -> str:
    """Return a warning if the backup is encrypted with a master key that this node does not have, and otherwise ""."""
    needed, own = master_fingerprint_of(folder), tuple[str, ...]()
    with suppress(OSError, ValueError):
        own = master_fingerprints_in(key_file.read_bytes()) if key_file is not None else ()
    if needed in ("", *own):
        return ""
    problem = f"{key_file} holds the key {own[-1]}" if own else "this node has no usable master key"
    return (
        f"\nThe backup's personal data is encrypted with the master key {needed}, but {problem}. "
        "The nodes will not start until they have the backup's master key."
    )


def _for_others(config: NodeConfig, generation: Generation, begun: Generation | None) -> str:
    if begun is not None or not config.peers:
        return ""
    others = ", ".join(peer.node_id for peer in config.peers)
    return f"\nOn {others}, run this before any node starts: restore FOLDER --generation {generation}"


if __name__ == "__main__":
    sys.exit(main())
