"""New rules hold from the entry that says so, a folder with them is closed to older programs, and a node that meets
what it does not know stops."""

from __future__ import annotations

from pathlib import Path

import lmdb
import pytest
from kibubu.raft.v1 import raft_pb2

from node.ledger import ruleset
from node.ledger.ruleset import UnknownRulesError
from node.service.settings import documents as document_kinds
from node.storage.disk.checksums import verified_value
from tests.ledger.building import commands_entry, create, rules
from tests.storage.stores import open_store, write


def format_of(folder: Path) -> bytes:
    with lmdb.open(str(folder), max_dbs=20) as env:
        meta = env.open_db(b"meta")
        with env.begin() as txn:
            return bytes(verified_value("meta", b"format", txn.get(b"format", db=meta)))


def test_a_folder_is_of_the_format_before_until_new_rules_are_in_force(tmp_path: Path) -> None:
    store = open_store(tmp_path)
    write(store, commands_entry([create()]))
    store.close()
    assert format_of(tmp_path) == b"kibubu-ledger-6"
    store = open_store(tmp_path)
    assert store.rules == ruleset.FIRST
    write(store, commands_entry([rules(2)]))
    assert store.rules == 2
    store.close()
    assert format_of(tmp_path) == b"kibubu-ledger-7"
    store = open_store(tmp_path)
    assert store.rules == 2
    write(store, commands_entry([create()]))
    assert not store.verify().problems
    store.close()


@pytest.mark.parametrize("version", [0, 1, ruleset.NEWEST + 1])
def test_a_node_that_does_not_know_the_rules_stops(tmp_path: Path, version: int) -> None:
    store = open_store(tmp_path)
    with pytest.raises(UnknownRulesError, match=f"'{version}'"):
        write(store, commands_entry([rules(version)]))


def test_a_command_of_a_later_release_stops_the_node_and_an_empty_one_is_refused(tmp_path: Path) -> None:
    later = raft_pb2.Command(request_id=b"1" * 16)
    assert write(open_store(tmp_path), commands_entry([later])).commands[0].status != 0
    of_field_500 = bytes([0xA2, 0x1F, 0x00])  # an action whose number no release has yet
    later.MergeFromString(of_field_500)
    later.request_id = b"2" * 16
    with pytest.raises(UnknownRulesError, match="newer release"):
        write(open_store(tmp_path / "other"), commands_entry([later]))


def test_no_operator_puts_them_by_hand() -> None:
    assert ruleset.KIND not in document_kinds.KINDS
