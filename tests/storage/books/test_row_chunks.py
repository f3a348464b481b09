"""Rows are stored some at a time; whatever was stored when, a start brings all of them to the same bytes."""

from __future__ import annotations

from pathlib import Path

import lmdb
import numpy as np
import pytest
from kibubu.raft.v1 import raft_pb2

from node.ledger import ruleset
from node.ledger.columns import CHANGED, AccountFlag
from node.ledger.entry import encode_entry
from node.ledger.history import BrokenHistoryError
from node.ledger.records import PAYMENT, TransferFlag
from node.ledger.rows import Rows
from node.ledger.statuses import Answer, FraudDecision, PinVerdict, Question, TransferCode
from node.storage.books import ledger_db, row_chunks
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.row_chunks import CHUNK_ROWS, RowBound, RowSweep
from tests.ledger.building import START_NS, command, create, joined, tiers, tiers_document, transfer
from tests.ledger.model import Tier
from tests.ledger.plain_history import PlainLedger
from tests.storage.stores import HeldHost, open_store, write

LINKED, PENDING, POST, VOID = TransferFlag.LINKED, TransferFlag.PENDING, TransferFlag.POST, TransferFlag.VOID
CODES = (TransferCode.PRINCIPAL, TransferCode.FEE, TransferCode.AIRTIME, TransferCode.ISSUE, 60_000)
HOUR_NS = 3_600_000_000_000
ACCOUNTS = 7


def entry(chance: np.random.Generator, n: int, accounts: int = ACCOUNTS) -> bytes:
    """Of everything that changes a row, something: commands, PIN verdicts, transfers of all forms, time-outs."""
    account = lambda: int(chance.integers(1, accounts + 2))  # noqa: E731 - one of them does not exist
    records = []
    for _ in range(12):
        debit, credit = account(), account()
        number, amount, kind = int(chance.integers(1, 400)), int(chance.integers(1, 900)), int(chance.integers(0, 5))
        code = int(chance.choice(CODES))
        if kind < 2:
            linked = LINKED if chance.random() < 0.3 else TransferFlag(0)
            records.append(transfer(number, debit, credit, amount, flags=linked, code=code))
        elif kind == 2:
            timeout_s = int(chance.integers(0, 20_000))
            records.append(transfer(number, debit, credit, amount, flags=PENDING, timeout_s=timeout_s, code=code))
        else:
            part = int(chance.integers(0, 2) * chance.integers(1, 50))
            end = POST if number % 3 else VOID
            records.append(transfer(number, amount=part, flags=end, pending_id=int(chance.integers(1, 400))))
    payments = np.zeros(2, dtype=PAYMENT)
    payments["payer_account"], payments["payee_account"] = account(), account()
    payments["pin_verdict"], payments["signer"] = chance.choice(list(PinVerdict), 2), chance.integers(0, 3, 2)
    for name, values in (("decision", FraudDecision), ("question", Question), ("answer", Answer)):
        payments[name] = chance.choice(list(values), 2)
    request, locked = int(chance.integers(1, 60)), AccountFlag.PIN_LOCKED if chance.random() < 0.3 else AccountFlag(0)
    changes = (
        command(request, set_flags=raft_pb2.SetFlags(account_number=account(), flags=int(locked))),
        command(request, set_overdraft_limit=raft_pb2.SetOverdraftLimit(account_number=1, overdraft_limit_minor=n)),
        command(request, set_tier=raft_pb2.SetTier(account_number=account(), tier=int(chance.integers(0, 3)))),
        command(request, set_pin_verifier=raft_pb2.SetPinVerifier(account_number=account(), pin_verifier=b"v" * 16)),
        tiers(tiers_document({k: Tier(day=500 + n, month=3_000, maximum=800) for k in (1, 2)})),
        create(),
    )  # fmt: skip
    chosen = [changes[at] for at in chance.integers(0, len(changes) - (chance.random() < 0.9), 3)]
    if n == 20:  # the rules change while rows of before are still stored
        rules = raft_pb2.PutDocument(kind=ruleset.KIND, key=ruleset.KEY, body=b"%d" % ruleset.NEWEST, author="kibubu")
        chosen.append(command(99, put_document=rules))
    return encode_entry(
        START_NS + n * HOUR_NS,
        commands=raft_pb2.Commands(commands=[*chosen, chosen[0]]).SerializeToString(),
        payments=payments.tobytes(),
        transfers=joined(records).tobytes(),
    )


def crashed(store: LedgerStore) -> None:
    if store._writer is not None:
        store._writer.join()
    store._db.close()


def reopened(folder: Path, log: list[bytes], redo_bytes: int) -> LedgerStore:
    store = open_store(folder, rows_written_min=0, redo_bytes=redo_bytes)
    for data in log[store.applied_position :]:
        write(store, data)
    return store


