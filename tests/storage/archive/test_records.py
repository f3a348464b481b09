"""Finished and replaced records leave the live database, and still read as before."""

import random
from itertools import count

import pytest
from kibubu.raft.v1 import raft_pb2

from node.ledger.entry import encode_entry
from node.ledger.ruleset import SAFEGUARDS
from node.service.records.record_type import RETENTIONS, put_command
from node.storage import archiver
from node.storage.archive.catalog import ArchiveError
from node.storage.archiver import NotMovedError
from node.storage.books import documents
from tests.service.one_node import START_NS, OneNode, raw
from tests.storage.archive.moved import assert_proven, move

OPEN, DONE, IDS = b"open" * 200, b"done" * 200, count(1 << 64)


@pytest.fixture(autouse=True)
def tasks(monkeypatch):
    monkeypatch.setitem(RETENTIONS, "task", lambda body: body.startswith(b"done"))
    monkeypatch.setattr(archiver, "RECORD_STEP_BYTES", 2_000)


def write(node, *writes, kind="task", replaces=None):
    commands = [put_command(kind, key, body, "amina", replaces) for key, body in writes]
    for command in commands:
        command.request_id = raw(next(IDS))
    outcomes = node.write(encode_entry(START_NS, commands=raft_pb2.Commands(commands=commands).SerializeToString()))
    node.write(b"")  # The newest entry is never archived.
    return [one.status for one in outcomes.commands]


def live(store, key, kind="task"):
    with store.database.snapshot() as snapshot:
        return [one.version for one in snapshot.document_versions(kind, key) if len(one.body) >= len(OPEN)]


def reads(store, keys="abcd"):
    each = [(store.document("task", key), store.document_versions("task", key)) for key in keys]
    return each, store.documents("task"), store.document_bodies("task", keys)


def restarted(node):
    node.store.close()
    node.store = OneNode(node.store.database.folder).store
    return node.store


@pytest.mark.parametrize("seed", range(4))
def test_only_open_records_stay_and_every_read_is_unchanged(node, seed):
    draw = random.Random(seed)
    write(node, ("a", DONE), ("a", DONE), kind="setting")
    for _ in range(3):
        for _ in range(8):  # Some entries write one key several times, and the ledger refuses some writes.
            writes = [(key, draw.choice((OPEN, DONE)) + draw.randbytes(4)) for key in draw.choices("abcd", k=3)]
            write(node, *writes, replaces=draw.choice((None, None, 1)))
        before = reads(node.store)
        move(node.store)
        assert reads(restarted(node)) == before
        for one in before[1]:
            assert live(node.store, one.key) == [one.version] * one.body.startswith(b"open")
    assert live(node.store, "a", "setting") == [2, 1]
    assert_proven(node.store)


def test_the_pages_of_finished_records_become_free(node):
    for first in range(0, 1_000, 50):
        write(node, *((f"{number:012}", DONE) for number in range(first, first + 50)))
    node.store.checkpoint(wait=True)
    before = node.store.database.bytes_by_table()["documents"]
    move(node.store)
    assert node.store.database.bytes_by_table()["documents"] < before / 3


def test_a_move_resumes_after_a_stop_at_any_record(node):
    def stop_after_progress():
        if node.store.database.records_archived_position() > reached[-1]:
            raise NotMovedError

    for key in "abcdabcd":
        write(node, (key, DONE))
    before, reached = reads(node.store), [0]
    while reached[-1] < node.store.applied_position - 1:
        try:
            move(node.store, pause=stop_after_progress)
        except NotMovedError:
            assert reads(restarted(node)) == before
        reached.append(node.store.database.records_archived_position())
    assert len(reached) > 4
    assert not any(live(node.store, key) for key in "abcd")


def test_an_earlier_archive_is_covered_only_once_all_nodes_are_upgraded(tmp_path):
    node = OneNode(tmp_path)
    node.put_rules(SAFEGUARDS)
    write(node, ("a", DONE))
    move(node.store)
    assert live(node.store, "a") == [1]
    node.put_rules()
    move(node.store)
    assert live(node.store, "a") == []
    with node.store.database.snapshot() as snapshot:
        assert snapshot.get("meta", b"format") == b"kibubu-ledger-10"
    node.store.close()


def test_missing_files_fail_a_read_but_not_the_next_write(node):
    write(node, ("a", DONE))
    move(node.store)
    for path in restarted(node).database.archive.folder.glob("entries-*"):
        path.unlink()
    with pytest.raises(ArchiveError, match="entries-"):
        node.store.document("task", "a")
    assert write(node, ("a", OPEN), replaces=1) == [0]


def test_verify_finds_the_digest_of_another_body(node, monkeypatch):
    write(node, ("a", DONE))
    with monkeypatch.context() as planted:
        planted.setattr(documents, "_digest", lambda body: bytes(16))
        move(node.store)
    assert node.store.verify().problems[0].startswith("documents ")
