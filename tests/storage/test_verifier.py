"""A running node's ledger is verified in a child process, which reports the same and never outlives its use."""

import sys
from contextlib import closing, suppress
from subprocess import PIPE, STDOUT, Popen

import msgspec
import psutil
import pytest

from kibubu_client.operator import DEFAULT_OPERATOR
from node.storage import verifier
from node.storage.books import long_readers
from node.storage.books.long_readers import ReaderCancelledError
from node.storage.books.row_chunks import RowBound
from node.storage.disk.checksums import add_checksum
from node.storage.verifier import verify_ledger
from tests.service.one_node import OneNode
from tests.storage.archive.moved import move, three_days


@pytest.fixture
def store(tmp_path, monkeypatch, as_operator):
    as_operator(country="NP")  # No currency has this time zone, so the child must be given it.
    monkeypatch.setattr(verifier, "CHILD_FROM_BYTES", 0)
    with closing((node := OneNode(tmp_path)).store):
        three_days(node)
        yield node.store


def children(store):
    found = []
    for one in psutil.Process().children():
        with suppress(psutil.NoSuchProcess):  # A child can end after it was listed.
            if one.status() != "zombie" and str(store.database.folder) in " ".join(one.cmdline()):
                found.append(one)
    return found


def test_the_child_reports_the_same_as_the_node_also_with_an_archive(store):
    move(store)
    report = verify_ledger(store, lambda: False, 0)
    assert report == store.verify()
    assert (report.problems, report.position) == ([], store.applied_position)


def test_the_child_finds_an_invented_item_and_a_wrong_checksum(store):
    with store.database._env.begin(write=True) as txn:
        txn.put(b"invented", add_checksum(b"invented", b"1"), db=store.database._db["requests"])
        txn.put(b"unread", add_checksum(b"other", b"1"), db=store.database._db["meta"])
    of_replay, of_checksums = verify_ledger(store, lambda: False, 0).problems
    assert of_replay.startswith("requests: ")
    assert of_checksums.startswith("DamagedDataError: meta ")


def test_an_unwanted_verification_ends_its_child_and_is_no_success(store):
    assert not verify_ledger(store, lambda: bool(children(store)), 0).ok
    assert children(store) == []


def test_the_child_is_ended_before_the_file_grows_into_the_reserve(store, monkeypatch):
    guard = store.growth_guard()
    guard._first_size -= 1
    monkeypatch.setattr(store, "growth_guard", lambda: guard)
    monkeypatch.setattr(long_readers, "free_bytes", lambda _: 0)
    with pytest.raises(ReaderCancelledError, match=r"^the read of the ledger was cancelled"):
        verify_ledger(store, lambda: False, 0)
    assert children(store) == []


def test_a_killed_child_is_an_error(store):
    with pytest.raises(ReaderCancelledError, match="verifies the ledger failed: it was ended by signal 9"):
        verify_ledger(store, lambda: any(one.kill() for one in children(store)), 0)


def test_a_child_that_cannot_run_is_an_error_with_its_reason(store, monkeypatch):
    monkeypatch.setattr(verifier, "__name__", "removed_by_an_upgrade")
    with pytest.raises(ReaderCancelledError, match="No module named removed_by_an_upgrade"):
        verify_ledger(store, lambda: False, 0)


def test_a_node_whose_installed_rules_have_changed_verifies_with_its_own(store, monkeypatch):
    monkeypatch.setattr(verifier, "__name__", "removed_by_an_upgrade")
    monkeypatch.setattr(verifier.compiled.cache, "is_outdated", lambda: True)
    assert verify_ledger(store, lambda: False, 0).ok


SLOW_CHILD = """
import runpy, time
from node.storage.books import verify
verify.verify_history = lambda *_: print("replaying", flush=True) or time.sleep(60)
runpy.run_module("node.storage.verifier", run_name="__main__", alter_sys=True)
"""


def test_the_child_ends_with_its_node(store):
    task = verifier._Task(str(store.database.folder), store.database.map_bytes(), RowBound(), 0, DEFAULT_OPERATOR)
    command = [sys.executable, "-c", SLOW_CHILD, msgspec.json.encode(task)]
    with Popen(command, stdin=PIPE, stdout=PIPE, stderr=STDOUT) as child:
        assert child.stdout.readline() == b"replaying\n"
        child.stdin.close()
        assert (child.stdout.read(), child.wait()) == (b"", 1)
