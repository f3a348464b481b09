"""Sends that may be stopped: reserved, then posted when their time is over, or given back; one of the two, once."""

from __future__ import annotations

import asyncio
from typing import Any

import numpy as np
import pytest
from kibubu.payments.v1 import payments_pb2
from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from node.ledger.columns import AccountFlag, Column
from node.ledger.records import TRANSFER, TransferFlag
from node.ledger.statuses import PaymentStatus, Status, TransferCode
from node.payments.plan import Leg, pack_chain, pack_stop_end, stop_end_id
from node.service.limits import STOPPABLE_SHOWN_MAX
from node.service.payments.stops import POSTS_IN_ENTRY_MAX, SCANNED_MAX, PaymentStops, StopWindowJob
from node.service.payments.stored import StoredPayments
from tests.service.leader import Leader, available_minor
from tests.service.one_node import OneNode

STOP_S = 15
WANJIKU, OTIENO = "254712000001", "254712000002"
TIERS = """
[[tier]]
number = 1
name = "Small"
currency = "KES"
utc_offset_minutes = 180
day = 1000
balance_maximum = 10600
"""
END = payments_pb2.PaymentEnd


class Phones:
    def __init__(self, node: OneNode) -> None:
        self.node = node
        self.people = node.people()
        self.ahead_ns = 0  # so far did the leader's clock jump
        self.leader = Leader(node, stop_s=STOP_S)
        self.runner = self.successor()

    def successor(self) -> StopWindowJob:
        """A leader that has just taken over."""
        steady_ns = lambda: self.leader.now_ns - self.ahead_ns  # noqa: E731
        return StopWindowJob(self.node, self.node.store, self.leader.admission, lambda: self.leader.now_ns, steady_ns)

    def set_tier(self, name: str) -> None:
        """KES 1,000 a day, and KES 10,600 at most."""
        put = raft_pb2.PutDocument(kind="tiers", key="tiers", body=TIERS.encode(), author="amina")
        self.node.command(put_document=put)
        self.node.command(set_tier=raft_pb2.SetTier(account_number=self.people[name], tier=1))

    async def send(self, number: int, **changes: Any) -> payments_pb2.Outcome:
        return await self.leader.pay(number, **changes)

    async def reserve_by_hand(self, legs: list[Leg]) -> None:
        packed = np.frombuffer(b"".join(pack_chain(one.transfer_id, [one]) for one in legs), TRANSFER).copy()
        packed["flags"] = int(TransferFlag.PENDING)
        replies = (await self.leader.admission.submit(transfers=packed.tobytes())).replies
        assert not replies["status"].any()

    async def stop(self, payment: int = 0, msisdn: str = WANJIKU, **fields: Any) -> payments_pb2.StopPaymentResponse:
        payment_id = payment.to_bytes(16, "big") if payment else b""
        request = payments_pb2.StopPaymentRequest(payer_msisdn=msisdn, currency="KES", payment_id=payment_id, **fields)
        return await PaymentStops(self.leader.view).stop(request, self.leader.admission)

    def pass_s(self, seconds: float) -> None:
        self.leader.now_ns += round(seconds * 1e9)

    def jump_s(self, seconds: float) -> None:
        """The wall clock alone."""
        self.pass_s(seconds)
        self.ahead_ns += round(seconds * 1e9)

    def has(self) -> list[int]:
        return [available_minor(self.node, self.people[name]) for name in ("wanjiku", "otieno")]

    def end(self, number: int) -> Any:
        return StoredPayments(self.leader.view).lookup(number).end

    def reserved(self) -> int:
        return int(self.node.store.columns[:, Column.DEBITS_PENDING].sum())


@pytest.fixture
async def phones(node: OneNode) -> Phones:
    return Phones(node)


