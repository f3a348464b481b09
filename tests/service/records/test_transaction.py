"""A transaction reads its own writes and turns them into the commands of one log entry."""

from __future__ import annotations

import pytest

from node.ledger.documents import BODY_BYTES_MAX
from node.service.records.codecs import BYTES, TEXT_KEY
from node.service.records.record_type import RecordType
from node.service.records.transaction import Transaction
from node.service.rpc.admission import Admission
from tests.service.one_node import OneNode

NOTE = RecordType("test-note", TEXT_KEY, BYTES)


def writes(transaction: Transaction) -> list[tuple[str, bytes, int | None]]:
    puts = [command.put_document for command in transaction.commands()]
    return [(put.key, put.body, put.replaces_version if put.HasField("replaces_version") else None) for put in puts]


def test_last_put_wins_and_each_append_is_a_version(node: OneNode) -> None:
    transaction = Transaction(node.store, 1, "test")
    for body in (b"1", b"2"):
        transaction.put(NOTE, "put", body)
        transaction.append(NOTE, "appended", body)
    assert (transaction.read(NOTE, "put"), transaction.version(NOTE, "appended")) == (b"2", 2)
    assert writes(transaction) == [("put", b"2", 0), ("appended", b"1", 0), ("appended", b"2", 1)]


def test_overwrites_name_no_version(node: OneNode) -> None:
    transaction = Transaction(node.store, 1, "test")
    for body in (b"1", b"2"):
        transaction.overwrite(NOTE, "a", body)
    assert writes(transaction) == [("a", b"1", None), ("a", b"2", None)]


def test_rollback_discards_later_writes(node: OneNode) -> None:
    transaction = Transaction(node.store, 1, "test")
    transaction.put(NOTE, "a", b"kept")
    savepoint = transaction.savepoint()
    transaction.put(NOTE, "a", b"discarded")
    transaction.put(NOTE, "b", b"discarded")
    transaction.rollback(savepoint)
    assert (transaction.read(NOTE, "a"), transaction.read(NOTE, "b")) == (b"kept", None)
    transaction.put(NOTE, "b", b"new")
    assert writes(transaction) == [("a", b"kept", 0), ("b", b"new", 0)]


async def test_second_of_two_concurrent_transactions_is_refused(node: OneNode, admission: Admission) -> None:
    first, second = Transaction(node.store, 1, "test"), Transaction(node.store, 1, "test")
    first.put(NOTE, "a", b"first")
    second.put(NOTE, "a", b"second")
    assert [await first.commit(admission), await second.commit(admission)] == [True, False]
    third = Transaction(node.store, 1, "test")
    third.put_if_changed(NOTE, "a", b"first")
    assert writes(third) == []


def test_body_beyond_the_limit_is_not_written(node: OneNode) -> None:
    transaction = Transaction(node.store, 1, "test")
    transaction.put(NOTE, "fits", bytes(BODY_BYTES_MAX))
    with pytest.raises(ValueError, match="test-note has 65537 bytes"):
        transaction.put(NOTE, "too-large", bytes(BODY_BYTES_MAX + 1))
    assert [key for key, _, _ in writes(transaction)] == ["fits"]


def test_request_ids_are_unique_and_grow_with_time(node: OneNode) -> None:
    transactions = [Transaction(node.store, now_ns, "test") for now_ns in (255, 256, 256)]
    for transaction in transactions:
        for _ in range(300):
            transaction.append(NOTE, "a", b"")
    ids = [command.request_id for transaction in transactions for command in transaction.commands()]
    assert len(set(ids)) == 900
    assert ids[:600] == sorted(ids[:600])
