"""Businesses and phones act at random while the lead changes at any step, also back to a node that is still busy with
what it decided in an earlier term. A seed fixes the random choices, but not the IDs or the timers."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from kibubu.business.v1 import operations_pb2 as pb

from node.consensus.contract import EngineStatus, ProposalCallback, ProposalOutcome, ProposalStatus, ReadCallback
from node.ledger.records import TransferFlag
from node.ledger.statuses import FraudDecision
from node.service.fraud.client import Scores
from node.service.operations import stored, writer
from node.service.operations.lifecycle import SPENDING
from node.service.operations.stored import OPERATION
from node.service.operations.writer import OpenOperations
from node.service.payments import scheduling
from node.service.rpc import admission
from node.service.rpc.errors import NotAppliedError, ServiceError
from tests.service.leader import Check
from tests.service.one_node import PIN
from tests.service.operations.shop import AbortedError, Context, Shop, ending, pay

STEPS, SEEDS, DAY_MINOR = 500, range(5), 120_000


class Member(Check):
    """One node's engine, and its fraud check, which answers only while `may_score` is set."""

    def __init__(self, world: World) -> None:
        self._world, self._node, self.store = world, world.shop.node, world.shop.store
        self.may_score = asyncio.Event()
        self.may_score.set()
        self.shop = world.shop.led_by(self, self)

    async def score(self, rows: Any, meanwhile: Callable[[], None], ledgers=()) -> Scores:
        await self.may_score.wait()
        self.decision = self._world.rng.choice([FraudDecision.ALLOW] * 4 + [FraudDecision.HOLD])
        return await super().score(rows, meanwhile, ledgers)

    def status(self) -> EngineStatus:
        leads = self._world.leading is self
        return self._node.status()._replace(term=self._world.term, ready=leads, role="leader" if leads else "follower")

    def propose(self, data: bytes, callback: ProposalCallback) -> None:
        if self._world.leading is self:
            self._node.propose(data, callback)
        else:
            callback(ProposalOutcome(ProposalStatus.REFUSED_NOT_LEADER))

    def read_index(self, callback: ReadCallback) -> None:
        callback(self.store.applied_position if self._world.leading is self else None)


class World:
    def __init__(self, folder: Path, seed: int) -> None:
        self.rng, self.shop, self.term = random.Random(seed), Shop(folder), 1
        self.shop.credential = self.shop.key(daily_max_minor={"KES": DAY_MINOR}, approval_above_minor=8_000)
        self.members = [Member(self), Member(self)]
        self.leading = self.members[0]
        self.sent: list[pb.Submission] = []
        self.acknowledged: set[bytes] = set()
        self._tasks: list[asyncio.Task[None]] = []

    def operations(self) -> list[pb.Operation]:
        found = sorted(self.shop.store.documents(OPERATION.name), key=lambda one: one.position)
        return [OPERATION.decode(one.body) for one in found]

    async def run(self) -> None:
        node = self.shop.node
        node.immediate = False
        for _ in range(STEPS):
            (step,) = self.rng.choices(
                (self._submit, self._answer, self._elect, self._stall, self._tick), (3, 6, 2, 1, 3)
            )
            step()
            if node.waiting and self.rng.random() < 0.7:
                node.apply_next()
            for _ in range(self.rng.randrange(8)):
                await asyncio.sleep(0)
        self._elect()
        node.immediate = True
        for member in self.members:
            member.may_score.set()
        await asyncio.gather(*self._tasks)
        # A payment from an earlier term outlives its task, may wait for a real timer, and keeps its operation busy.
        while any(member.shop.leader.pipeline.queue_length for member in self.members):
            await asyncio.sleep(0.001)
        for days in (0, 4, 4, 4, 4):
            self.shop.town.pass_time(self.leading.shop.leader, days * 86_400)
            for member in self.members:
                await member.shop.business.operations.writer.settle()

    def _start(self, call: Coroutine[Any, Any, Any]) -> None:
        async def calling() -> None:
            with suppress(AbortedError, ServiceError):
                if isinstance(answers := await call, list):
                    self.acknowledged |= {one.operation.operation_id for one in answers} - {b""}

        self._tasks.append(asyncio.create_task(calling()))

    def _submit(self) -> None:
        shop, rng = self.shop, self.rng
        person, minor = rng.choice((shop.customer, shop.friend)), rng.randrange(1_000, 10_000)
        orders = [pay(shop.paybill, person, minor), *[pay(person, shop.paybill, minor, expire_s=5)] * 2]
        if known := self.operations():
            orders.append(pb.Order(reverse=pb.Reverse(operation_id=rng.choice(known).operation_id, amount_minor=900)))
        self.sent.append(shop.submission(rng.choice(orders)))
        self._start(self.leading.shop.submit_all([self.sent[-1], rng.choice(self.sent[-5:])]))

    def _answer(self) -> None:
        shop, rng, known = self.leading.shop, self.rng, self.operations()
        if not known:
            return
        operation = rng.choice([one for one in known if one.wait][-4:] + known[-1:])
        if operation.wait == pb.WAIT_RESERVED:
            end = rng.choice((TransferFlag.POST, TransferFlag.VOID))
            self._start(shop.town.end(shop.leader, stored.number_of(operation.transaction.payment_id), end))
        elif not operation.request_number or rng.random() < 0.3:
            self._start(shop.decide(operation, rng.choice(pb.Decision.values()[1:]), Context("operator", "wafula")))
        elif rng.random() < 0.1:
            self._start(shop.decline(operation))
        else:
            self._start(shop.enter_pin(operation, PIN if rng.random() < 0.9 else "0000"))

    def _elect(self) -> None:
        """Of the entries on their way the first few survive."""
        node = self.shop.node
        surviving = self.rng.randint(0, len(node.waiting))
        for at in range(len(node.waiting)):
            node.lose_next(but_apply=at < surviving)
        self.term, self.leading = self.term + 1, self.rng.choice(self.members)

    def _stall(self) -> None:
        gate = self.leading.may_score
        (gate.clear if gate.is_set() else gate.set)()

    def _tick(self) -> None:
        self.shop.town.now_ns += 10**9
        for member in self.members:
            member.shop.leader.now_ns = self.shop.town.now_ns
        self._start(self.rng.choice(self.members).shop.business.operations.writer.poll())

    def check(self) -> Counter[str]:
        shop, operations, gains = self.shop, self.operations(), Counter[int]()
        assert self.acknowledged <= {one.operation_id for one in operations}
        for operation in operations:
            versions = shop.store.document_versions(OPERATION.name, operation.operation_id.hex())
            assert [one for one in versions if stored.is_final(OPERATION.decode(one.body))] == versions[:1]
            if operation.state == pb.STATE_COMPLETED:
                made = operation.transaction
                gains[made.payer.account_number] -= made.amount_minor + made.fee_minor
                gains[made.payee.account_number] += made.amount_minor - made.payee_fee_minor
        for party in (shop.paybill, shop.customer, shop.friend):
            assert shop.gained(party) == gains[party.account], "the ledger and the operations disagree"
        (counted,) = shop.store.documents(SPENDING.name)
        spent_minor = sum(one.spending.amount_minor for one in operations if one.state == pb.STATE_COMPLETED)
        assert int(counted.body) == spent_minor <= DAY_MINOR
        assert not [*OpenOperations.load(shop.store)]
        shop.node.assert_balanced()
        return Counter(map(ending, operations))