async def test_a_send_waits_and_is_posted_when_its_time_is_over(phones: Phones) -> None:
    told = await phones.send(1)
    assert (told.status_name, told.gsma_code, told.payee_name) == ("may_still_be_stopped", "", "Otieno")
    assert told.stop_until_ns == told.timestamp_ns + STOP_S * 10**9
    assert told.receipt
    assert (told.payer_balance_minor, told.payer_available_minor) == (1_000_000, 949_300)
    assert (phones.has(), phones.end(1)) == ([949_300, 1_000_000], END.PAYMENT_END_WAITS)
    assert StoredPayments(phones.leader.view).lookup(1).stop_left_ms == 15_000
    phones.pass_s(STOP_S - 0.001)
    assert await phones.runner.poll() == 0
    assert StoredPayments(phones.leader.view).lookup(1).stop_left_ms == 1
    phones.pass_s(0.002)
    assert await phones.runner.poll() == 1
    assert (phones.has(), phones.end(1)) == ([949_300, 1_050_000], END.PAYMENT_END_POSTED)
    assert (await phones.runner.poll(), phones.reserved()) == (0, 0)
    again = await phones.send(1)
    assert (again.duplicate, again.status_name, again.receipt) == (True, "may_still_be_stopped", told.receipt)
    assert again.stop_until_ns == told.stop_until_ns


async def test_a_stop_gives_all_of_it_back_the_fee_as_well(phones: Phones) -> None:
    told = await phones.send(1)
    stopped = await phones.stop(1)
    assert (stopped.status_name, stopped.duplicate, stopped.payer_available_minor) == ("ok", False, 1_000_000)
    payment = stopped.payment
    assert (payment.payee_name, payment.amount_minor, payment.fee_minor) == ("Otieno", 50_000, 700)
    assert (payment.receipt, payment.left_ms) == (told.receipt, 0)
    assert (phones.has(), phones.end(1), phones.reserved()) == ([1_000_000, 1_000_000], END.PAYMENT_END_VOIDED, 0)
    phones.pass_s(STOP_S + 1)
    assert (await phones.runner.poll(), phones.has()) == (0, [1_000_000, 1_000_000])
    assert phones.node.store.verify().problems == []


async def test_five_stops_at_once_and_one_an_hour_later_are_one(phones: Phones) -> None:
    await phones.send(1)
    phones.node.immediate = False
    stops = [asyncio.ensure_future(phones.stop(1)) for _ in range(5)]
    while not all(stop.done() for stop in stops):
        await asyncio.sleep(0)
        while phones.node.waiting:
            phones.node.apply_next()
    phones.node.immediate = True
    told = [stop.result() for stop in stops]
    assert [one.status_name for one in told] == ["ok"] * 5
    assert sorted(one.duplicate for one in told) == [False, True, True, True, True]
    assert len({one.position for one in told}) == 1
    phones.pass_s(3_600)
    later = await phones.stop(1)
    assert (later.status_name, later.duplicate, later.position) == ("ok", True, told[0].position)
    assert phones.has() == [1_000_000, 1_000_000]


async def test_a_stop_that_comes_too_late_says_so_and_changes_nothing(phones: Phones) -> None:
    await phones.send(1)
    phones.pass_s(STOP_S + 1)
    await phones.runner.poll()
    position = phones.node.store.applied_position
    told = await phones.stop(1)
    assert (told.status_name, told.gsma_code) == ("too_late_to_stop", "incorrectState")
    assert (phones.has(), phones.node.store.applied_position) == ([949_300, 1_050_000], position)


@pytest.mark.parametrize("stop_first", [True, False])
async def test_a_stop_at_the_last_moment_and_the_post_race_and_the_log_decides(
    phones: Phones, *, stop_first: bool
) -> None:
    await phones.send(1)
    await phones.runner.poll()
    phones.pass_s(STOP_S + 1)
    phones.node.immediate = False
    calls = [lambda: phones.stop(1), lambda: phones.runner.poll()]
    racing = []
    for call in calls if stop_first else calls[::-1]:
        proposed = phones.node.proposed
        racing.append(asyncio.ensure_future(call()))
        while phones.node.proposed == proposed:
            await asyncio.sleep(0)
    phones.node.apply_next()
    phones.node.apply_next()
    first, second = [await one for one in racing]
    stop, posted = (first, second) if stop_first else (second, first)
    assert (stop.status_name, posted) == (("ok", 0) if stop_first else ("too_late_to_stop", 1))
    assert phones.has() == ([1_000_000, 1_000_000] if stop_first else [949_300, 1_050_000])
    assert phones.reserved() == 0


async def test_a_stop_is_taken_as_long_as_nothing_is_posted(phones: Phones) -> None:
    await phones.send(1)
    phones.pass_s(3 * STOP_S)  # no leader has come to it
    assert (await phones.stop(1)).status_name == "ok"


