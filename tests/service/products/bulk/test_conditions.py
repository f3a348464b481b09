"""Each condition that leaves a row of a batch to the staged path. Each test fails if its condition is removed."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from kibubu.raft.v1 import raft_pb2

from kibubu_client.records import pack_transfer
from kibubu_shared.process.payment_tracing import TRACER
from node.ledger.columns import AccountFlag, AccountKind
from node.ledger.entry import encode_entry
from node.payments.tariffs import DatedTariffs, tariff_of
from node.products.bulk.jobs import FastPathRows
from node.products.bulk.records import row_id
from node.service.payments import pipeline
from tests.service.payments.fast_path.ways import HEADER
from tests.service.products.bulk.test_fast_path import Firm


@pytest.fixture
async def firm(tmp_path: Path) -> AsyncIterator[Firm]:
    made = Firm(tmp_path, by_column=True)
    yield made
    made.town.node.store.close()


async def plain_of(firm: Firm) -> FastPathRows | None:
    return await firm.engine.validate("KES", firm.numbers, partial(firm.bulk.first_tries, firm.stored))


async def read(firm: Firm) -> list[int]:
    """The numbers of the rows that reach the compiled checks."""
    plain = await plain_of(firm)
    return list(plain.numbers) if plain is not None else []


async def test_too_few_rows(firm: Firm) -> None:
    firm.hire(2)
    firm.leader.pipeline.fast_path_from = 2
    assert await read(firm) == [1, 2]
    firm.leader.pipeline.fast_path_from = 3
    assert await read(firm) == []


async def test_no_price(firm: Firm) -> None:
    firm.hire(1)
    firm.leader.view.tariffs = DatedTariffs.of([tariff_of((HEADER + "pay_till.bands = [[1, 5, 0]]").encode(), "t")])
    assert await read(firm) == []


async def test_a_row_cannot_be_stopped(firm: Firm) -> None:
    firm.hire(1)
    tariff = firm.leader.view.tariffs.in_force(404, firm.leader.now_ns)
    tables = {kind: replace(table, stop_s=15) for kind, table in tariff.tables.items()}
    firm.leader.view.tariffs = DatedTariffs.of([replace(tariff, tables=tables)])
    assert [one.outcome.status_name for one in await firm.pay()] == ["ok"]


async def test_a_payer_that_is_gone(firm: Firm) -> None:
    firm.hire(1)
    handle = {"key": "paybill", "value": firm.payer.number}
    firm.town.commands([raft_pb2.Command(remove_handle={"account_number": firm.payer.account, "handle": handle})])
    assert await read(firm) == []


async def test_payees_and_references(firm: Firm) -> None:
    (payee,) = firm.town.parties([AccountKind.CUSTOMER])
    rows = [(firm.town.new_phone(), ""), (firm.payer.phone, ""), (payee.phone, "x" * 21), (payee.phone, "x" * 20)]
    firm.submit([(phone, 100_000, reference) for phone, reference in rows])
    assert await read(firm) == [4]


async def test_a_row_that_breaks_a_rule(firm: Firm) -> None:
    firm.town.set_flags(firm.hire(2)[0].account, AccountFlag.FROZEN)
    plain = await plain_of(firm)
    assert [plain.numbers[at] for at in plain.ids] == [2]


async def test_a_correction(firm: Firm, monkeypatch: pytest.MonkeyPatch) -> None:
    firm.hire(2)
    first, second = firm.bulk.rows(firm.stored)
    monkeypatch.setattr(firm.bulk, "rows", lambda _: [first._replace(corrects="april/1"), second])
    assert await read(firm) == [2]


async def test_a_row_that_was_refused_before(firm: Firm) -> None:
    """Its id is a payment's, but no transfer's."""
    (payee,) = firm.hire(1)
    firm.town.set_flags(payee.account, AccountFlag.FROZEN)
    assert [one.outcome.status_name for one in await firm.pay()] == ["payee_frozen"]
    firm.town.set_flags(payee.account)
    assert await read(firm) == []


async def test_a_row_whose_id_is_a_transfers(firm: Firm) -> None:
    """As when a correction in another batch has paid the row."""
    payee, _ = firm.hire(2)
    transfer = pack_transfer(row_id("may", 1), firm.payer.account, payee.account, 1, ledger=404, code=2_000)
    firm.town.node.write(encode_entry(firm.town.now_ns, transfers=transfer))
    assert await read(firm) == [2]


async def test_a_traced_row(firm: Firm) -> None:
    firm.hire(12)
    TRACER.configure(export=lambda *_: None, one_in=3)
    try:
        untraced = [number for number in firm.numbers if not TRACER.follows(row_id("may", number).to_bytes(16))]
        assert await read(firm) == untraced
    finally:
        TRACER.configure()
    assert 0 < len(untraced) < 12


@pytest.mark.parametrize(("term", "queue_max", "decided"), [(1, 2, 2), (0, 2, 0), (1, 1, 0)])
async def test_no_term_or_no_room(
    firm: Firm, monkeypatch: pytest.MonkeyPatch, term: int, queue_max: int, decided: int
) -> None:
    firm.hire(2)
    plain: Any = await plain_of(firm)
    monkeypatch.setattr(pipeline, "QUEUED_PAYMENTS_MAX", queue_max)
    assert len(await firm.leader.pipeline.decide_bulk_rows(plain.batch, plain.ids, term)) == decided


async def test_a_payees_second_row_waits_for_its_turn(firm: Firm) -> None:
    (payee,) = firm.town.parties([AccountKind.CUSTOMER])
    firm.submit([(payee.phone, 100_000, ""), (payee.phone, 200_000, "")])
    plain: Any = await plain_of(firm)
    assert [*await firm.leader.pipeline.decide_bulk_rows(plain.batch, plain.ids, 1)] == [0]


@pytest.mark.parametrize("turns", range(-3, 12))
async def test_no_row_follows_its_payers_block_in_the_log(firm: Firm, turns: int) -> None:
    """The block is submitted this many turns of the event loop after the payout has begun."""
    firm.hire(2)
    node, blocked = firm.town.node, {"account_number": firm.payer.account}
    node.immediate = False

    async def after(count: int, work: Any) -> Any:
        for _ in range(count):
            await asyncio.sleep(0)
        return await work

    block = firm.leader.admission.submit(commands=[raft_pb2.Command(request_id=b"b" * 16, block_account=blocked)])
    both = asyncio.gather(after(turns, block), after(-turns, firm.pay()))
    while not both.done():
        await after(20, asyncio.sleep(0))
        if node.waiting:
            node.apply_next()
    applied, results = both.result()
    for outcome in (one.outcome for one in results):
        assert outcome.status_name == "pin_locked" or (outcome.status, outcome.position < applied.position) == (0, True)
