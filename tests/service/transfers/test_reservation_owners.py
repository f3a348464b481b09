"""What the platform has reserved ends by its own services alone: a raw post or void of it is refused, whoever sends it,
alone or among others, also while the reservation is still on its way into the log."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from kibubu.payments.v1 import payments_pb2

from node.ledger.records import Records, TransferFlag
from node.ledger.statuses import PaymentStatus, Status, TransferCode
from node.products.reversals.orders import propose_reversal
from node.service.payments.history import id_of
from node.service.payments.stages.intake import order_of
from node.service.transfers import checks as raw_ends
from node.service.transfers.pipeline import ScoringPolicy, TransferPipeline
from node.warm_up import warm_up
from tests.ledger.building import joined, transfer
from tests.service.leader import SENT, Leader, holding
from tests.service.one_node import PIN, OneNode
from tests.service.transfers.test_pipeline import Leader as Scoring

LINKED, PENDING, POST, VOID = (int(flag) for flag in TransferFlag)
OK = int(Status.OK)
REVIEW, PAYMENTS = int(Status.ONLY_REVIEW_SERVICE_MAY_END_IT), int(Status.ONLY_PAYMENTS_SERVICE_MAY_END_IT)
_P = payments_pb2


@pytest.fixture(scope="module", autouse=True)
def _compiled() -> None:
    warm_up()


class Bank:
    """A leader of payments, and the pipeline of raw transfers beside it."""

    def __init__(self, node: OneNode, stop_s: int = 0) -> None:
        self.node, self.people = node, node.people() | node.agents()
        self.leader = Leader(node, airtime_waits=True, stop_s=stop_s)
        self.pipeline = TransferPipeline(node.store, self.leader.admission, None, self.leader.metrics, ScoringPolicy())

    async def create(self, *records: Records) -> list[int]:
        told: list[int] = (await self.pipeline.create(joined(list(records)).tobytes()))["status"].tolist()
        return told

    def move(self, number: int, amount: int = 1_000, **fields: int) -> Records:
        return transfer(number, self.people["wanjiku"], self.people["otieno"], amount, **fields)

    def legs(self, number: int) -> list[int]:
        stored = self.leader.view.history.payment(number)
        assert stored is not None
        ids = stored.transfers
        return [high << 64 | low for high, low in zip(ids["id_hi"].tolist(), ids["id_lo"].tolist(), strict=True)]


def end(number: int, pending_id: int, flags: int = POST, **fields: int) -> Records:
    return transfer(number, pending_id=pending_id, flags=flags, **({"ledger": 0, "code": 0} | fields))


async def hold(bank: Bank) -> Any:
    order = order_of(bank.leader.view, 1, _P.Payment(**SENT))
    assert not isinstance(order, PaymentStatus)
    return await holding(bank.leader.view, bank.leader.admission).decide(order, PIN)


async def reserve_a_reversal(bank: Bank) -> Any:
    await bank.leader.pay(2)
    order = propose_reversal(bank.leader.view, 1, 2, 0, b"amina", return_fee=False)
    assert not isinstance(order, PaymentStatus)
    return await bank.leader.pipeline.decide(order, "")


async def send_a_voucher(bank: Bank) -> Any:
    return await bank.leader.pay(1, kind=_P.PAYMENT_KIND_SEND_TO_UNREGISTERED, payee="0712000077")


async def send_stoppable(bank: Bank) -> Any:
    return await bank.leader.pay(1)


async def buy_airtime(bank: Bank) -> Any:
    return await bank.leader.pay(1, kind=_P.PAYMENT_KIND_BUY_AIRTIME, payee="0712000007", amount_minor=5_000)


@pytest.mark.parametrize("end_with", [POST, VOID])
@pytest.mark.parametrize(
    ("reserve", "stop_s", "status", "told"),
    [
        (hold, 0, "held_for_review", REVIEW),
        (reserve_a_reversal, 0, "reversal_is_reserved", REVIEW),
        (send_a_voucher, 0, "voucher_waits", PAYMENTS),
        (send_stoppable, 15, "may_still_be_stopped", PAYMENTS),
        (buy_airtime, 0, "provider_has_not_answered", PAYMENTS),
    ],
)
async def test_what_the_platform_reserved_has_a_door_of_its_own(
    node: OneNode, reserve: Callable[[Bank], Awaitable[Any]], stop_s: int, status: str, told: int, end_with: int
) -> None:
    bank = Bank(node, stop_s)
    assert (await reserve(bank)).status_name == status
    node.store.checkpoint(wait=True)
    proposed, legs = node.proposed, bank.legs(1)
    ends = [end(900 + number, leg, end_with) for number, leg in enumerate(legs)]
    assert await bank.create(*ends) == [told] * len(legs)
    assert node.proposed == proposed
    stored = bank.leader.view.history.payment(1)
    assert stored is not None
    assert id_of(stored) == 1
    assert bank.leader.view.history.end(stored) == 1, "it still waits"


async def test_clients_end_what_they_reserved_themselves(node: OneNode, monkeypatch: pytest.MonkeyPatch) -> None:
    """With codes of the platform, too, in a group of any name, within one call, and many at once."""
    bank = Bank(node)
    await hold(bank)
    code = int(TransferCode.PRINCIPAL)
    reserve = [bank.move(number, flags=PENDING, code=code, group_id_lo=1) for number in range(10, 30)]
    assert await bank.create(*reserve) == [OK] * 20
    assert await bank.create(end(40, 10), end(41, 11, VOID)) == [OK, OK]
    monkeypatch.setattr(raw_ends, "READ_AT_ONCE_MAX", 3)
    assert await bank.create(*(end(50 + number, number) for number in range(12, 30))) == [OK] * 18
    assert await bank.create(bank.move(100, flags=PENDING), end(101, 100)) == [OK, OK]
    wrong = [end(110, 10), end(111, 999), end(112, 40), end(113, 0)]
    assert await bank.create(*wrong) == [
        Status.PENDING_TRANSFER_ALREADY_POSTED, Status.PENDING_TRANSFER_NOT_FOUND, Status.TRANSFER_IS_NOT_PENDING,
        Status.PENDING_ID_MUST_NOT_BE_ZERO,
    ]  # fmt: skip


async def test_others_in_the_same_call_go_on(node: OneNode) -> None:
    """Clients put what many callers send into one call."""
    bank = Bank(node)
    await hold(bank)
    (leg, *_) = bank.legs(1)
    records = [
        bank.move(10), bank.move(11, flags=LINKED), end(12, leg, POST | LINKED), bank.move(13), bank.move(14),
        bank.move(15, flags=PENDING), end(16, 15),
    ]  # fmt: skip
    failed = int(Status.LINKED_CHAIN_FAILED)
    assert await bank.create(*records) == [OK, failed, REVIEW, failed, OK, OK, OK]
    assert node.store.lookup_transfer(11) is None
    assert await bank.create(bank.move(11)) == [OK], "nothing was recorded under the ids of what was refused"


@pytest.mark.parametrize("many", [1, 20])
async def test_codes_by_which_the_platform_ends_reservations_are_its_own(node: OneNode, many: int) -> None:
    bank = Bank(node)
    codes = ("VERDICT", "VOUCHER_END", "REVERSAL_END", "PROVIDER_END", "STOP_END")
    others = [bank.move(100 + number) for number in range(many)]
    for number, name in enumerate(codes):
        told = await bank.create(*others, bank.move(1 + number, code=int(TransferCode[name])))
        assert told == [OK] * many + [Status.CODE_IS_FOR_THE_PLATFORM_ALONE]
    assert await bank.create(bank.move(50, code=256 + int(TransferCode.VERDICT))) == [OK]


async def test_a_post_that_comes_right_behind_the_reservation_is_refused_too(node: OneNode) -> None:
    bank = Bank(node)
    node.immediate = False
    payment = asyncio.ensure_future(hold(bank))
    while not node.waiting:
        await asyncio.sleep(0)
    assert await asyncio.wait_for(bank.create(end(900, 1)), 10) == [REVIEW]
    node.apply_next()
    assert (await payment).status_name == "held_for_review"


async def test_what_is_held_in_a_round_is_not_posted_in_it(node: OneNode) -> None:
    """The client sends a plain transfer, and a post of it that would fail if nothing held it."""
    scoring = Scoring(node)
    told = await scoring.create(scoring.send(1, 1_002), end(2, 1), scoring.send(3))
    assert [status for status, _ in told] == [Status.HELD_FOR_REVIEW, REVIEW, OK]
    assert scoring.balance("otieno") == (1_000_000 + 1_000, 0)
    assert await scoring.create(end(4, 1)) == [(REVIEW, 0)]
    both = (scoring.create(scoring.send(5, 1_002)), scoring.create(end(6, 5), scoring.send(7)))
    (held, _), (ended, _), (_, _) = [one for call in await asyncio.gather(*both) for one in call]
    assert (held, ended) == (Status.HELD_FOR_REVIEW, REVIEW)
    assert scoring.balance("wanjiku")[1] == 2_004


def test_plain_transfers_are_not_looked_at_further() -> None:
    for count in (1, 8, 9, 500):
        plain = [transfer(number + 1, 1, 2, 5, flags=PENDING | LINKED) for number in range(count)]
        assert not raw_ends.may_be_refused(joined(plain).tobytes())
        assert raw_ends.may_be_refused(joined([*plain[1:], end(9_000, 1)]).tobytes())
        assert raw_ends.may_be_refused(joined([*plain[1:], end(9_000, 1, VOID)]).tobytes())