async def test_a_leader_that_takes_over_posts_what_waits_and_nothing_twice(phones: Phones) -> None:
    for number in (1, 2, 3):
        await phones.send(number)
    await phones.runner.poll()
    await phones.stop(2)
    phones.node.store.checkpoint(wait=True)
    phones.node.is_leader = False
    phones.pass_s(STOP_S + 1)
    assert await phones.runner.poll() == 0
    phones.node.is_leader = True
    assert await phones.successor().poll() == 2
    assert await phones.runner.poll() == 0  # the old one, which leads again and finds nothing
    assert [phones.end(number) for number in (1, 2, 3)] == [3 - 1, 3, 3 - 1]
    assert phones.has() == [1_000_000 - 2 * 50_700, 1_100_000]


async def test_two_leaders_post_once(phones: Phones) -> None:
    await phones.send(1)
    other = phones.successor()
    phones.pass_s(STOP_S + 1)
    phones.node.immediate = False
    looks = [asyncio.ensure_future(runner.poll()) for runner in (phones.runner, other)]
    while not all(look.done() for look in looks):
        await asyncio.sleep(0)
        while phones.node.waiting:
            phones.node.apply_next()
    assert (phones.has(), phones.reserved()) == ([949_300, 1_050_000], 0)


@pytest.mark.parametrize("but_apply", [True, False])
async def test_a_post_whose_outcome_is_unknown_is_asked_again(phones: Phones, *, but_apply: bool) -> None:
    await phones.send(1)
    phones.pass_s(STOP_S + 1)
    phones.node.immediate = False
    look = asyncio.ensure_future(phones.runner.poll())
    while not phones.node.waiting:
        await asyncio.sleep(0)
    phones.node.lose_next(but_apply=but_apply)
    assert await look == 0
    phones.node.immediate = True
    assert await phones.runner.poll() == 1
    assert (phones.has(), phones.reserved()) == ([949_300, 1_050_000], 0)


async def test_a_restart_with_many_that_wait_posts_each_once_when_it_is_due(phones: Phones) -> None:
    count = POSTS_IN_ENTRY_MAX + 7
    for number in range(1, count + 1):
        await phones.send(number, amount_minor=100)
        phones.pass_s(0.001)
        if number == 200:
            phones.node.store.checkpoint(wait=True)
    phones.pass_s(STOP_S - 0.0005 * count)
    early = await phones.successor().poll()
    assert 0 < early < count
    phones.pass_s(1)
    runner = phones.successor()
    assert (await runner.poll(), await runner.poll()) == (count - early, 0)
    assert phones.has() == [1_000_000 - 100 * count, 1_000_000 + 100 * count]


async def test_a_clock_that_was_an_hour_ahead_leaves_no_send_waiting_for_an_hour(phones: Phones) -> None:
    await phones.runner.poll()
    phones.jump_s(3_600)
    await phones.send(1)
    await phones.runner.poll()
    phones.jump_s(-3_600)
    assert StoredPayments(phones.leader.view).lookup(1).stop_left_ms == STOP_S * 1_000
    await phones.send(2)  # the log's own clock stays an hour ahead
    after = phones.successor()
    assert (await phones.runner.poll(), await after.poll()) == (0, 0)
    phones.pass_s(STOP_S - 1)
    assert (await phones.runner.poll(), await after.poll()) == (0, 0)
    phones.pass_s(2)
    assert await phones.runner.poll() == 2
    assert (phones.has(), phones.reserved()) == ([1_000_000 - 2 * 50_700, 1_100_000], 0)


async def test_a_clock_that_jumps_ahead_shortens_nobodys_time(phones: Phones) -> None:
    await phones.send(1)
    await phones.runner.poll()
    phones.jump_s(7_200)
    assert await phones.runner.poll() == 0
    phones.jump_s(-10_800)
    assert (await phones.stop(1)).status_name == "ok"


async def test_only_the_payer_stops_and_only_what_waits(phones: Phones) -> None:
    await phones.send(1)
    till = await phones.send(2, kind=payments_pb2.PAYMENT_KIND_PAY_TILL, payee="123456")
    poor = await phones.send(3, amount_minor=2_000_000)
    assert (till.status_name, till.stop_until_ns) == ("ok", 0)
    assert (poor.status_name, poor.stop_until_ns) == ("insufficient_funds", 0)
    assert (await phones.stop(1, OTIENO)).status_name == "payer_is_no_party_of_the_original"
    assert (await phones.stop(1, "254700000000")).status_name == "payer_not_found"
    assert (await phones.stop(2)).status_name == "cannot_be_stopped"
    assert (await phones.stop(3)).status_name == "cannot_be_stopped"
    assert (await phones.stop(9)).status_name == "original_not_found"
    assert (await phones.stop(number=55)).status_name == "original_not_found"
    assert phones.end(1) == END.PAYMENT_END_WAITS


