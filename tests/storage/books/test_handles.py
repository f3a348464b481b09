"""A phone number that is given to somebody else: whom it names, on disk and in the proof of the books."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import AccountFlag, Column
from node.ledger.statuses import CommandStatus
from node.storage.books import replayed_history
from node.storage.books.ledger_store import LedgerStore
from tests.ledger.building import KES, command, commands_entry, rules
from tests.storage.stores import forged_row, open_store, write

PHONE = raft_pb2.AccountHandle(key="msisdn", value="254700000001")
TILL = raft_pb2.AccountHandle(key="till", value="123456")


def do(store: LedgerStore, **action: Any) -> tuple[CommandStatus, int]:
    outcome = write(store, commands_entry([command(**action)])).commands[0]
    return outcome.status, outcome.account_number


def register(store: LedgerStore, *handles: raft_pb2.AccountHandle) -> tuple[CommandStatus, int]:
    return do(store, create_account=raft_pb2.CreateAccount(ledger=KES, kind=1, name="n", handles=handles))


def named(store: LedgerStore, handle: raft_pb2.AccountHandle = PHONE) -> int:
    return store.account_by_handle(KES, handle.key, handle.value)


@pytest.fixture(params=["one window", "a window for each batch"])
def store(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> LedgerStore:
    if request.param != "one window":
        monkeypatch.setattr(replayed_history, "WINDOW_BYTES", 1)
    store = open_store(tmp_path)
    write(store, commands_entry([rules(2)]))
    return store


def reopened(store: LedgerStore, folder: Path) -> LedgerStore:
    assert not store.verify().problems
    store.close()
    again = open_store(folder)
    assert not again.verify().problems
    return again


def test_closing_frees_the_phone_number_and_nothing_else(store: LedgerStore, tmp_path: Path) -> None:
    assert register(store, PHONE, TILL) == (CommandStatus.OK, 1)
    assert register(store, PHONE)[0] is CommandStatus.HANDLE_USED_BY_ANOTHER_ACCOUNT
    store.checkpoint(wait=True)
    closing = raft_pb2.ChangeFlags(account_number=1, add=AccountFlag.CLOSED)
    assert do(store, change_flags=closing)[0] is CommandStatus.OK
    assert (named(store), named(store, TILL)) == (0, 1)
    store.checkpoint(wait=True)
    assert (named(store), named(store, TILL)) == (0, 1)
    store = reopened(store, tmp_path)
    assert register(store, TILL)[0] is CommandStatus.HANDLE_USED_BY_ANOTHER_ACCOUNT
    assert register(store, PHONE) == (CommandStatus.OK, 2)
    store = reopened(store, tmp_path)
    assert named(store) == 2
    former = store.profile(1)
    assert former is not None
    assert former.handles == (("former-msisdn", PHONE.value), ("till", TILL.value))
    store.close()


def test_a_number_goes_to_and_fro(store: LedgerStore, tmp_path: Path) -> None:
    """The old owner's account has money in it, so it stays open."""
    register(store, PHONE)
    register(store)
    for owner, other in ((1, 2), (2, 1), (1, 2)):
        taken = raft_pb2.RemoveHandle(account_number=other, handle=PHONE)
        assert do(store, remove_handle=taken)[0] is CommandStatus.HANDLE_IS_NOT_OF_THIS_ACCOUNT
        taken.account_number = owner
        assert do(store, remove_handle=taken)[0] is CommandStatus.OK
        assert named(store) == 0
        store = reopened(store, tmp_path)
        assert do(store, add_handle=raft_pb2.AddHandle(account_number=other, handle=PHONE))[0] is CommandStatus.OK
        assert named(store) == other
    reopened(store, tmp_path).close()


def test_an_account_that_an_older_release_closed_gives_its_number_back(tmp_path: Path) -> None:
    store = open_store(tmp_path)
    register(store, PHONE)
    assert do(store, set_flags=raft_pb2.SetFlags(account_number=1, flags=AccountFlag.CLOSED))[0] is CommandStatus.OK
    assert named(store) == 1
    write(store, commands_entry([rules(2)]))
    assert do(store, remove_handle=raft_pb2.RemoveHandle(account_number=1, handle=PHONE))[0] is CommandStatus.OK
    assert named(store) == 0
    reopened(store, tmp_path).close()


def test_flags_that_are_not_named_stay_and_so_do_wrong_pins(store: LedgerStore) -> None:
    """The owner blocks a stolen phone while staff freeze the account and thaw it again."""
    register(store, PHONE)
    row = forged_row(store, 1)
    row[Column.PIN_TRIES] = 2
    assert do(store, change_flags=raft_pb2.ChangeFlags(account_number=1, add=AccountFlag.FROZEN))[0] == 0
    assert do(store, block_account=raft_pb2.BlockAccount(account_number=1))[0] == 0
    assert do(store, change_flags=raft_pb2.ChangeFlags(account_number=1, remove=AccountFlag.FROZEN))[0] == 0
    assert (int(row[Column.FLAGS]), int(row[Column.PIN_TRIES])) == (AccountFlag.PIN_LOCKED, 2)
    assert do(store, change_flags=raft_pb2.ChangeFlags(account_number=1, remove=AccountFlag.PIN_LOCKED))[0] == 0
    assert (int(row[Column.FLAGS]), int(row[Column.PIN_TRIES])) == (0, 0)
    for wrong in (
        raft_pb2.ChangeFlags(account_number=1, add=1, remove=1),
        raft_pb2.ChangeFlags(account_number=1, add=16),
    ):
        assert do(store, change_flags=wrong)[0] is CommandStatus.FLAGS_UNKNOWN
    store.close()
