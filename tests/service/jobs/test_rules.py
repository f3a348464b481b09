"""New rules come into force once every node knows them, once, whoever leads."""

from __future__ import annotations

import pytest
from kibubu.raft.v1 import raft_pb2

from node.jobs.rules import RulesRunner
from node.ledger import ruleset
from node.payments import receipts
from node.payments.plan import derived_id
from node.service.fraud import thresholds as mode
from node.service.fraud.rules import FraudRules
from node.service.fraud.thresholds import thresholds_in_force
from tests.service.leader import Leader
from tests.service.one_node import PIN_KEY, OneNode


@pytest.mark.parametrize("known", [0, 1])
async def test_a_node_that_is_away_or_older_keeps_the_rules_of_before(node: OneNode, known: int) -> None:
    assert not await RulesRunner(node, node.store, Leader(node).admission, lambda: known, lambda: PIN_KEY).poll()
    assert node.store.rules == ruleset.FIRST


async def test_each_version_comes_once(node: OneNode) -> None:
    admission = Leader(node).admission
    first, second = (
        RulesRunner(node, node.store, admission, lambda: ruleset.NEWEST, lambda: PIN_KEY) for _ in range(2)
    )
    node.is_leader = False
    assert not await first.poll()
    node.is_leader = True
    assert await first.poll()
    assert node.store.rules == ruleset.RETURNS_AND_NUMBERS
    assert [await second.poll(), await first.poll()] == [True, True]
    assert node.store.document(receipts.KIND, receipts.KEY) is None
    assert await second.poll()
    assert node.store.document(receipts.KIND, receipts.KEY) is not None
    for version in range(ruleset.SAFEGUARDS + 1, ruleset.NEWEST + 1):
        assert (await first.poll(), node.store.rules) == (True, version)
    assert [await first.poll(), await second.poll()] == [False, False]
    assert len(node.store.document_versions(ruleset.KIND, ruleset.KEY)) == ruleset.NEWEST - 1


async def test_older_node_delays_the_key_of_the_receipts(node: OneNode) -> None:
    runner = RulesRunner(node, node.store, Leader(node).admission, lambda: ruleset.RELATIONS, lambda: PIN_KEY)
    assert [await runner.poll() for _ in range(3)] == [True, True, False]
    assert node.store.document(receipts.KIND, receipts.KEY) is None


async def test_request_id_that_another_command_took_does_not_block_a_version(node: OneNode) -> None:
    admission = Leader(node).admission
    await admission.submit(commands=[raft_pb2.Command(request_id=derived_id(2, "rules").to_bytes(16, "big"))])
    assert await RulesRunner(node, node.store, admission, lambda: 2, lambda: PIN_KEY).poll()
    assert node.store.rules == 2


async def test_refused_version_is_not_proposed_again(node: OneNode, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.jobs.rules.AUTHOR", "")
    runner = RulesRunner(node, node.store, Leader(node).admission, lambda: 2, lambda: PIN_KEY)
    assert [await runner.poll() for _ in range(3)] == [False] * 3
    assert node.store.applied_position == 1


@pytest.mark.parametrize("is_new", [True, False])
async def test_a_new_ledger_begins_by_watching_and_an_upgraded_one_goes_on(node: OneNode, is_new: bool) -> None:
    if not is_new:
        node.people()
    await RulesRunner(node, node.store, Leader(node).admission, lambda: ruleset.NEWEST, lambda: PIN_KEY).poll()
    thresholds = thresholds_in_force(node.store)()
    assert (thresholds.is_watching, thresholds.is_upgraded) == (is_new, not is_new)
    node.account("msisdn", "254713000001")
    node.command(
        put_document=raft_pb2.PutDocument(kind=mode.MODE_KIND, key=mode.MODE_KEY, body=b'mode = "decide"', author="a")
    )
    thresholds = thresholds_in_force(node.store)()
    assert (thresholds.is_watching, thresholds.asks_in_cool_down(FraudRules())) == (False, is_new)
