"""Payments at the leader: every refusal, PIN tries under a crowd, one outcome for an id, and what is unknown."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from kibubu.payments.v1 import payments_pb2

from node.ledger.columns import AccountFlag, Column
from node.ledger.statuses import PaymentStatus
from node.service.limits import WAITING_PER_ACCOUNT_MAX
from node.service.payments import pin_orders, scheduling
from node.service.payments.quotes import quote_of
from node.service.payments.stages.intake import order_of
from node.service.payments.stored import StoredPayments
from node.service.rpc.errors import NotAppliedError, QueueFullError, UnknownOutcomeError
from tests.leaks import instances_of
from tests.service.leader import Leader, available_minor, holding
from tests.service.one_node import PIN, OneNode

FROZEN = AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS | AccountFlag.FROZEN


@pytest.fixture
def people(node: OneNode) -> dict[str, int]:
    return node.people()


@pytest.fixture
async def leader(node: OneNode) -> Leader:
    return Leader(node)


async def test_a_payment_pays_payee_fee_and_duty(node: OneNode, people: dict[str, int], leader: Leader) -> None:
    outcome = await leader.pay(1)
    assert (outcome.status_name, outcome.fee_minor, outcome.excise_minor) == ("ok", 700, 91)
    assert outcome.payer_balance_minor == 949_300
    assert [available_minor(node, people[n]) for n in ("wanjiku", "otieno", "fees", "excise")] == [
        949_300, 1_050_000, 609, 91,
    ]  # fmt: skip
    assert node.proposed == 1


REFUSALS: list[tuple[PaymentStatus, dict[str, Any]]] = [
    (PaymentStatus.KIND_UNKNOWN, {"kind": 0}),
    (PaymentStatus.AMOUNT_MUST_BE_POSITIVE, {"amount_minor": 0}),
    (PaymentStatus.AMOUNT_MUST_BE_POSITIVE, {"amount_minor": -1}),
    (PaymentStatus.AMOUNT_OUTSIDE_TARIFF, {"amount_minor": 99}),
    (PaymentStatus.AMOUNT_OUTSIDE_TARIFF, {"amount_minor": 25_000_001}),
    (PaymentStatus.AMOUNT_OUTSIDE_TARIFF, {"amount_minor": (1 << 63) - 1}),
    (PaymentStatus.REFERENCE_MALFORMED, {"kind": payments_pb2.PAYMENT_KIND_PAY_BILL, "payee": "888880"}),
    (PaymentStatus.REFERENCE_MALFORMED, {"reference": "x" * 21}),
    (PaymentStatus.REFERENCE_MALFORMED, {"reference": "a\nb"}),
    (PaymentStatus.PAYER_NOT_FOUND, {"payer_msisdn": "254712999999"}),
    (PaymentStatus.PAYER_NOT_FOUND, {"payer_msisdn": "rubbish"}),
    (PaymentStatus.PAYEE_NOT_FOUND, {"payee": "254712999999"}),
    (PaymentStatus.PAYEE_NOT_FOUND, {"payee": "\N{PILE OF POO}"}),
    (PaymentStatus.PAYEE_NOT_FOUND, {"kind": payments_pb2.PAYMENT_KIND_PAY_TILL, "payee": "1"}),
    (PaymentStatus.PAYER_IS_PAYEE, {"payee": "254712000001"}),
    (PaymentStatus.CURRENCY_DIFFERS, {"currency": "UGX"}),
    (PaymentStatus.PIN_MALFORMED, {"pin": "24680"}),
    (PaymentStatus.PIN_MALFORMED, {"pin": ""}),
    (PaymentStatus.PIN_WRONG, {"pin": "1357"}),
    (PaymentStatus.INSUFFICIENT_FUNDS, {"amount_minor": 1_000_000}),
]


@pytest.mark.parametrize(("status", "changes"), REFUSALS)
async def test_a_refusal_moves_nothing(
    node: OneNode, people: dict[str, int], leader: Leader, status: PaymentStatus, changes: dict[str, Any]
) -> None:
    outcome = await leader.pay(1, **changes)
    assert outcome.status_name == status.name.lower()
    assert [available_minor(node, people[n]) for n in ("wanjiku", "otieno", "till")] == [1_000_000, 1_000_000, 0]


@pytest.mark.parametrize(
    ("who", "flags", "status"),
    [
        ("wanjiku", FROZEN, PaymentStatus.PAYER_FROZEN),
        ("otieno", FROZEN, PaymentStatus.PAYEE_FROZEN),
        ("wanjiku", AccountFlag.PIN_LOCKED, PaymentStatus.PIN_LOCKED),
    ],
)
async def test_flags_refuse(
    node: OneNode, people: dict[str, int], leader: Leader, who: str, flags: AccountFlag, status: PaymentStatus
) -> None:
    node.set_flags(people[who], flags)
    assert (await leader.pay(1)).status_name == status.name.lower()


async def test_closed_accounts_and_a_missing_pin_refuse(node: OneNode, people: dict[str, int], leader: Leader) -> None:
    node.account("msisdn", "254712000009", name="No PIN")
    assert (await leader.pay(1, payer_msisdn="254712000009")).status_name == "pin_not_set"
    empty = node.account("msisdn", "254712000008", pin=PIN)
    node.set_flags(empty, AccountFlag.CLOSED)
    assert (await leader.pay(2, payer_msisdn="254712000008")).status_name == "payer_closed"
    assert (await leader.pay(3, payee="254712000008")).status_name == "payee_closed"


async def test_before_the_tariff_is_in_force_nothing_is_sold(people: dict[str, int], leader: Leader) -> None:
    leader.now_ns = 1_600_000_000_000_000_000
    assert (await leader.pay(1)).status_name == "tariff_missing"


async def test_a_crowd_of_wrong_pins_is_three_tries(node: OneNode, people: dict[str, int], leader: Leader) -> None:
    waiting = [asyncio.ensure_future(leader.pay(n, pin=f"{1000 + n}")) for n in range(1, WAITING_PER_ACCOUNT_MAX + 2)]
    names = [outcome.status_name for outcome in await asyncio.gather(*waiting)]
    assert names.count("pin_wrong") == 2
    assert names.count("pin_wrong_and_now_locked") == 1
    assert names.count("pin_locked") == len(waiting) - 3
    assert (await leader.pay(500)).status_name == "pin_locked"


async def test_more_waiting_than_allowed_is_refused_at_once(
    node: OneNode, people: dict[str, int], leader: Leader
) -> None:
    node.immediate = False
    waiting = [asyncio.ensure_future(leader.pay(n)) for n in range(1, WAITING_PER_ACCOUNT_MAX + 2)]
    await asyncio.sleep(0)
    with pytest.raises(QueueFullError):
        await leader.pay(500)
    for future in waiting:
        while not node.waiting:
            await asyncio.sleep(0)
        node.apply_next()
        assert (await future).status_name == "ok"


async def test_a_payment_that_the_queue_refuses_leaves_nothing_in_memory(
    people: dict[str, int], leader: Leader, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scheduling, "WAITING_PER_ACCOUNT_MAX", 0)
    before = instances_of(QueueFullError)
    for number in range(1, 11):
        with pytest.raises(QueueFullError):
            await leader.pay(number, pin="1111")
    await asyncio.sleep(0)
    assert instances_of(QueueFullError) <= before


async def test_a_right_pin_forgives_the_wrong_ones(node: OneNode, people: dict[str, int], leader: Leader) -> None:
    for number, pin, left in ((1, "1111", 2), (2, "1112", 1), (3, PIN, 3), (4, "1113", 2)):
        assert (await leader.pay(number, pin=pin, amount_minor=10_000)).pin_tries_left == left


async def test_no_verdict_is_told_before_the_log_has_it(node: OneNode, people: dict[str, int], leader: Leader) -> None:
    node.immediate = False
    guess = asyncio.ensure_future(leader.pay(1, pin="1357"))
    for _ in range(20):
        await asyncio.sleep(0)
    assert not guess.done()
    node.lose_next(but_apply=False)
    with pytest.raises(UnknownOutcomeError):
        await guess
    node.is_leader = False
    with pytest.raises(NotAppliedError):  # a node that cannot commit tells nobody whether the PIN was right
        await leader.pay(2, pin="1357")


async def test_unknown_is_asked_again_with_the_same_id(node: OneNode, people: dict[str, int], leader: Leader) -> None:
    node.immediate = False
    first = asyncio.ensure_future(leader.pay(1))
    while not node.waiting:
        await asyncio.sleep(0)
    node.lose_next(but_apply=True)
    with pytest.raises(UnknownOutcomeError):
        await first
    again = await leader.pay(1)
    assert (again.status_name, again.duplicate, again.payer_balance_minor) == ("ok", True, 949_300)
    assert available_minor(node, people["otieno"]) == 1_050_000


async def test_the_same_id_at_the_same_time_is_worked_on_once(
    node: OneNode, people: dict[str, int], leader: Leader
) -> None:
    first, second, other = await asyncio.gather(leader.pay(1), leader.pay(1), leader.pay(1, amount_minor=60_000))
    assert (first.status_name, first.duplicate) == ("ok", False)
    assert (second.status_name, second.duplicate, second.position) == ("ok", True, first.position)
    assert other.status_name == "payment_id_used_for_another_payment"
    assert available_minor(node, people["otieno"]) == 1_050_000


@pytest.mark.parametrize("pin", [PIN, "1357"])
async def test_an_id_keeps_its_first_outcome(node: OneNode, people: dict[str, int], leader: Leader, pin: str) -> None:
    first = await leader.pay(1, pin=pin)
    node.store.checkpoint(wait=True)
    again = await leader.pay(1, pin=PIN)
    assert (again.status, again.position, again.duplicate) == (first.status, first.position, True)


async def test_a_balance_check_counts_its_tries_too(node: OneNode, people: dict[str, int], leader: Leader) -> None:
    def order(number: int) -> Any:
        return pin_orders.check_balance(leader.view, number, "0712000001", "KES")

    assert (await leader.pipeline.decide(order(1), PIN)).status_name == "ok"
    assert (await leader.pipeline.decide(order(2), "1357")).pin_tries_left == 2
    assert (await leader.pipeline.decide(order(2), "1357")).pin_tries_left == 2  # the same step is the same try
    assert pin_orders.check_balance(leader.view, 3, "0712000099", "KES") is PaymentStatus.PAYER_NOT_FOUND
    assert pin_orders.check_balance(leader.view, 0, "0712000001", "KES") is PaymentStatus.PAYMENT_ID_MUST_NOT_BE_ZERO
    assert pin_orders.check_balance(leader.view, 3, "0712000001", "XXX") is PaymentStatus.CURRENCY_DIFFERS


async def test_a_held_payment_reserves_and_ends_by_itself(
    node: OneNode, people: dict[str, int], leader: Leader
) -> None:
    order = order_of(leader.view,
        9,
        payments_pb2.Payment(
            kind=payments_pb2.PAYMENT_KIND_SEND_MONEY, payer_msisdn="254712000001", payee="254712000002",
            amount_minor=50_000, currency="KES",
        ),
    )  # fmt: skip
    assert not isinstance(order, PaymentStatus)
    outcome = await holding(leader.view, leader.admission).decide(order, PIN)
    assert outcome.status_name == "held_for_review"
    assert (outcome.payer_balance_minor, outcome.payer_available_minor) == (1_000_000, 949_300)
    assert available_minor(node, people["otieno"]) == 1_000_000
    assert node.store.next_expiry_ns == node.store.last_timestamp_ns + 24 * 3_600 * 10**9


async def test_airtime_and_bills_keep_what_they_are_for(people: dict[str, int], leader: Leader) -> None:
    airtime = await leader.pay(1, kind=payments_pb2.PAYMENT_KIND_BUY_AIRTIME, payee="0712000003", amount_minor=5_000)
    assert (airtime.status_name, airtime.payee_name) == ("ok", "254712000003")
    bill = {"kind": payments_pb2.PAYMENT_KIND_PAY_BILL, "payee": "888880", "reference": "ACC 9"}
    assert (await leader.pay(2, **bill)).fee_minor == 500
    assert StoredPayments(leader.view).lookup(1).payment.payee == "254712000003"
    assert StoredPayments(leader.view).lookup(2).payment.reference == "ACC 9"
    assert not StoredPayments(leader.view).lookup(3).found


async def test_a_quote_says_what_a_payment_would(people: dict[str, int], leader: Leader) -> None:
    quote = quote_of(leader.view,
        payments_pb2.Payment(
            kind=payments_pb2.PAYMENT_KIND_SEND_MONEY, payer_msisdn="254712000001", payee="254712000002",
            amount_minor=50_000, currency="KES",
        )
    )  # fmt: skip
    assert (quote.status_name, quote.payee_name, quote.fee_minor, quote.tariff_version) == (
        "ok", "Otieno", 700, 20230729,
    )  # fmt: skip


# --- asked again ------------------------------------------------------------------------------------------------------

VOUCHER: dict[str, Any] = {"kind": payments_pb2.PAYMENT_KIND_SEND_TO_UNREGISTERED, "payee": "0712000077"}


def private(told: payments_pb2.Outcome) -> tuple[int, int, str]:
    return told.payer_balance_minor, told.payer_available_minor, told.voucher_secret


def tries(node: OneNode, people: dict[str, int]) -> int:
    return int(node.store.columns[people["wanjiku"], Column.PIN_TRIES])


@pytest.mark.parametrize("ask", [{}, VOUCHER])
async def test_balance_and_secret_are_told_again_to_whoever_knows_the_pin(
    node: OneNode, people: dict[str, int], leader: Leader, ask: dict[str, Any]
) -> None:
    node.agents()
    first, entries = await leader.pay(1, **ask), node.proposed
    assert private(await leader.pay(1, **ask)) == private(first)
    assert node.proposed == entries  # a retry of seconds costs the log nothing
    for pin, wrong in (("1357", 1), ("1357", 1), ("", 1), ("1358", 2)):  # the same one again is the same try
        again = await leader.pay(1, **ask, pin=pin)
        assert (again.status, again.receipt, again.duplicate) == (first.status, first.receipt, True)
        assert (private(again), tries(node, people), again.pin_tries_left) == ((0, 0, ""), wrong, 3 - wrong)
    assert (await Leader(node).pay(1, **ask, pin="1358")).pin_tries_left == 1  # whoever leads
    assert private(await leader.pay(1, **ask)) == private(first)
    await leader.pay(1, **ask, pin="1359")
    assert private(await leader.pay(1, **ask)) == (0, 0, "")  # locked: nothing is compared any more


async def test_a_balance_is_not_told_for_a_pin_that_was_right_once(
    node: OneNode, people: dict[str, int], leader: Leader
) -> None:
    async def check(pin: str) -> payments_pb2.Outcome:
        order = pin_orders.check_balance(leader.view, 1, "0712000001", "KES")
        assert not isinstance(order, PaymentStatus)
        return await leader.pipeline.decide(order, pin)

    wanted = [(PIN, "ok", 3), (PIN, "ok", 3), ("1357", "pin_wrong", 2), (PIN, "ok", 2)]
    for pin, status, left in wanted:
        told = await check(pin)
        assert (told.status_name, told.pin_tries_left) == (status, left)


async def test_a_crowd_of_retries_is_three_tries(node: OneNode, people: dict[str, int], leader: Leader) -> None:
    """While the payment is being decided and after it; the right PIN is among them, too late."""
    node.immediate = False
    first = asyncio.ensure_future(leader.pay(1))
    while not node.waiting:
        await asyncio.sleep(0)
    same = asyncio.ensure_future(leader.pay(1))
    guesses = [asyncio.ensure_future(leader.pay(1, pin=f"{2460 + n}")) for n in range(20)]
    await asyncio.sleep(0)
    node.immediate = True
    node.apply_next()
    assert private(await same) == private(await first) == (949_300, 949_300, "")
    assert [private(told) for told in await asyncio.gather(*guesses)] == [(0, 0, "")] * 20
    assert node.store.columns[people["wanjiku"], Column.FLAGS] & AccountFlag.PIN_LOCKED
    assert tries(node, people) == 3


async def test_a_retry_behind_another_payment_waits_for_its_turn(
    node: OneNode, people: dict[str, int], leader: Leader
) -> None:
    first = await leader.pay(1)
    node.immediate = False
    other = asyncio.ensure_future(leader.pay(2, amount_minor=10_000))
    while not node.waiting:
        await asyncio.sleep(0)
    again = asyncio.ensure_future(leader.pay(1))
    node.immediate = True
    node.apply_next()
    assert (await other).status_name == "ok"
    assert private(await again) == private(first)
