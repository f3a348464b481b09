"""What may happen to a payment, one function for each column of the answers. Each gives the last outcome that somebody
was told, and leaves the money where it is then."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from kibubu.payments.v1 import payments_pb2

from node.ledger.columns import AccountFlag, Column
from node.ledger.records import TransferFlag
from node.ledger.statuses import FraudDecision
from node.payments.kinds import Signer
from node.payments.plan import HOLD_TIMEOUT_S
from tests.service.every_kind.all_ways import Return
from tests.service.every_kind.ways import CUSTOMER, OPENING, PART, Case, Voucher, Way
from tests.service.one_node import PIN, raw
from tests.service.town import MINOR, Party

OTHER_PIN = "1357"
LEFT = 700  # shillings, of 1,200
SLEEP_S = 25 * 3_600
_FALSE = ("voucher_already_redeemed", "request_already_paid", "another_reversal_came_between")
Outcome = payments_pb2.Outcome


@dataclass
class Scene:
    """A payment of one way, and what is noticed about it."""

    way: Way
    case: Case
    wrong: list[str] = field(default_factory=list)  # what nobody should have been told
    before: dict[int, int] = field(default_factory=dict)  # available, by account

    async def set_up(self) -> None:
        await self.way.before(self.case)
        self.poll()

    def poll(self) -> None:
        self.before = {party.account: self.case.town.available(party.account) for party in self.parties()}

    def parties(self) -> list[Party]:
        return [party for party in (self.case.payer, self.case.payee) if party is not None]

    def gained(self, party: Party | None) -> float:
        """In shillings."""
        if party is None:
            return 0
        minor = self.case.town.available(party.account) - self.before.get(party.account, 0)
        return minor / MINOR[party.ledger]

    async def pay(self, number: int, pin: str = PIN) -> Outcome:
        told = await self.way.pay(self.case, number, pin)
        if pin == PIN and self.way.has_pin:
            signer = {Signer.PAYER: self.case.payer, Signer.PAYEE: self.case.payee}.get(self.way.signer)
            self.check_told(told, signer)
        return told

    async def finish(self, number: int, told: Outcome) -> None:
        """What only reserves ends as it was meant to."""
        if not told.gsma_code:
            agreed = await self.way.finish(self.case, number)
            if agreed is not None:
                assert agreed.status_name == "ok", agreed
                self.check_told(agreed, self.case.payer)

    def check_told(self, told: Outcome, signer: Party | None) -> None:
        """The balance after it, of whoever entered the PIN; of nobody else."""
        if told.gsma_code or told.duplicate:
            return
        town = self.case.town
        real = (town.balance(signer.account), town.available(signer.account)) if signer is not None else (0, 0)
        if (told.payer_balance_minor, told.payer_available_minor) != real:
            self.wrong.append(f"told {told.payer_balance_minor, told.payer_available_minor}, the account has {real}")

    def drain(self, party: Party) -> int:
        available_minor = self.case.town.available(party.account)
        if available_minor:
            self.case.town.fund([(party.account, -available_minor)], party.ledger)
        return available_minor

    def last_payment(self) -> bytes:
        """The id of what the payee got last."""
        store = self.case.town.node.store
        record = store.transfer_at(int(store.columns[self.case.payee.account, Column.LAST_REFERENCE])).record
        return raw(int(record["group_id_hi"]) << 64 | int(record["group_id_lo"]))

    def close(self, party: Party) -> None:
        self.drain(party)
        self.case.town.set_flags(party.account, AccountFlag.CLOSED)
        self.before[party.account] = 0


async def paid(scene: Scene) -> Outcome:
    number = next(scene.case.town.ids)
    told = await scene.pay(number)
    await scene.finish(number, told)
    return told


async def _held(scene: Scene, end: Callable[[int], Awaitable[None]]) -> Outcome:
    number, check = next(scene.case.town.ids), scene.case.town.check
    check.decision = FraudDecision.HOLD
    try:
        told = await scene.pay(number)
    finally:
        check.decision = FraudDecision.ALLOW
    if told.status_name == "held_for_review":
        await end(number)
    else:
        await scene.finish(number, told)
    return told


async def _end(scene: Scene, number: int, end: TransferFlag) -> None:
    assert await scene.case.town.end(scene.case.leader, scene.way.payment_id(number), end)


async def released(scene: Scene) -> Outcome:
    return await _held(scene, lambda number: _end(scene, number, TransferFlag.POST))


async def refused(scene: Scene) -> Outcome:
    return await _held(scene, lambda number: _end(scene, number, TransferFlag.VOID))


async def expired(scene: Scene) -> Outcome:
    async def wait(_: int) -> None:
        scene.case.town.pass_time(scene.case.leader, HOLD_TIMEOUT_S + 1)

    return await _held(scene, wait)


async def raced(scene: Scene) -> Outcome:
    """The payer's money is gone in the same moment; where it was reserved before, the payee is frozen."""
    town, payer, payee = scene.case.town, scene.case.payer, scene.case.payee
    town.node.immediate = False
    first = asyncio.ensure_future(scene.pay(next(town.ids)))
    while not town.node.waiting and not first.done():
        await asyncio.sleep(0)
    gone_minor = 0
    if scene.way.is_covered and payee is not None:
        town.set_flags(payee.account, AccountFlag.FROZEN)
    elif payer is not None:
        gone_minor = scene.drain(payer)
    town.node.immediate = True
    while town.node.waiting:
        town.node.apply_next()
    told = await first
    if told.status_name in _FALSE or told.status_name == "ok":
        scene.wrong.append(f"refused by the ledger, told {told.status_name}")
    if gone_minor and payer is not None:
        town.fund([(payer.account, gone_minor)], payer.ledger)
    elif payee is not None:
        town.set_flags(payee.account)
    return await paid(scene)


