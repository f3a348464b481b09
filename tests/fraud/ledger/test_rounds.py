"""What training reads in the log is what the sidecar was sent, bit for bit."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from kibubu.payments.v1 import payments_pb2

from fraud.ledger.store import HistoryFolder
from node.consensus.contract import ProposalOutcome, ProposalStatus
from node.ledger import overlay
from node.ledger.entry import decode_entry
from node.ledger.features import FEATURE_NAMES, HOUR_NS
from node.service.fraud.client import Scores
from node.service.payments import scheduling
from node.warm_up import warm_up
from tests.fraud.ledger.test_replay import entries, facts_of
from tests.service.one_node import PIN, OneNode
from tests.service.payments.test_challenges import Asking
from tests.storage.stores import forged_row

PHONES = [f"2547130000{number}" for number in range(10, 40)]


async def busy_days(node: OneNode) -> Any:
    """Entries are applied late and answered later still, and the rules change midway. Returns what was scored."""
    draw, sent, issuance, leader = random.Random(3), [], node.people()["issuance"], Asking(node)
    for phone in PHONES:
        node.fund(node.account("msisdn", phone, pin=PIN), 50_000_000, issuance)

    async def score(rows: Any, meanwhile: Callable[[], None], ledgers=()) -> Scores:
        sent.append(rows.copy())
        await asyncio.sleep(0)
        decisions, asks = (np.array(draw.choices(of, k=len(rows)), np.uint8) for of in ([1, 1, 1, 2, 3], [0, 0, 1]))
        return Scores(np.zeros(len(rows), np.float32), np.zeros((len(rows), 3), np.uint8), decisions, 7, 0, asks)

    async def pay(number: int) -> None:
        payer, payee = draw.sample(PHONES, 2)
        kind = draw.choice([payments_pb2.PAYMENT_KIND_SEND_MONEY] * 3 + [payments_pb2.PAYMENT_KIND_BUY_AIRTIME])
        fields: Any = {"payer_msisdn": payer, "payee": payee, "amount_minor": draw.randint(10, 900) * 100, "kind": kind}
        for _ in range(draw.randrange(60)):
            await asyncio.sleep(0)
        if (await leader.pay(number, **fields)).question:
            await leader.answer(number, draw.choice([payee[-3:], "999"]), **fields)

    leader.sidecar.score, node.immediate = score, False  # type: ignore[method-assign]
    for wave in range(6):
        if wave == 2:
            node.put_rules()
        leader.now_ns += 13 * HOUR_NS
        payments, applied = asyncio.gather(*(pay(1 + 50 * wave + number) for number in range(50))), []
        while not payments.done():
            leader.now_ns += draw.randrange(9_000_000)
            if node.waiting and draw.random() < 0.3:
                data, callback = node.waiting.pop(0)
                applied.append((callback, node.write(data)))
            if applied and draw.random() < 0.3:
                callback, result = applied.pop(0)
                callback(ProposalOutcome(ProposalStatus.APPLIED, result.position, result))
            await asyncio.sleep(0)
        await payments
    return np.concatenate(sent)


@pytest.mark.timeout(400)
async def test_every_row_is_the_one_that_was_scored(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scheduling, "WORTH_A_BATCH", 0)  # rounds overlap, however small
    warm_up()
    node = OneNode(tmp_path / "node")
    scored, log = await busy_days(node), entries(node)
    sights = np.concatenate([decode_entry(one.entry).payments["sight"] for one in log]).tolist()
    assert {overlay.decode_context(one, 1, 0)[2] for one in sights} == {0, 1, 2}  # rounds in flight
    assert sum(not one & overlay.BEGINS_ROUND for one in sights) > 100
    for first in range(0, len(log), 25):
        folder = HistoryFolder(tmp_path / "history", "c", facts_of(node))
        folder.follow([log[first : first + 25]])
        assert not folder.differing
    assert np.concatenate([rows for _, rows in folder.read(FEATURE_NAMES)]).tobytes() == scored.tobytes()

    for account in range(10, 20):
        forged_row(node.store, account)[3] = 12_345  # an overdraft that the log does not tell of
    misled = HistoryFolder(tmp_path / "misled", "c", facts_of(node))
    misled.follow([log])
    assert misled.differing > 50
    node.store.close()