@pytest.mark.parametrize("seed", range(6))
def test_rows_of_every_age_become_the_same(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    monkeypatch.setattr(row_chunks, "CHUNK_ROWS", 2)
    chance = np.random.default_rng(seed)
    redo_bytes = int(chance.choice([5_000, 30_000, 1 << 40]))
    plain, log = PlainLedger(), [encode_entry(START_NS, commands=_accounts())]
    plain.apply(log[0])
    store = reopened(tmp_path, log, redo_bytes)
    lagging = 0
    for n in range(1, 60):
        log.append(entry(chance, n))
        plain.apply(log[-1])
        write(store, log[-1])
        if chance.random() < 0.4:
            store.checkpoint(wait=True)
        if chance.random() < 0.15:
            crashed(store)
            with ledger_db_of(tmp_path) as db, db.snapshot() as snapshot:
                lagging += snapshot.rows_position() < snapshot.state().position
            store = reopened(tmp_path, log, redo_bytes)
        rows = plain.state.accounts_total + 1
        assert np.array_equal(store.columns[:rows], plain.state.columns[:rows])
        assert store.state_hash() == plain.state.state_hash()
    assert lagging
    assert store.rules == ruleset.NEWEST
    store.checkpoint(wait=True)
    report = store.verify()
    assert report.ok, report.problems
    store.close()


def _accounts() -> bytes:
    return raft_pb2.Commands(commands=[create() for _ in range(ACCOUNTS)]).SerializeToString()


class ledger_db_of:  # noqa: N801 - reads as what it gives
    def __init__(self, folder: Path) -> None:
        self._db = ledger_db.LedgerDb(folder, "test", "n1", 1 << 28)

    def __enter__(self) -> ledger_db.LedgerDb:
        return self._db

    def __exit__(self, *_: object) -> None:
        self._db.close()


def test_a_reservation_that_is_missing_is_named(tmp_path: Path) -> None:
    store = open_store(tmp_path, rows_written_min=0, redo_bytes=1 << 40)
    write(store, encode_entry(START_NS, commands=_accounts()))
    store.checkpoint(wait=True)
    write(store, encode_entry(START_NS, transfers=transfer(1, 1, 2, 5, flags=PENDING).tobytes()))
    write(store, encode_entry(START_NS, transfers=transfer(2, flags=VOID, pending_id=1).tobytes()))
    store.close()
    with lmdb.open(str(tmp_path), max_dbs=20, map_size=1 << 28) as env:
        database = env.open_db(b"ended")
        with env.begin(write=True, db=database) as txn, txn.cursor() as cursor:
            assert cursor.first()
            assert cursor.delete()
    with pytest.raises(BrokenHistoryError, match="has ended, but what it had reserved is missing"):
        open_store(tmp_path)


def all_changed(table: Rows, rows: int) -> Rows:
    while table.accounts_total + 1 < rows:
        table.add()
    table.marks[1 : table.used] = CHANGED
    return table


def test_all_chunks_come_round_in_time_and_never_many_at_once() -> None:
    chunks, redo_bytes = 40, 1_000_000
    rows, table = chunks * CHUNK_ROWS, Rows()
    sweep = RowSweep(0, rows, rows_written_min=0, redo_bytes=redo_bytes, bound=RowBound())
    for position in range(1, 400):
        all_changed(table, rows)  # a worse load there is not
        changes, since = sweep.take(table, position, bytes_held=redo_bytes // 20)
        assert len(changes.chunks) == 2
        assert position - since <= 20
        assert all(int.from_bytes(value[:8], "little") == position for _, value in changes.values(lambda _: None))
        assert np.flatnonzero(table.changed_by_chunk(CHUNK_ROWS) == 0).tolist() == changes.chunks.tolist()
    table.marks[: table.used] = 0
    table.touch(5 * CHUNK_ROWS)
    changes, since = sweep.take(table, 400, bytes_held=redo_bytes)
    assert (changes.chunks.tolist(), since) == ([5], 400)


def test_new_rows_are_stored_at_once() -> None:
    table, sweep = Rows(), RowSweep(0, 1, rows_written_min=0, redo_bytes=1 << 40, bound=RowBound())
    first, since = sweep.take(all_changed(table, 3 * CHUNK_ROWS + 5), 1, bytes_held=1)
    assert (first.chunks.tolist(), since) == ([0, 1, 2, 3], 1)
    more, since = sweep.take(all_changed(table, 10 * CHUNK_ROWS), 2, bytes_held=1)
    assert (more.chunks.tolist(), since) == ([3, 4, 5, 6, 7, 8, 9], 1)


@pytest.mark.parametrize(("early_rows_max", "chunks"), [(3 * CHUNK_ROWS - 1, 3), (3 * CHUNK_ROWS, 4), (1 << 20, 7)])
def test_rows_beyond_the_bound_are_stored_early_but_not_all_at_once(
    monkeypatch: pytest.MonkeyPatch, early_rows_max: int, chunks: int
) -> None:
    """The first chunk has one account less than the others."""
    monkeypatch.setattr(row_chunks, "EARLY_ROWS_MAX", early_rows_max)
    rows, bound = 10 * CHUNK_ROWS, RowBound(0, 800)
    assert bound.left_changed(rows) == 600
    sweep = RowSweep(0, rows, rows_written_min=0, redo_bytes=1 << 40, bound=bound)
    changes, _ = sweep.take(all_changed(Rows(), rows), 1, bytes_held=1)
    assert changes.chunks.tolist() == list(range(chunks))


def test_a_checkpoint_that_is_under_way_holds_rows_of_its_position(tmp_path: Path) -> None:
    held = HeldHost()
    store = open_store(tmp_path, held=held)
    write(store, encode_entry(START_NS, commands=_accounts()))
    write(store, encode_entry(START_NS, transfers=transfer(1, 1, 2, 5).tobytes()))
    store.checkpoint(wait=False)
    write(store, encode_entry(START_NS, transfers=transfer(2, 1, 2, 7).tobytes()))
    held.started[0].join()
    crashed(store)
    again = open_store(tmp_path)
    assert (again.applied_position, int(again.columns[1, 4])) == (2, 5)
    again.close()