async def test_a_phone_is_told_what_it_may_stop_and_names_it_by_three_digits(phones: Phones) -> None:
    assert PaymentStops(phones.leader.view).of_customer("KES", WANJIKU) == []
    for number in range(1, STOPPABLE_SHOWN_MAX + 3):
        await phones.send(number, amount_minor=100 * number)
    listed = PaymentStops(phones.leader.view).of_customer("KES", WANJIKU)
    assert len(listed) == STOPPABLE_SHOWN_MAX
    newest = listed[0]
    assert (newest.amount_minor, newest.payee_name, newest.left_ms, len(str(newest.number))) == (
        1_200, "Otieno", 15_000, 3,
    )  # fmt: skip
    assert (await phones.stop(number=newest.number)).payment.payment_id == newest.payment_id
    assert newest.payment_id not in [
        one.payment_id for one in PaymentStops(phones.leader.view).of_customer("KES", WANJIKU)
    ]
    assert PaymentStops(phones.leader.view).of_customer("KES", OTIENO) == []
    assert PaymentStops(phones.leader.view).of_customer("XXX", WANJIKU) == []


async def test_only_so_many_of_what_waits_are_looked_at(phones: Phones) -> None:
    """A client may have reserved any number of times from the same account, as principals and without a time-out."""
    await phones.send(1, amount_minor=100)
    legs = [
        Leg(phones.people["wanjiku"], phones.people["otieno"], 1, TransferCode.PRINCIPAL, 404, transfer_id=one)
        for one in range(1 << 90, (1 << 90) + SCANNED_MAX - 1)
    ]
    await phones.reserve_by_hand(legs)
    assert len(PaymentStops(phones.leader.view).of_customer("KES", WANJIKU)) == 1
    await phones.reserve_by_hand([replace(legs[0], transfer_id=1 << 91)])
    assert PaymentStops(phones.leader.view).of_customer("KES", WANJIKU) == []
    assert (await phones.stop(1)).status_name == "ok"  # by its id or receipt it is found all the same


async def test_a_stop_by_number_whose_answer_was_lost_hears_it_again(phones: Phones) -> None:
    await phones.send(1)
    (listed,) = PaymentStops(phones.leader.view).of_customer("KES", WANJIKU)
    assert (await phones.stop(number=listed.number)).status_name == "ok"
    again = await phones.stop(number=listed.number)
    assert (again.status_name, again.duplicate, again.payment.payment_id) == ("ok", True, listed.payment_id)
    await phones.send(2)
    (listed,) = PaymentStops(phones.leader.view).of_customer("KES", WANJIKU)
    await phones.runner.poll()
    phones.pass_s(STOP_S + 1)
    await phones.runner.poll()
    assert (await phones.stop(number=listed.number)).status_name == "too_late_to_stop"
    other = next(number for number in range(100, 1_000) if number % 900 not in (1, 2, 101, 102))
    assert (await phones.stop(number=other)).status_name == "original_not_found"


async def test_what_is_not_posted_cannot_be_reversed_and_then_can(phones: Phones) -> None:
    await phones.send(1)
    reverse = {
        "kind": payments_pb2.PAYMENT_KIND_REVERSAL, "payee": "", "amount_minor": 0,
        "original_payment_id": (1).to_bytes(16, "big"),
    }  # fmt: skip
    refused = await phones.send(2, **reverse)
    assert (refused.status_name, refused.gsma_code) == ("original_may_still_be_stopped", "incorrectState")
    back = await phones.send(3, **reverse, payer_msisdn=OTIENO)
    assert back.status_name == "original_may_still_be_stopped"
    phones.pass_s(STOP_S + 1)
    await phones.runner.poll()
    assert (await phones.send(4, **reverse)).status_name == "reversal_is_reserved"
    await phones.send(5)
    await phones.stop(5)
    stopped = await phones.send(6, **(reverse | {"original_payment_id": (5).to_bytes(16, "big")}))
    assert stopped.status_name == "original_is_not_reversible"