@pytest.fixture(autouse=True)
def _without_threads_and_timers(monkeypatch: pytest.MonkeyPatch) -> None:
    async def in_turn(function: Callable[..., Any], *arguments: Any) -> Any:
        await asyncio.sleep(0)
        return function(*arguments)

    monkeypatch.setattr(asyncio, "to_thread", in_turn)
    monkeypatch.setattr(admission, "CROWD_MIN", 1 << 30)
    monkeypatch.setattr(writer, "LINGER_MAX_S", 0)


@pytest.mark.parametrize(("count", "entries"), [(writer.CROWD_MIN - 1, 3), (writer.CROWD_MIN, 2)])
async def test_ending_waits_for_the_next_submission_only_under_load(shop: Shop, monkeypatch, count, entries) -> None:
    monkeypatch.setattr(writer, "LINGER_MAX_S", 60)
    monkeypatch.setattr(writer, "LINGER_BATCHES", 10**9)
    first, *_ = await shop.submit_all([shop.submission(pay(shop.customer, shop.till)) for _ in range(count)])
    position = shop.store.applied_position
    await shop.enter_pin(first.operation)
    for _ in range(20):
        await asyncio.sleep(0)
    await shop.submit(pay(shop.friend, shop.till))
    assert ending(await shop.get(operation_id=first.operation.operation_id)) == "completed"
    assert shop.store.applied_position - position == entries


@pytest.mark.parametrize("is_logged", [True, False])
async def test_submission_waits_for_a_payment_on_its_way(shop: Shop, monkeypatch, is_logged) -> None:
    async def run_later(*arguments, run=shop.leader.pipeline.processor.run):
        await may_run.wait()
        if not is_logged:
            raise NotAppliedError("the leader has changed")
        return await run(*arguments)

    monkeypatch.setattr(admission, "PAYMENTS_AWAITED_MIN", 1)
    monkeypatch.setattr(admission, "PAYMENTS_AWAITED_S", 3_600)
    monkeypatch.setattr(shop.leader.pipeline.processor, "run", run_later)
    asked, may_run = await shop.submit(pay(shop.customer, shop.till)), asyncio.Event()
    position = shop.store.applied_position
    calls = shop.enter_pin(asked.operation), shop.submit(pay(shop.friend, shop.till))
    both = asyncio.gather(*calls, return_exceptions=True)
    for _ in range(20):
        await asyncio.sleep(0)
    assert shop.store.applied_position == position
    may_run.set()
    paid, submitted = await asyncio.wait_for(both, 30)
    stored_at = OPERATION.at(shop.store, submitted.operation.operation_id, 1).position
    assert stored_at == position + 1
    assert paid.position == stored_at if is_logged else isinstance(paid, NotAppliedError)


