"""Whichever way its rows go, a batch is reviewed, logged and told alike."""

from __future__ import annotations

import asyncio
import dataclasses
import random
from collections import Counter
from functools import partial

import pytest
from kibubu.bulk.v1 import bulk_pb2

from node.ledger.columns import AccountFlag, AccountKind
from node.ledger.statuses import PaymentKind
from node.products.bulk import jobs
from node.products.bulk.jobs import Engine
from node.products.bulk.orders import BatchRows
from node.products.bulk.records import (
    Batches,
    header_of,
    lines_of,
    part_commands,
    parts_of,
    put_record,
    row_id,
    rows_in,
)
from node.service.fraud.rules import FraudRules, Listed, Rule
from node.service.limits import BULK_COLUMN_ROWS_MAX, BULK_PAY_ROWS_MAX
from node.service.payments.fast_path.batch import FastBatch
from tests.service.payments.fast_path.twins import TIERS, PickyPayee
from tests.service.town import CURRENCY, KES, MINOR, UGX, Town

pytestmark = pytest.mark.timeout(300)  # the first payment of a machine waits for the compiler
K = AccountKind
SEEDS = 12
SHILLINGS = (9, 10, 1_000, 1_001, 9_000, 25_000, 25_001, 250_000, 250_001)  # where prices and limits end
REFERENCES = ("", "", "MAY", "x" * 20, "ñ" * 10, "ñ" * 11, "longer than a record holds", "a\0b")


class Firm:
    def __init__(self, folder, *, by_column: bool, ledger: int = KES, kind: AccountKind = K.PAYBILL) -> None:
        self.town, self.ledger = Town(folder), ledger
        self.town.document("tiers", "tiers", TIERS)
        (self.payer,) = self.town.parties([kind], ledger, shillings=100_000_000)
        self.leader = leader = self.town.leader()
        leader.pipeline.fast_path_from = 1 if by_column else BULK_PAY_ROWS_MAX + 1
        self.bulk = bulk = Batches(self.town.node.store, leader.view)
        view, self.engine = leader.view, Engine(bulk.store, leader.pipeline, leader.admission)
        self.batch_rows = BatchRows(bulk, self.engine, leader.admission, view.time_ns)

    def submit(self, lines) -> None:
        rows = [bulk_pb2.Row(payee=phone, amount_minor=minor, reference=text) for phone, minor, text in lines]
        payer, currency = f"{self.payer.kind.name.lower()}:{self.payer.number}", CURRENCY[self.ledger]
        parts = parts_of(lines_of(rows, currency))
        header = header_of(bulk_pb2.SubmitBatchRequest(payer=payer, currency=currency), parts, rows_in(parts))
        self.town.commands([*part_commands("may", parts, 0, "amina"), put_record("may", header, "amina")])
        self.stored, self.numbers = self.bulk.find("may"), range(1, len(rows) + 1)

    def hire(self, count: int) -> list:
        staff = self.town.parties([K.CUSTOMER] * count, self.ledger)
        self.submit([(one.phone, 100_000, "MAY") for one in staff])
        return staff

    async def pay(self) -> list[bulk_pb2.RowOutcome]:
        return list((await self.batch_rows.pay(self.stored, self.numbers)).rows)

    def logged(self, number: int):
        """But for where it stands in the log."""
        stored = self.leader.view.history.payment(row_id("may", number))
        if stored is None:
            return None
        record = stored.record.copy()
        record["first_transfer"] = 0
        return record.tobytes(), stored.transfers.tobytes(), stored.legs["status"].tolist()


async def story(folder, seed: int, *, by_column: bool) -> list:
    """Of a batch with all kinds of payees: its review, two tries at paying it, and the log."""
    rng = random.Random(seed)
    ledger = rng.choice((KES, KES, UGX))
    firm = Firm(folder, by_column=by_column, ledger=ledger, kind=rng.choice((K.PAYBILL, K.TILL)))
    town, pipeline = firm.town, firm.leader.pipeline
    people = town.parties([K.CUSTOMER] * 30 + [K.TILL, K.TILL, K.AGENT], ledger)
    pipeline.payee_check = PickyPayee(people[30].account)
    people += town.parties([K.CUSTOMER] * 8, shillings=60_000, tier=1)
    town.set_flags(people[0].account, AccountFlag.FROZEN)
    for one in people[10:13]:
        town.set_flags(one.account, AccountFlag.CLOSED)  # that takes its number away
    if seed % 3 == 1:
        town.set_flags(town.system("excise", ledger), AccountFlag.FROZEN)  # only the ledger refuses that
    if seed % 5 == 2:
        town.set_flags(firm.payer.account, (AccountFlag.FROZEN, AccountFlag.PIN_LOCKED)[seed % 2])
    phones = [one.phone for one in (*people, firm.payer, *people[2:6])] + [town.new_phone(ledger)]
    rng.shuffle(phones)
    firm.submit([(one, rng.choice(SHILLINGS) * MINOR[ledger], rng.choice(REFERENCES)) for one in phones])
    told = [
        await firm.batch_rows.report(firm.stored, firm.numbers, with_prospects=True),
        await firm.pay(),
        await firm.pay(),
    ]
    for one in (one for rows in told for one in rows if one.HasField("outcome")):
        one.outcome.position = one.outcome.timestamp_ns = 0
        one.outcome.receipt = "given" if one.outcome.receipt else ""
    assert (pipeline.queue_length, pipeline.processor.pin_was_right) == (0, False)
    logged = [firm.logged(number) for number in firm.numbers]
    town.node.store.close()
    return [*told, logged]


