"""A restart reproduces exactly the applied state, and a wrong stored state is rebuilt from the history."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import lmdb
import numpy as np
import pytest
from google.protobuf.message import Message
from kibubu.raft.v1 import raft_pb2

from node.ledger import ruleset
from node.ledger.columns import AccountFlag, Column
from node.ledger.entry import decode_entry, encode_entry
from node.ledger.history import BrokenHistoryError
from node.ledger.records import PAYMENT, Records, TransferFlag
from node.ledger.redo import Redo
from node.ledger.statuses import CommandStatus, PinVerdict
from node.storage.books import recovery, row_chunks
from node.storage.books.ledger_db import LedgerDb
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.memtable import number_key
from node.storage.books.row_store import REBUILD_MARK, StaleRowError
from node.storage.disk.checksums import add_checksum
from tests.ledger.building import (
    KES,
    START_NS,
    command,
    commands_entry,
    create,
    rules,
    tiers,
    tiers_document,
    transfer,
    transfers_entry,
)
from tests.ledger.model import Tier
from tests.ledger.plain_history import PlainLedger
from tests.storage.books.test_row_chunks import crashed, entry
from tests.storage.books.test_row_store import overwrite
from tests.storage.stores import forged_row, open_store, write

ACCOUNTS = 12
LAGGING = {"rows_written_min": 0, "redo_bytes": 1 << 40}  # Checkpoints store new rows only.
ACTIONS = [field.name for field in raft_pb2.Command.DESCRIPTOR.oneofs_by_name["action"].fields]


@pytest.fixture
def no_rebuild(monkeypatch: pytest.MonkeyPatch) -> None:
    """A rebuild would hide a wrong redo."""
    monkeypatch.setattr(recovery, "_replayed", lambda _db, _bound, reason: pytest.fail(reason))


def fill(chance: random.Random, message: Message) -> None:
    """Gives every field a value that is often valid. The fields come from the schema, so new commands are covered."""
    choices: dict[str, list[Any]] = {
        "account_number": [*range(ACCOUNTS + 4), 999_999],
        "ledger": [KES, KES, 0],
        "key": ["msisdn"],
        "value": ["1", "2", "3"],
        "language": ["sw", "?"],
    }
    flags = [0, 0, *map(int, AccountFlag)]
    choices |= {"flags": flags, "add": flags, "remove": flags}
    for field in message.DESCRIPTOR.fields:
        current = getattr(message, field.name)
        if isinstance(current, Message):
            fill(chance, current)
        elif isinstance(current, int | str | bytes):
            by_type: dict[type, list[Any]] = {
                bool: [False, True], int: [0, 1, 2, 3], str: ["a", "b"], bytes: [chance.randbytes(16), b"x"],
            }  # fmt: skip
            setattr(message, field.name, chance.choice(choices.get(field.name, by_type[type(current)])))


def any_document(chance: random.Random, *, with_rules: bool) -> raft_pb2.PutDocument:
    limits = {n: Tier(day=chance.randrange(300, 3_000), maximum=800) for n in range(1, chance.randrange(2, 5))}
    kind, body = chance.choice(
        [
            ("tiers", tiers_document(limits)),
            ("tiers", "not TOML"),
            ("note", "text"),
            *[("rules", str(version)) for version in range(ruleset.FIRST + 1, ruleset.NEWEST + 1) if with_rules],
        ]
    )
    put = raft_pb2.PutDocument(kind=kind, key=chance.choice([kind, kind, "other"]), body=body.encode(), author="test")
    if chance.random() < 0.3:
        put.replaces_version = chance.randrange(3)
    return put


def any_commands(chance: random.Random, position: int, upgrade_at: int) -> bytes:
    """Request IDs collide within an entry and with the entries before it. Some are invalid.

    The first rules stay in force until `upgrade_at`. That entry also sets flags, whose effect then changes."""
    commands = []
    for _ in range(chance.randrange(12)):
        request_id = (position * 6 + chance.randrange(9)).to_bytes(16, "big")
        new = raft_pb2.Command(request_id=chance.choice([request_id] * 18 + [bytes(16), b"short"]))
        action = chance.choice([*ACTIONS, "put_document", "put_document", "set_tier", "set_flags", ""])
        if action == "put_document":
            new.put_document.CopyFrom(any_document(chance, with_rules=position > upgrade_at))
        elif action:
            fill(chance, getattr(new, action))
        commands += [new] * chance.choice([1, 1, 1, 2])
    if position == upgrade_at:
        commands += [command(set_flags=raft_pb2.SetFlags(account_number=n + 1)) for n in range(ACCOUNTS)]
        commands.append(rules(ruleset.FIRST + 1))
    chance.shuffle(commands)
    return raft_pb2.Commands(commands=commands).SerializeToString()


def wrong_pins(accounts: list[int]) -> Records:
    payments = np.zeros(len(accounts), PAYMENT)
    payments["payer_account"], payments["pin_verdict"] = accounts, PinVerdict.WRONG
    return payments


@pytest.mark.usefixtures("no_rebuild")
@pytest.mark.parametrize("seed", range(12))
def test_restart_at_any_point_reproduces_the_applied_state(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    monkeypatch.setattr(row_chunks, "CHUNK_ROWS", 2)
    chance, numbers = random.Random(seed), np.random.default_rng(seed)
    config = LAGGING | {"redo_bytes": chance.choice([10_000, 60_000, 1 << 40])}
    upgrade_at = chance.randrange(1, 30)
    plain, store = PlainLedger(), open_store(tmp_path, **config)
    log = [commands_entry([create() for _ in range(ACCOUNTS)])]
    for position in range(1, 40):
        plain.apply(log[-1])
        write(store, log[-1])
        if chance.random() < 0.5:
            store.checkpoint(wait=True)
        if chance.random() < 0.3:
            chance.choice([crashed, LedgerStore.close])(store)
            store = open_store(tmp_path, **config)
            for data in log[store.applied_position :]:
                write(store, data)
        assert np.array_equal(store.columns[:], plain.state.columns[:])
        assert (store.state_hash(), store.chain_hash) == (plain.state.state_hash(), plain.state.chain_hash)
        assert (store.rules, store.tiers.by_number) == (plain.state.tiers.rules, plain.state.tiers.by_number)
        money = decode_entry(entry(numbers, position, ACCOUNTS))
        payments = np.concatenate([money.payments, wrong_pins(chance.sample(range(1, ACCOUNTS + 1), 2))])
        sections = {"payments": payments.tobytes(), "transfers": money.transfers.tobytes()}
        commands = any_commands(chance, position, upgrade_at)
        log.append(encode_entry(money.timestamp_ns, commands=commands, **sections))
    store.checkpoint(wait=True)
    assert store.verify().problems == []
    store.close()


def lagging_store(folder: Path) -> LedgerStore:
    store = open_store(folder, **LAGGING)
    write(store, commands_entry([create() for _ in range(400)]))
    store.checkpoint(wait=True)
    return store


@contextmanager
def table(folder: Path, name: str) -> Iterator[lmdb.Transaction]:
    with lmdb.open(str(folder), max_dbs=20, map_size=1 << 28) as env:
        database = env.open_db(name.encode())
        with env.begin(write=True, db=database) as txn:
            yield txn


def overdraft(request_id: int, account: int) -> raft_pb2.Command:
    limit = raft_pb2.SetOverdraftLimit(account_number=account, overdraft_limit_minor=10**9)
    return command(request_id, set_overdraft_limit=limit)


NEW_ACCOUNT = command(7, create_account=raft_pb2.CreateAccount(ledger=KES, kind=1))
FREEZE = command(set_flags=raft_pb2.SetFlags(account_number=5, flags=AccountFlag.FROZEN))
ORDERED_ENTRIES = {
    "refused update shares an ID with a new account": [NEW_ACCOUNT, overdraft(7, 5)],
    "refused update names no account": [NEW_ACCOUNT, overdraft(7, 999_999)],
    "flags before new rules": [FREEZE, rules(2)],
    "flags after new rules": [rules(2), FREEZE],
    "two versions of the tiers": [
        tiers(tiers_document({1: Tier(day=100)})),
        tiers(tiers_document({1: Tier(day=100), 2: Tier(day=200)})),
        command(set_tier=raft_pb2.SetTier(account_number=5, tier=2)),
    ],
}


@pytest.mark.usefixtures("no_rebuild")
@pytest.mark.parametrize("case", ORDERED_ENTRIES)
def test_data_without_a_digest_is_replayed_in_the_order_of_each_entry(tmp_path: Path, case: str) -> None:
    """Release 0.2.0 wrote the same data, except for the digest."""
    store = lagging_store(tmp_path)
    write(store, encode_entry(START_NS, payments=wrong_pins([5, 5]).tobytes()))
    write(store, commands_entry(ORDERED_ENTRIES[case]))
    applied = store.state_hash()
    store.close()
    with table(tmp_path, "meta") as txn:
        assert txn.delete(b"digest")
    with closing(open_store(tmp_path)) as store:
        assert store.state_hash() == applied


def test_rules_under_another_key_are_refused() -> None:
    ledger, put = PlainLedger(), rules(2)
    put.put_document.key = "other"
    (outcome,) = ledger.apply(commands_entry([put])).command_outcomes
    assert (outcome.status, ledger.state.tiers.rules) == (CommandStatus.DOCUMENT_BREAKS_ITS_RULES, ruleset.FIRST)


def stopped_ledger(folder: Path) -> tuple[bytes, bytes]:
    """Returns the state hash of a ledger that needs a redo, and an outdated version of its first chunk."""
    with closing(open_store(folder)) as store:
        write(store, commands_entry([create() for _ in range(400)]))
        store.checkpoint(wait=True)
        with store.database.snapshot() as snapshot:
            outdated = bytes(snapshot.chunk(0) or b"")
        write(store, transfers_entry([transfer(1, 1, 2, 5), transfer(2, 3, 399, 7, flags=TransferFlag.PENDING)]))
    with closing(open_store(folder, **LAGGING)) as store:
        write(store, commands_entry([overdraft(8, 200)]))
        return store.state_hash(), outdated


def assert_rebuilt_once(folder: Path, applied: bytes, caplog: pytest.LogCaptureFixture) -> None:
    for rebuilds in (True, False):
        caplog.clear()
        with closing(open_store(folder, rows_held_min=50)) as store:
            assert store.state_hash() == applied
            assert store.verify().problems == []
            store.tick(0)
        assert ("rebuilding the account rows" in caplog.text) == rebuilds


LOST_WRITES: dict[str, tuple[str, Callable[[lmdb.Transaction, bytes], object]]] = {
    "outdated chunk": ("rows", lambda txn, outdated: txn.put(number_key(0), add_checksum(number_key(0), outdated))),
    "missing chunk": ("rows", lambda txn, _: txn.delete(number_key(1))),
    "missing pending transfer": ("pending", lambda txn, _: txn.delete(next(txn.cursor().iternext(values=False)))),
}


@pytest.mark.parametrize("case", LOST_WRITES)
def test_start_rebuilds_the_state_after_a_lost_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, case: str
) -> None:
    monkeypatch.setattr(recovery, "CHUNKS_PER_TRANSACTION", 2)
    applied, outdated = stopped_ledger(tmp_path)
    name, lose = LOST_WRITES[case]
    with table(tmp_path, name) as txn:
        assert lose(txn, outdated)
    assert_rebuilt_once(tmp_path, applied, caplog)


@pytest.mark.parametrize("faulty_redo", [lambda *_: None, lambda *_: [][0]], ids=["wrong result", "exception"])
def test_start_rebuilds_the_state_if_the_redo_is_faulty(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, faulty_redo: object
) -> None:
    applied, _ = stopped_ledger(tmp_path)
    monkeypatch.setattr(Redo, "take", faulty_redo)
    assert_rebuilt_once(tmp_path, applied, caplog)


def test_interrupted_rebuild_is_completed_by_the_next_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    applied, _ = stopped_ledger(tmp_path)
    (tmp_path / REBUILD_MARK).touch()
    with closing(LedgerDb(tmp_path, "test", "n1", 1 << 28)) as db:
        monkeypatch.setattr(db, "finish_rebuild", lambda *_: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            recovery.recovered_state(db, recovery.RowBound())
    assert_rebuilt_once(tmp_path, applied, caplog)


def test_operator_can_repair_a_wrong_row_that_matches_the_digest(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    applied, _ = stopped_ledger(tmp_path)
    with closing(open_store(tmp_path)) as store:
        forged_row(store, 5)[Column.OVERDRAFT_LIMIT] = 10**9
        write(store, b"")
    (tmp_path / REBUILD_MARK).touch()
    assert_rebuilt_once(tmp_path, applied, caplog)


def test_stale_row_in_a_running_node_leaves_a_mark_and_stops_the_node(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    applied, outdated = stopped_ledger(tmp_path)
    store = open_store(tmp_path)
    overwrite(store, lambda _: add_checksum(number_key(0), outdated))
    with pytest.raises(StaleRowError):
        store.columns[1]
    with pytest.raises(StaleRowError):
        store.tick(0)
    crashed(store)
    assert "account 1 " in (tmp_path / REBUILD_MARK).read_text()
    assert_rebuilt_once(tmp_path, applied, caplog)


def test_read_while_the_store_closes_causes_no_rebuild(tmp_path: Path) -> None:
    """The shelf closes before LMDB does, and another thread may read a row in between."""
    stopped_ledger(tmp_path)
    with closing(open_store(tmp_path)) as store:
        store.database.row_store.close()
        with pytest.raises(BrokenHistoryError) as raised:
            store.columns[1]
    assert not (tmp_path / REBUILD_MARK).exists()
    assert not isinstance(raised.value, StaleRowError)


def test_rebuild_writes_nothing_if_the_history_is_inconsistent(tmp_path: Path) -> None:
    stopped_ledger(tmp_path)
    with table(tmp_path, "requests") as txn:
        assert txn.delete((8).to_bytes(16, "big"))
    before = (tmp_path / "data.mdb").read_bytes()
    with pytest.raises(BrokenHistoryError, match=r"status of request 0+8 .* is missing.* cannot be rebuilt"):
        open_store(tmp_path)
    assert (tmp_path / "data.mdb").read_bytes() == before


@pytest.mark.usefixtures("no_rebuild")
def test_digest_left_behind_by_an_older_release_is_ignored(tmp_path: Path) -> None:
    """After a downgrade, or in a snapshot from an older node, the digest is that of an earlier checkpoint."""
    stopped_ledger(tmp_path)
    with table(tmp_path, "meta") as txn:
        earlier = txn.get(b"digest")
    with closing(open_store(tmp_path)) as store:
        write(store, transfers_entry([transfer(3, 1, 2, 5)]))
        applied = store.state_hash()
    with table(tmp_path, "meta") as txn:
        txn.put(b"digest", earlier)
    with closing(open_store(tmp_path)) as store:
        assert (store.state_hash(), store.verify().problems) == (applied, [])


def test_verify_reports_a_wrong_digest(tmp_path: Path) -> None:
    store = lagging_store(tmp_path)
    store.database.finish_rebuild(store.applied_position, {}, bytes(32))
    assert store.verify().problems == ["the state digest of the checkpoint does not match the history"]
    store.close()