async def test_submission_waits_for_expected_payments_until_they_are_given_up(shop: Shop, monkeypatch) -> None:
    asked = await shop.submit_all([shop.submission(pay(one, shop.till)) for one in (shop.customer, shop.friend)])
    for name, value in ("CROWD_PAYMENTS_MIN", 2), ("WORTH_A_BATCH", 256), ("CROWD_WAIT_ROUNDS", 10**9):
        monkeypatch.setattr(scheduling, name, value)
    monkeypatch.setattr(scheduling, "GATHERING_S_MAX", 3_600)
    monkeypatch.setattr(admission, "PAYMENTS_AWAITED_MIN", 1)
    monkeypatch.setattr(admission, "PAYMENTS_AWAITED_S", 60)
    await asyncio.gather(*(shop.enter_pin(one.operation) for one in asked))
    position, submitted = shop.store.applied_position, asyncio.create_task(shop.submit(pay(shop.friend, shop.till)))
    for _ in range(50):
        await asyncio.sleep(0)
    assert shop.store.applied_position == position
    shop.leader.pipeline._pacer._time_out()
    assert (await asyncio.wait_for(submitted, 30)).operation.operation_id


async def test_unreadable_name_fails_only_its_own_submission(shop: Shop, monkeypatch) -> None:
    monkeypatch.setattr(
        shop.leader.view.parties, "name_of", {shop.till.account: "A", shop.friend.account: "B"}.__getitem__
    )
    answers = await shop.submit_all([shop.submission(pay(one, shop.till)) for one in (shop.friend, shop.customer)])
    assert [*map(ending, answers)] == ["pending", "unavailable"]


async def endings_of_all_seeds(folder: Path) -> Counter[str]:
    endings = Counter[str]()
    for seed in SEEDS:
        print("seed", seed)
        world = World(folder / str(seed), seed)
        try:
            await world.run()
            endings += world.check()
        finally:
            world.shop.store.close()
    return endings


async def test_each_operation_ends_once_and_as_the_ledger_says(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    endings = await endings_of_all_seeds(tmp_path)
    assert {"completed", "declined", "wrong_pin", "expired", "cancelled", "rejected", "refused"} <= set(endings)
    assert not caplog.records


async def test_what_another_leader_has_refused_is_not_paid_from_an_old_queue(tmp_path: Path) -> None:
    world = World(tmp_path, 0)
    (first, second), shop = world.members, world.shop
    first.may_score.clear()
    ahead = asyncio.create_task(first.shop.leader.pay(900, payer_msisdn=shop.friend.phone, payee=shop.customer.phone))
    operation = (await first.shop.submit(pay(shop.paybill, shop.friend, 5_000))).operation
    assert first.shop.leader.pipeline.queue_length == 2

    world.term, world.leading, shop.node.immediate = 2, second, False
    shop.town.fund([(shop.paybill.account, -1_000_000)])
    await second.shop.business.operations.writer.poll()
    await shop.node.until_waiting()
    shop.node.lose_next(but_apply=True)  # the refusal is in the log, and the operation's end is not

    world.term, world.leading, shop.node.immediate = 3, first, True
    shop.town.fund([(shop.paybill.account, 1_000_000)])
    first.may_score.set()
    with pytest.raises(NotAppliedError):
        await ahead
    while first.shop.leader.pipeline.queue_length:
        await asyncio.sleep(0)
    assert ending(await first.shop.later(operation)) == "insufficient_funds"
    assert shop.town.available(shop.paybill.account) == 1_000_000
    shop.store.close()


async def test_a_payment_from_an_earlier_term_would_be_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    submit = admission.Admission.submit
    monkeypatch.setattr(admission.Admission, "submit", lambda self, **given: submit(self, **given | {"term": None}))
    with pytest.raises(AssertionError, match="disagree"):
        await endings_of_all_seeds(tmp_path)


@pytest.mark.parametrize("ahead", [0, 1], ids=["at the fraud check", "behind another payment"])
@pytest.mark.parametrize("decision", [FraudDecision.REFUSE, FraudDecision.CHALLENGE])
async def test_nor_is_a_phones_payment_paid_from_an_earlier_term(
    tmp_path: Path, ahead: int, decision: FraudDecision
) -> None:
    world = World(tmp_path, 0)
    (first, second), shop = world.members, world.shop
    send = partial(first.shop.leader.pay, payer_msisdn=shop.customer.phone, payee=shop.friend.phone)
    first.may_score.clear()
    queued = asyncio.gather(*(send(number) for number in range(900 - ahead, 901)), return_exceptions=True)
    for _ in range(5):
        await asyncio.sleep(0)
    assert first.shop.leader.pipeline.queue_length == 1 + ahead

    world.term, world.leading, shop.town.check.decision = 2, second, decision
    unpaid = await shop.leader.pay(900, **send.keywords)
    world.term, world.leading = 3, first
    first.may_score.set()
    await queued
    assert shop.store.lookup_transfer(900) is None
    assert (await send(900)).status_name == unpaid.status_name
    shop.store.close()
