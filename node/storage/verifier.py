"""Verifies a running node's ledger: replays its history, and then checks every stored value.

This work runs in a child process. In a thread it would share the interpreter's lock with the payments, and each would
wait for the other at every read of LMDB. The node would also keep the replay's memory afterwards.
"""

from __future__ import annotations

import logging
import os
import sys
import threading
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from subprocess import PIPE, Popen, TimeoutExpired

import lmdb
import msgspec

from kibubu_client.operator import Operator, current_operator, use_operator
from kibubu_shared.process.kernel_cache import also_keep_in
from node.ledger import compiled
from node.storage.archive.catalog import FOLDER
from node.storage.archive.reader import ArchiveReader
from node.storage.books.ledger_db import DATABASES
from node.storage.books.ledger_snapshot import Snapshot
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.long_readers import CHECK_EVERY_S, ReaderCancelledError
from node.storage.books.row_chunks import RowBound
from node.storage.books.scrub import Copy, Database, Scrubber
from node.storage.books.verify import VerifyReport, verify_history
from node.storage.damage import STORAGE_FAILURES

CHILD_FROM_BYTES = 8 << 20  # A smaller ledger is verified in less time than a process needs to start.
_NICENESS = 10  # as for scheduled backups
_log = logging.getLogger("kibubu.verify")


class _Task(msgspec.Struct):
    """The child's argument. It contains no secret, because other users can read a command line."""

    folder: str
    map_bytes: int
    bound: RowBound
    spare_bytes: int
    operator: Operator
    kernels_folder: str = ""  # where the node keeps compiled kernels, which may be its data folder


def verify_ledger(store: LedgerStore, is_unwanted: Callable[[], bool], spare_bytes: int) -> VerifyReport:
    """Verify the ledger up to its last checkpoint. If `is_unwanted()` becomes true, the report is incomplete.

    Raise ReaderCancelledError if the ledger's file grows too much meanwhile, or if the child process fails.
    """
    database = store.database
    # After an upgrade in place, a child would apply other rules than this node.
    if database.size_bytes() < CHILD_FROM_BYTES or compiled.cache.is_outdated():
        return _with_checksums(store.verify(is_unwanted, spare_bytes), database, is_unwanted)
    kernels = str(compiled.cache.folder.parent) if compiled.cache.folder else ""
    task = _Task(str(database.folder), database.map_bytes(), store.row_bound, spare_bytes, current_operator(), kernels)
    try:
        return _ask_child(task, is_unwanted, store.growth_guard().check)
    except ReaderCancelledError:
        raise
    except (OSError, msgspec.DecodeError) as error:
        raise ReaderCancelledError(f"the process that verifies the ledger failed: {error}") from error


def _with_checksums(report: VerifyReport, database: Database, is_unwanted: Callable[[], bool]) -> VerifyReport:
    scrubber = Scrubber(database)
    try:
        while not is_unwanted() and scrubber.step():
            pass
    except STORAGE_FAILURES as error:
        report.problem(f"{type(error).__name__}: {error}")
    return report


def _ask_child(task: _Task, is_unwanted: Callable[[], bool], check_growth: Callable[[], None]) -> VerifyReport:
    command = [sys.executable, "-m", __name__, msgspec.json.encode(task).decode()]
    reading, writing = os.pipe()  # `communicate` would close a pipe that Popen created.
    with (
        os.fdopen(reading, "rb") as lifeline,
        os.fdopen(writing, "wb"),
        Popen(command, stdin=lifeline, stdout=PIPE, stderr=PIPE) as child,
    ):
        try:
            while not is_unwanted():
                check_growth()
                try:
                    report, errors = child.communicate(timeout=CHECK_EVERY_S)
                except TimeoutExpired:
                    continue
                return _report_of(child.returncode, report, errors.decode(errors="replace").strip())
        finally:
            child.kill()
    return VerifyReport(problems=["the verification was stopped"])


def _report_of(exit_code: int, report: bytes, errors: str) -> VerifyReport:
    if errors:
        _log.warning("%s", errors)
    if exit_code < 0:
        raise ChildProcessError(f"it was ended by signal {-exit_code}")
    if exit_code:
        raise ChildProcessError(errors.rpartition("\n")[2] or f"its exit code is {exit_code}")
    return msgspec.json.decode(report, type=VerifyReport)


def _end_with_node() -> None:
    """Exit when the node closes this process's input, so that a killed node leaves no reader of its ledger behind."""
    os.read(sys.stdin.fileno(), 1)
    os._exit(1)


def _main(task: _Task) -> None:
    threading.Thread(target=_end_with_node, daemon=True).start()
    os.nice(_NICENESS)
    use_operator(task.operator)
    if task.kernels_folder:
        also_keep_in(Path(task.kernels_folder))
    folder = Path(task.folder)
    with closing(lmdb.open(task.folder, map_size=task.map_bytes, max_dbs=len(DATABASES), readonly=True)) as env:
        database = Copy(env, (DATABASES,))
        with database.read() as (txn, databases):
            snapshot = Snapshot(txn, databases, ArchiveReader(folder / FOLDER))
            report = verify_history(snapshot, lambda: False, folder, task.bound, task.spare_bytes)
        sys.stdout.buffer.write(msgspec.json.encode(_with_checksums(report, database, lambda: False)))


if __name__ == "__main__":
    _main(msgspec.json.decode(sys.argv[1], type=_Task))
