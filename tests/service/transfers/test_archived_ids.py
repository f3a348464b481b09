"""Ids that lead into the archive neither stop the nodes nor hold up the log."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from threading import get_ident

import pytest
from kibubu.ledger.v1.ledger_pb2 import LookupTransfersRequest

from node.ledger.records import OutcomeFlag, Records
from node.ledger.statuses import Status
from node.service.limits import ARCHIVED_ENTRIES_MAX
from node.service.rpc.errors import InvalidRequestError, UnknownOutcomeError
from node.service.rpc.guard import Guard
from node.service.rpc.raft_waits import ReadBarrier
from node.servicers.ledger import LedgerServicer
from node.storage.archive.catalog import ArchiveError
from tests.ledger.building import joined
from tests.service.one_node import PIN_KEY, OneNode, raw
from tests.service.transfers.test_reservation_owners import LINKED, OK, Bank, end
from tests.storage.archive.moved import assert_proven, move, oldest_file

OLD = range(100, 101 + ARCHIVED_ENTRIES_MAX)


@pytest.fixture
async def bank(tmp_path: Path) -> AsyncIterator[Bank]:
    made = Bank(OneNode(tmp_path))
    made.node.put_rules()
    for number in OLD:
        await made.create(made.move(number, 1))
    made.node.write(b"")
    move(made.node.store)
    made.node.proposed = 0
    yield made
    made.node.store.close()


def retries(bank: Bank, count: int = len(OLD), flags: int = 0) -> list[Records]:
    return [bank.move(number, 1, flags=flags) for number in OLD[:count]]


async def test_what_needs_a_missing_file_is_not_proposed(bank: Bank) -> None:
    bank.node.store.lookup_transfer(OLD[0])  # The leader has it in memory now, and its followers have not.
    path = oldest_file(bank.node.store)
    away = path.rename(path.with_suffix(".away"))
    for record in (*retries(bank, 1), end(900, OLD[0])):
        with pytest.raises(ArchiveError, match="is missing"):
            await bank.create(record)
    assert not bank.node.proposed
    assert await bank.create(bank.move(901)) == [OK]
    away.rename(path)
    assert await bank.create(*retries(bank, 1)) == [OK]


@pytest.mark.parametrize(("count", "entries"), [(ARCHIVED_ENTRIES_MAX, 1), (ARCHIVED_ENTRIES_MAX + 1, 2)])
async def test_scattered_retries_take_several_entries(bank: Bank, count: int, entries: int) -> None:
    replies = await bank.pipeline.create(joined([*retries(bank, count), bank.move(900)]).tobytes())
    assert not replies["status"].any()
    assert (replies["flags"] & OutcomeFlag.DUPLICATE != 0).tolist() == [True] * count + [False]
    assert bank.node.proposed == entries
    assert_proven(bank.node.store)


async def test_a_chain_is_never_cut(bank: Bank) -> None:
    with pytest.raises(
        InvalidRequestError, match=f"transfers: a linked chain may refer to IDs in at most {ARCHIVED_ENTRIES_MAX}"
    ):
        await bank.create(bank.move(900), *retries(bank, flags=LINKED))
    assert not bank.node.proposed
    chain = bank.move(900, flags=LINKED), bank.move(OLD[-1], 2)
    assert (await bank.create(*retries(bank, ARCHIVED_ENTRIES_MAX), *chain))[-2] == Status.LINKED_CHAIN_FAILED


async def test_after_its_first_part_a_call_is_not_said_to_have_changed_nothing(bank: Bank) -> None:
    bank.leader.admission.on_applied = lambda: setattr(bank.node, "is_leader", False)
    with pytest.raises(UnknownOutcomeError):
        await bank.create(bank.move(900), *retries(bank))
    assert bank.node.store.lookup_transfer(900) is not None


async def test_many_archived_ids_are_looked_up_off_the_event_loop(bank: Bank, monkeypatch: pytest.MonkeyPatch) -> None:
    node, leader = bank.node, bank.leader
    lookup, threads = node.store.lookup_transfer, []
    monkeypatch.setattr(node.store, "lookup_transfer", lambda one: threads.append(get_ident()) or lookup(one))
    barrier, guard = ReadBarrier(node, str), Guard(node, leader.metrics, str)
    servicer = LedgerServicer(node.store, leader.admission, barrier, guard, PIN_KEY, bank.pipeline)
    found = await servicer.LookupTransfers(LookupTransfersRequest(ids=map(raw, OLD)), None)
    assert len(found.transfers) == len(threads) == len(OLD)
    assert get_ident() not in threads
