"""Twins live the same seeded life, and one of them keeps moving its history away: nobody can tell them apart."""

from __future__ import annotations

import random
from pathlib import Path
from typing import Any

import pytest
from kibubu.payments.v1.payments_pb2 import PAYMENT_KIND_REVERSAL

from node.consensus.contract import LogEntry
from node.ledger.generation import Generation, entry_of
from node.ledger.records import TransferFlag
from node.outputs.feed.events import FeedReader
from node.payments.receipts import parse_receipt
from node.service.payments.stored import StoredPayments
from node.service.statements import trial_balance
from node.service.statements.periods import balance_at, statement_page
from node.storage.archiver import DAY_NS, Cutoff
from node.storage.books.ledger_store import LedgerStore
from tests.ledger.building import START_NS, transfer, transfers_entry
from tests.service.leader import Leader
from tests.service.one_node import OneNode, raw
from tests.storage.archive.moved import ALL, assert_proven, history, in_lmdb, move
from tests.storage.stores import open_store

STEPS = 120


class Twin:
    def __init__(self, folder: Path, seed: int) -> None:
        self.folder, self.node, self.chance = folder, OneNode(folder), random.Random(seed)
        self.node.put_rules()
        self.people = self.node.people()
        self.leader = Leader(self.node)
        self.receipts: set[str] = set()

    def restart(self) -> None:
        """From now on checkpoints write no account row, so the next start does the history again."""
        now_ns = self.leader.now_ns
        self.node.store.close()
        self.node.store = open_store(self.folder, rows_written_min=0)
        self.leader = Leader(self.node)
        self.leader.now_ns = now_ns

    def restore(self) -> None:
        generation = Generation(self.leader.now_ns // 10**9, "0123456789abcdef", self.node.store.applied_position)
        self.node.store.apply([LogEntry(generation.position, 1, entry_of(generation))])

    async def step(self) -> Any:
        """Ids are few, so most come again: as retries, or with another content."""
        self.leader.now_ns += self.chance.choice([0, 10**9, DAY_NS // 12])
        action = self.chance.choices([self._pay, self._reverse, self._transfers, self._no_op], [4, 2, 4, 1])[0]
        return await action(self.chance.randint(1, 12))

    async def _pay(self, number: int) -> Any:
        outcome = await self.leader.pay(number, amount_minor=20_000 * number)
        self.receipts.add(outcome.receipt)
        return outcome

    async def _reverse(self, number: int) -> Any:
        back = {"kind": PAYMENT_KIND_REVERSAL, "amount_minor": 0, "payee": ""}
        return [
            await self.leader.pay(100 + number, original_payment_id=raw(number), **back),
            await self.leader.pay(
                200 + number, original_payment_id=raw(100 + number), payer_msisdn="254712000002", **back
            ),
        ]

    async def _transfers(self, number: int) -> Any:
        sides = self.people["achieng"], self.people["till"]
        records = [
            transfer(300 + number, *sides, self.chance.choice([7, 7, 10**9])),
            transfer(400 + number, *sides, 9, flags=TransferFlag.PENDING, timeout_s=number % 2 * 9_000),
            transfer(self.chance.randint(500, 599), flags=TransferFlag.POST, pending_id=400 + number),
            transfer(600 + number, flags=TransferFlag.VOID, pending_id=400 + number),
        ]
        return self.node.write(transfers_entry(self.chance.sample(records, 2), self.leader.now_ns)).replies.tobytes()

    async def _no_op(self, _: int) -> Any:
        return self.node.write(b"").position

    def answers(self) -> dict[str, Any]:
        store, view = self.node.store, self.leader.view
        accounts = [self.people[name] for name in ("wanjiku", "till", "fees")]
        times_ns = [batch.timestamp_ns for batch in store.export(1, store.applied_position, 1 << 30)]
        some_ns = times_ns[::17]
        return {
            "history": history(store),
            "hashes": (store.chain_hash, store.state_hash(), [store.chain_hash_at(at) for at in range(99)]),
            "positions": [store.position_at(time_ns + later) for time_ns in (0, *times_ns) for later in (0, 1)],
            "statements": [
                statement_page(store, one, 0, 500, 0, to, bool) for one in accounts for to in (0, some_ns[3])
            ],
            "balances": [balance_at(store, one, 0, time_ns, bool) for one in accounts for time_ns in some_ns],
            "trial balances": [trial_pages(store, time_ns) for time_ns in some_ns],
            "feed": FeedReader(store, view).read(1, 0, store.applied_position, payments=True, transfers=True),
            "receipts": [
                StoredPayments(view).lookup_receipt(parse_receipt(one), one) for one in sorted(self.receipts - {""})
            ],
        }


def trial_pages(store: LedgerStore, to_ns: int) -> list[Any]:
    pages = [trial_balance.first_page(store, START_NS, to_ns, [])]
    while token := pages[-1].next_page_token:
        pages.append(trial_balance.next_page(store, trial_balance.parse_parts(store, token, to_ns), [], bool))
    return pages


@pytest.mark.parametrize("seed", range(3))
async def test_twins_give_the_same_answers_and_hashes(tmp_path: Path, seed: int) -> None:
    plain, moving = twins = Twin(tmp_path / "plain", seed), Twin(tmp_path / "moving", seed)
    chance = random.Random(seed)
    for step in range(STEPS):
        assert await moving.step() == await plain.step(), step
        if chance.random() < 0.15:
            move(moving.node.store, Cutoff(ALL.time_ns, moving.node.store.applied_position - chance.randrange(6)))
        for twin in twins:
            if step % 40 == 39:
                twin.restart()
            if step == 70:
                twin.restore()
    expected = plain.answers()
    assert moving.answers() == expected
    assert len(expected["receipts"]) > 3
    assert any(moving.leader.view.history.returned_minor(number) for number in range(1, 13))
    assert in_lmdb(moving.node.store) < in_lmdb(plain.node.store) / 3
    assert_proven(moving.node.store)
    for twin in twins:
        twin.node.store.close()