async def again(scene: Scene) -> Outcome:
    number = next(scene.case.town.ids)
    first = await scene.pay(number)
    told = await scene.pay(number)
    await scene.finish(number, first)
    later = await scene.pay(number)
    if later.status_name != told.status_name:
        scene.wrong.append(f"told {told.status_name}, later {later.status_name}")
    return told


async def pin(scene: Scene) -> Outcome:
    number = next(scene.case.town.ids)
    first = await scene.pay(number)
    told = await scene.pay(number, OTHER_PIN)
    if told.payer_balance_minor or told.payer_available_minor or told.voucher_secret:
        scene.wrong.append("another PIN was told the balance, or the secret")
    await scene.finish(number, first)
    return told


async def _back(scene: Scene, amount_minor: int) -> Outcome:
    number = next(scene.case.town.ids)
    first = await scene.pay(number)
    await scene.finish(number, first)
    original = raw(scene.way.payment_id(number)) if scene.way.signer is not Signer.NOBODY else scene.last_payment()
    return await scene.way.take_back(scene.case, next(scene.case.town.ids), original, amount_minor)


async def back(scene: Scene) -> Outcome:
    return await _back(scene, 0)


async def part(scene: Scene) -> Outcome:
    return await _back(scene, PART * MINOR[scene.case.ledger])


async def spent(scene: Scene) -> Outcome:
    case = scene.case
    gone_minor = case.town.available(case.payer.account) - LEFT * MINOR[case.ledger]
    case.town.fund([(case.payer.account, -gone_minor)], case.ledger)
    scene.poll()
    return await paid(scene)


async def twice(scene: Scene) -> Outcome:
    returned = await back(scene)
    assert returned.status_name == "ok", f"given back: {returned.status_name}"
    await scene.way.before(scene.case)
    return await paid(scene)


async def payer(scene: Scene) -> Outcome:
    scene.case.town.set_flags(scene.case.payer.account, AccountFlag.FROZEN)
    return await paid(scene)


async def payee(scene: Scene) -> Outcome:
    scene.case.town.set_flags(scene.case.payee.account, AccountFlag.FROZEN)
    return await paid(scene)


async def closed(scene: Scene) -> Outcome:
    """A number without an account had one until now."""
    if isinstance(scene.way, Voucher):
        (former,) = scene.case.town.parties([CUSTOMER], scene.case.ledger, phone=scene.case.phone)
        scene.close(former)
    else:
        scene.close(scene.case.payee)
    return await paid(scene)


async def asleep(scene: Scene) -> Outcome:
    return await paid(scene)


async def given(scene: Scene) -> Outcome:
    town, old = scene.case.town, scene.case.payee
    if not isinstance(scene.way, Return):  # so that whoever remembers numbers remembers this one
        assert (await scene.pay(next(town.ids))).status_name == "ok"
    scene.close(old)
    (new,) = town.parties([old.kind], old.ledger, shillings=OPENING, phone=old.phone)
    if not isinstance(scene.way, Return):
        scene.case.payee = new
        await scene.way.before(scene.case)
    elif scene.way.signer is Signer.PAYEE:
        scene.case.payee = new
    scene.poll()
    return await paid(scene)


async def ugx(scene: Scene) -> Outcome:
    return await paid(scene)


COLUMNS: dict[str, Callable[[Scene], Awaitable[Outcome]]] = {
    one.__name__: one
    for one in (
        paid, released, refused, expired, raced, again, pin, back, part, spent, twice, payer, payee, closed, asleep,
        given, ugx,
    )
}  # fmt: skip
