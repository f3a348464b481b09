"""The hash by which nodes compare their ledgers, and a node that stays away because its ledger is another one."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import pytest

from node import replica
from node.consensus.interfaces import StateDiffersError
from node.ledger.state import LedgerState
from node.service.config import NodeConfig
from node.storage.backup import BackupError, take
from node.storage.books.ledger_store import LedgerStore, StoreConfig
from node.storage.books.row_store import StaleRowError
from node.storage.damage import DIVERGED_MARK, DamagedFolderError
from node.storage.data_folder import NEW_CLUSTER, open_data_folder
from tests.ledger.building import START_NS, command, commands_entry, create, transfer, transfers_entry
from tests.storage.stores import open_store, write

CONFIG = StoreConfig("test", "n1", map_bytes=1 << 28)
LEDGER_HASH = "010bb2701c33d1668325fa5ee871a841e4ec784de2c3e4f03e444d1d355ca970"


def test_a_node_whose_ledger_differs_does_not_start_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    folder = tmp_path / "n1"
    said: list[str] = []
    folder.mkdir()
    (folder / NEW_CLUSTER).touch()
    data = open_data_folder(folder, CONFIG, alone=False)
    data.store.close()
    data.log.close()
    monkeypatch.setattr(replica, "exit_at_once", said.append)
    paths: Any = Path()
    config = NodeConfig("n1", "test", folder, "", "", "", (), paths, paths, None)
    replica.die(config, StateDiffersError("n2 and n3 agree on another ledger at position 5000 than this node has"))
    assert len(said) == 1
    for _ in range(2):
        with pytest.raises(DamagedFolderError, match=r"n2 and n3 agree.*has investigated.*rejoins"):
            open_data_folder(folder, CONFIG, alone=False)
    with pytest.raises(BackupError, match="differs from the other nodes"):
        take(folder, tmp_path / "backup", CONFIG)
    assert not (tmp_path / "backup").exists()
    (folder / DIVERGED_MARK).unlink()  # somebody has looked
    again = open_data_folder(folder, CONFIG, alone=False)
    again.store.close()
    again.log.close()


def test_node_with_a_stale_row_restarts_and_keeps_its_data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replica, "start_anew", sys.exit)
    monkeypatch.setattr(replica, "exit_at_once", pytest.fail)
    paths: Any = Path()
    with pytest.raises(SystemExit, match="rows must be rebuilt"):
        replica.die(NodeConfig("n1", "test", tmp_path, "", "", "", (), paths, paths, None), StaleRowError("account 7"))
    assert not list(tmp_path.iterdir())


def ledger_with_a_refusal(folder: Path) -> LedgerStore:
    store = open_store(folder, state_hash_every=4)
    new = create()
    write(
        store,
        commands_entry([command(1, create_account=new.create_account), command(2, create_account=new.create_account)]),
    )
    write(store, transfers_entry([transfer(1, 1, 2, 500)]))
    write(store, transfers_entry([transfer(2, 1, 1, 500)]))
    write(store, b"")
    return store


def test_the_ledgers_hash_stays_as_it_is(tmp_path: Path) -> None:
    """Who changes what goes into it counts LEDGER_HASH_FORM up: else the first node that is upgraded would stop, for
    its hash would be another one than that of the two others."""
    store = ledger_with_a_refusal(tmp_path)
    position, state = store.ledger_hash_kept(7)
    assert (position, state.hex()) == (4, LEDGER_HASH)
    assert store.ledger_hash_kept(3) == (0, b"")
    store.close()


def test_another_reason_for_a_refusal_is_another_ledger_from_then_on(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    one = ledger_with_a_refusal(tmp_path / "one")
    decide = LedgerState._apply_transfers

    def decide_otherwise(state: LedgerState, batch: Any, *rest: Any) -> None:
        decide(state, batch, *rest)
        if batch.position == 3:
            batch.outcomes[0, 0] += 1

    monkeypatch.setattr(LedgerState, "_apply_transfers", decide_otherwise)
    other = ledger_with_a_refusal(tmp_path / "other")
    for store in (one, other):
        for _ in range(4):
            write(store, transfers_entry([transfer(store.applied_position + 9, 1, 2, 1)], START_NS))
    assert one._kept_hash(8) == other._kept_hash(8)  # all accounts are the same
    assert one.ledger_hash_kept(4) != other.ledger_hash_kept(4)
    assert one.ledger_hash_kept(8) != other.ledger_hash_kept(8)
    one.close()
    other.close()