async def test_a_stopped_send_gives_the_limit_back_and_a_posted_one_counts_once(phones: Phones) -> None:
    phones.set_tier("wanjiku")
    assert (await phones.send(1, amount_minor=60_000)).status_name == "may_still_be_stopped"
    assert (await phones.send(2, amount_minor=60_000)).status_name == "day_limit_exceeded"  # what waits counts
    await phones.stop(1)
    assert (await phones.send(3, amount_minor=60_000)).status_name == "may_still_be_stopped"
    phones.pass_s(STOP_S + 1)
    await phones.runner.poll()
    assert (await phones.send(4, amount_minor=40_001)).status_name == "day_limit_exceeded"
    assert (await phones.send(5, amount_minor=40_000)).status_name == "may_still_be_stopped"


async def test_what_waits_for_a_receiver_counts_for_what_it_may_hold(phones: Phones) -> None:
    phones.set_tier("otieno")
    assert (await phones.send(1, amount_minor=50_000)).status_name == "may_still_be_stopped"
    assert (await phones.send(2, amount_minor=50_000)).status_name == "payee_balance_limit_exceeded"
    await phones.stop(1)
    assert (await phones.send(3, amount_minor=50_000)).status_name == "may_still_be_stopped"


async def test_a_frozen_or_blocked_payer_may_still_stop_and_a_frozen_payee_still_gets_it(phones: Phones) -> None:
    await phones.send(1)
    await phones.send(2)
    phones.node.set_flags(phones.people["wanjiku"], AccountFlag.FROZEN | AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS)
    phones.node.set_flags(phones.people["otieno"], AccountFlag.FROZEN | AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS)
    assert (await phones.stop(1)).status_name == "ok"
    phones.pass_s(STOP_S + 1)
    assert await phones.runner.poll() == 1
    assert phones.has() == [949_300, 1_050_000]


async def test_the_money_that_waits_cannot_be_spent_again(phones: Phones) -> None:
    told = [await phones.send(number, amount_minor=450_000) for number in (1, 2, 3)]
    assert [one.status_name for one in told] == ["may_still_be_stopped"] * 2 + ["insufficient_funds"]
    poor = await phones.send(4, payer_msisdn=OTIENO, payee="0712000003", amount_minor=1_000_000)
    assert poor.status_name == "insufficient_funds"  # what comes in cannot be spent before it has come


async def test_a_quote_says_for_how_long(phones: Phones) -> None:
    assert phones.leader.quote().stop_s == STOP_S
    assert phones.leader.quote(kind=payments_pb2.PAYMENT_KIND_PAY_TILL, payee="123456").stop_s == 0
    assert Leader(phones.node).quote().stop_s == 0


@pytest.mark.parametrize("is_refused", [True, False])
async def test_whoever_has_used_the_ids_of_its_end_cannot_keep_it_waiting(phones: Phones, *, is_refused: bool) -> None:
    """Ids of payments are chosen by who makes them."""
    for number in (1, 2):
        await phones.send(number)
    for number in (1, 2):
        taken = stop_end_id(number, 0)
        used = TransferCode.PRINCIPAL if is_refused else TransferCode.ISSUE
        debit, credit = phones.people["otieno"], phones.people["achieng"]
        leg = Leg(debit, credit, 10**9 if is_refused else 1, used, 404, transfer_id=taken)
        replies = (await phones.leader.admission.submit(transfers=pack_chain(taken, [leg]))).replies
        assert bool(int(replies["status"][0])) == is_refused
    assert (await phones.stop(1)).status_name == "ok"
    assert (await phones.stop(1)).duplicate
    phones.pass_s(STOP_S + 1)
    assert [await phones.runner.poll(), await phones.successor().poll()] == [1, 0]
    assert (phones.end(1), phones.end(2)) == (END.PAYMENT_END_VOIDED, END.PAYMENT_END_POSTED)
    assert phones.reserved() == 0
    assert (await phones.stop(2)).status_name == "too_late_to_stop"


async def test_an_end_by_a_strange_hand_is_no_second_end(phones: Phones) -> None:
    await phones.send(1)
    await phones.stop(1)
    replies = (await phones.leader.admission.submit(transfers=pack_stop_end(1, 3, stopped=False))).replies
    assert int(replies["status"][0]) == Status.ID_USED_FOR_ANOTHER_TRANSFER
    assert PaymentStatus.MAY_STILL_BE_STOPPED == 100
