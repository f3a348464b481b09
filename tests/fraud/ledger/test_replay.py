"""The log read again gives the columns that the nodes have, after any life; it is kept in a folder, part by part."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Iterator
from pathlib import Path

import numpy as np
import pytest
from kibubu.payments.v1 import payments_pb2
from kibubu.raft.v1 import raft_pb2

from fraud import DataError
from fraud.ledger import store as files
from fraud.ledger.replay import CODES, ROWS_MIN, SCORED_AS, AccountFacts, LogEntry, Replay
from fraud.ledger.store import HistoryFolder
from node.ledger import features as f
from node.ledger.entry import encode_entry
from node.ledger.records import TRANSFER
from node.payments.kinds import KINDS
from tests.service.one_node import START_NS, OneNode
from tests.service.test_all_kinds import PEOPLE, Life

_P = payments_pb2
pytestmark = pytest.mark.timeout(300)  # kernels may have to be compiled first


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[OneNode]:
    """Two hundred payments of every kind, waits, reversals and what runs out in between."""
    draw = random.Random(6)

    async def live(folder: Path) -> OneNode:
        life = Life(folder)
        for number in range(1, 201):
            if number == 80:
                life.node.put_rules()
            payer, payee = draw.sample(PEOPLE, 2)
            kind, whom, who = draw.choice(
                [
                    (_P.PAYMENT_KIND_SEND_MONEY, payee, payer), (_P.PAYMENT_KIND_PAY_TILL, "123456", payer),
                    (_P.PAYMENT_KIND_PAY_BILL, "888880", payer), (_P.PAYMENT_KIND_BUY_AIRTIME, "0712000007", payer),
                    (_P.PAYMENT_KIND_CASH_IN, payee, "20001"), (_P.PAYMENT_KIND_CASH_OUT, "20002", payer),
                    (_P.PAYMENT_KIND_REMITTANCE, "256772000001", payer), (_P.PAYMENT_KIND_REVERSAL, "", payer),
                    (_P.PAYMENT_KIND_SEND_TO_UNREGISTERED, "254712000071", payer), (-1, "", ""), (-3, "", ""),
                    (-4, "", draw.choice(["post", "void"])),
                ]
            )  # fmt: skip
            amount = draw.choice([3_600, 90_000]) if kind < 0 else draw.choice([5_000, 12_345, 50_000, 120_000])
            await life.act(number, (kind, who, whom, amount, draw.randint(1, 40)))
        return life.node

    node = asyncio.run(live(tmp_path_factory.mktemp("life")))
    yield node
    node.store.close()


def entries(node: OneNode, first: int = 1) -> list[LogEntry]:
    batches = node.store.export(first, node.store.applied_position, 1 << 30)
    return [LogEntry(b.position, b.timestamp_ns, b.entry, b.outcomes.tobytes(), b.expired) for b in batches]


def facts_of(node: OneNode, asked: list[int] | None = None):
    def facts(numbers: list[int]) -> Iterator[AccountFacts]:
        for number in numbers:
            if asked is not None:
                asked.append(number)
            if number >= len(node.store.columns):
                continue
            row = node.store.columns[number]
            yield AccountFacts(number, *row[[f.KIND, f.FLAGS, f.OVERDRAFT, f.CREATED, f.LEDGER]].tolist())

    return facts


def test_what_is_scored_and_as_what_is_what_the_nodes_say() -> None:
    assert {kind: terms.scored_as for kind, terms in KINDS.items() if terms.scored_as} == SCORED_AS
    assert all(CODES.get(kind, 2) == KINDS[kind].code for kind in SCORED_AS)


def test_the_columns_are_the_nodes_own(node: OneNode) -> None:
    asked: list[int] = []
    replay = Replay(facts_of(node, asked))
    paid, rows = replay.take(entries(node))
    assert len(paid) > 60
    assert rows.shape == (len(paid), f.FEATURE_COUNT)
    assert np.isfinite(rows).all()
    assert len(asked) == len(set(asked))  # each account once
    there = node.store.columns
    for number in asked:
        features = slice(f._AT, f._AT + f.FEATURE_COLUMN_COUNT)
        assert np.array_equal(replay.columns[number, features], there[number, features]), number
        for column in (f.LEDGER, f.KIND, f.CREATED, f.PIN_SET, f.D_PENDING):
            assert replay.columns[number, column] == there[number, column], (number, column)
        balance = [int(row[f.C_POSTED] - row[f.D_POSTED]) for row in (replay.columns[number], there[number])]
        assert balance[0] == balance[1]


def test_accounts_that_there_are_not_take_no_memory(tmp_path: Path) -> None:
    """Anybody may name any number in a transfer that is then refused; so may an operator who sets a PIN."""
    node = OneNode(tmp_path)
    people = node.people()
    transfers = np.zeros(2, dtype=TRANSFER)
    transfers["id_lo"], transfers["code"], transfers["ledger"], transfers["amount_minor"] = (900, 901), 1_001, 404, 5
    transfers["debit_account"] = people["wanjiku"]
    transfers["credit_account"] = (1_000_000_000, people["otieno"])
    node.write(encode_entry(START_NS, transfers=transfers.tobytes()))
    pin = raft_pb2.SetPinVerifier(account_number=(1 << 64) - 1, pin_verifier=b"0" * 16)
    commands = raft_pb2.Commands(commands=[raft_pb2.Command(request_id=b"n" * 16, set_pin_verifier=pin)])
    node.write(encode_entry(START_NS, commands=commands.SerializeToString()))
    replay = Replay(facts_of(node))
    replay.take(entries(node))
    assert len(replay.columns) == ROWS_MIN
    assert replay.columns[people["otieno"], f.C_POSTED] == node.store.columns[people["otieno"], f.C_POSTED]
    node.store.close()


def test_a_log_with_a_gap_is_refused(node: OneNode) -> None:
    with pytest.raises(ValueError, match="position 3 comes after 0: the log must be whole"):
        Replay(facts_of(node)).take(entries(node, 3))


def test_reading_goes_on_where_it_ended(node: OneNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(files, "PART_ROWS", 20)
    whole = HistoryFolder(tmp_path / "whole", "c1", facts_of(node))
    everything = entries(node)
    assert whole.follow([everything]) > 60
    half = len(everything) // 2
    first = HistoryFolder(tmp_path / "parts", "c1", facts_of(node))
    first.follow([[one] for one in everything[:half]])
    torn = tmp_path / "parts" / "payments-999999999999.parquet"
    torn.write_bytes(b"what a kill left")
    second = HistoryFolder(tmp_path / "parts", "c1", facts_of(node))
    assert second.replay.position == half
    second.follow([[one] for one in everything[half:]])
    assert len(second.parts) > 2
    assert len(list((tmp_path / "parts").glob("state-*.npz"))) == 1
    again = HistoryFolder(tmp_path / "parts", "c1", facts_of(node))
    one, other = whole.history({}, 0), again.history({}, 0)
    for name in ("features", "times_ns", "amounts_minor", "payers", "payees", "kinds"):
        assert np.array_equal(getattr(one, name), getattr(other, name)), name


def test_labels_count_once_a_payment_is_old_enough(node: OneNode, tmp_path: Path) -> None:
    folder = HistoryFolder(tmp_path, "c1", facts_of(node))
    folder.follow([entries(node)])
    paid, _ = Replay(facts_of(node)).take(entries(node))
    ids = [(int(one["id_hi"]) << 64 | int(one["id_lo"])).to_bytes(16, "big") for one in paid]
    labels = {ids[0]: True, ids[1]: False, ids[-1]: True}
    assert folder.history(labels, 0).fraud.sum() == 2
    last_ns = folder.replay.timestamp_ns
    days = (last_ns - int(paid["time_ns"][0])) / files.DAY_NS
    mature = folder.history(labels, days / 2)
    assert mature.fraud.sum() == 1
    assert mature.times_ns.max() <= last_ns - days / 2 * files.DAY_NS < paid["time_ns"][-1]
    with pytest.raises(DataError, match="no payment that is older than 4000 days"):
        folder.history(labels, 4_000)


def test_anothers_folder_is_refused(node: OneNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    HistoryFolder(tmp_path, "c1", facts_of(node)).follow([entries(node)])
    with pytest.raises(DataError, match="belongs to the cluster c1, but this cluster is c2"):
        HistoryFolder(tmp_path, "c2", facts_of(node))
    with monkeypatch.context() as patched:
        patched.setattr(f, "FEATURE_SCHEMA", 1)
        with pytest.raises(DataError, match="made with other features; remove the folder"):
            HistoryFolder(tmp_path, "c1", facts_of(node))
    (tmp_path / "state.json").write_text("{", encoding="utf-8")
    with pytest.raises(DataError, match="cannot be read"):
        HistoryFolder(tmp_path, "c1", facts_of(node))