async def test_any_batch_gives_the_same_bytes(tmp_path, monkeypatch) -> None:
    seen, records_and_legs = Counter(), FastBatch.records_and_legs

    def counting(cleared):
        seen["by column"] += len(cleared)
        return records_and_legs(cleared)

    monkeypatch.setattr(FastBatch, "records_and_legs", counting)
    for seed in range(SEEDS):
        wanted = await story(tmp_path / f"a{seed}", seed, by_column=False)
        assert await story(tmp_path / f"b{seed}", seed, by_column=True) == wanted, f"seed {seed}"
        seen.update(one.outcome.status_name for one in wanted[1])
    assert seen["by column"] > 10 * SEEDS
    assert set(seen) >= {
        "ok", "payee_frozen", "payee_not_found", "payee_is_no_customer", "payer_is_payee",
        "payer_frozen", "payee_balance_limit_exceeded", "amount_outside_tariff", "refused_by_ledger",
        "reference_malformed", "provider_refused",
    }  # fmt: skip


async def test_two_runners_at_once_pay_each_row_once(tmp_path) -> None:
    firm = Firm(tmp_path, by_column=True)
    staff, before = firm.hire(BULK_COLUMN_ROWS_MAX + 1), firm.town.node.store.applied_position
    first, second = await asyncio.gather(firm.pay(), firm.pay())
    assert [one.outcome.receipt for one in first] == [one.outcome.receipt for one in second]
    assert len({one.outcome.receipt for one in first}) == len(staff)
    assert sum(not one.outcome.duplicate for one in first + second) == len(staff)
    assert {firm.town.balance(one.account) for one in staff} == {100_000}
    assert firm.town.node.store.applied_position - before <= 2


async def test_rows_that_another_runner_paid_while_they_were_read_are_not_proposed(tmp_path, monkeypatch) -> None:
    firm = Firm(tmp_path, by_column=True)
    firm.hire(5)
    outdated = firm.bulk.untried(firm.stored, firm.numbers)
    first = await firm.pay()
    position = firm.town.node.store.applied_position
    monkeypatch.setattr(firm.bulk, "untried", lambda *_: outdated)
    assert [one.outcome.receipt for one in await firm.pay()] == [one.outcome.receipt for one in first]
    assert firm.town.node.store.applied_position == position


async def test_rows_that_were_new_in_another_term_are_not_proposed(tmp_path, monkeypatch) -> None:
    firm = Firm(tmp_path, by_column=True)
    staff, unused = firm.hire(5), jobs.unused

    def before_an_election(store, ids):
        found = unused(store, ids)
        firm.town.node.term += 1
        return found

    with monkeypatch.context() as patch:
        patch.setattr(jobs, "unused", before_an_election)
        assert not any(one.decided for one in await firm.pay())
    assert {firm.town.balance(one.account) for one in staff} == {0}
    assert [one.outcome.status_name for one in await firm.pay()] == ["ok"] * 5


@pytest.mark.parametrize("by_column", [False, True])
async def test_the_fraud_lists_stop_rows_until_their_entries_are_removed(tmp_path, by_column: bool) -> None:
    firm = Firm(tmp_path, by_column=by_column)
    refused, held, cleared, expired, _ = firm.hire(5)
    future_ns = firm.town.now_ns + 1
    lists = [
        Listed(refused.phone, Rule.REFUSE_LIST, future_ns), Listed(held.phone, Rule.HOLD_LIST, future_ns),
        Listed(cleared.phone, Rule.HOLD_LIST, future_ns), Listed(cleared.phone, Rule.ALLOW_LIST, future_ns),
        Listed(expired.phone, Rule.REFUSE_LIST, firm.town.now_ns),
        Listed(firm.payer.phone, Rule.REFUSE_LIST, future_ns),
    ]  # fmt: skip
    processor = firm.leader.pipeline.processor
    processor.risk = dataclasses.replace(processor.risk, rules=lambda: FraudRules(lists=tuple(lists)))

    async def statuses() -> list[str]:
        return [one.outcome.status_name for one in await firm.pay()]

    if by_column:  # only rows that were never tried go by column, so these must stay untried
        plain = await firm.engine.validate("KES", firm.numbers, partial(firm.bulk.first_tries, firm.stored))
        assert plain.ids == {}
    else:
        assert await statuses() == ["refused_by_fraud_check"] * 5
    lists.pop()
    assert await statuses() == ["refused_by_fraud_check"] * 2 + ["ok"] * 3
    assert (firm.town.balance(refused.account), firm.town.balance(held.account)) == (0, 0)
    lists.clear()
    assert await statuses() == ["ok"] * 5


@pytest.mark.parametrize("by_column", [False, True])
async def test_a_blocked_business_pays_no_row_but_a_cashiers_wrong_pins_stop_none(tmp_path, by_column: bool) -> None:
    firm = Firm(tmp_path, by_column=by_column)
    firm.hire(5)
    firm.town.set_flags(firm.payer.account, AccountFlag.PIN_LOCKED)
    assert {one.outcome.status_name for one in await firm.pay()} == {"pin_locked"}
    firm.town.set_flags(firm.payer.account)
    payout = {
        "kind": PaymentKind.MERCHANT_PAYOUT,
        "payer": firm.payer.number,
        "payee": firm.bulk.rows(firm.stored)[0].payee,
    }
    for number in range(1, 4):
        outcome = await firm.leader.pay(number, pin="1357", **payout)
    assert outcome.status_name == "pin_wrong_and_now_locked"
    assert {one.outcome.status_name for one in await firm.pay()} == {"ok"}
