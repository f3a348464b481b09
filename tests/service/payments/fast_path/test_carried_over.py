"""What a round takes over from other rounds and from earlier terms.

Both paths share this code, so comparing them cannot find a fault in it.
"""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from kibubu.payments.v1 import payments_pb2 as p

from kibubu_shared.process.payment_tracing import TRACER
from node.ledger.features import FEATURE_NAMES
from node.ledger.statuses import Answer, FraudDecision, PinVerdict, Question
from node.service.accounts import customer_records
from node.service.fraud.client import SCORED_STEPS
from node.service.payments.calls import response_of
from node.service.rpc import admission
from node.service.rpc.errors import NotLeaderError, UnknownOutcomeError
from tests.service.one_node import raw
from tests.service.payments.fast_path.twins import PickyPayee
from tests.service.payments.fast_path.ways import COLUMN, Ways
from tests.service.payments.test_challenge_policy import ID_ENDING

BOTH_PATHS = pytest.mark.parametrize("fast_path_from", [1, 100])
RECEIVED = FEATURE_NAMES.index("payee_in_count_1d")


def apply_all(ways: Ways) -> None:
    ways.node.immediate = True
    while ways.node.waiting:
        ways.node.apply_next()


async def settle() -> None:
    for _ in range(20):
        await asyncio.sleep(0)


async def status_of(call: asyncio.Future[Any]) -> str:
    return response_of(await call).items[0].outcome.status_name


def rounds_in_flight(ways: Ways, number: int) -> int:
    """As the payment's record says (node/ledger/overlay.py)."""
    return int(ways.node.store.lookup_payment(number).record["sight"]) >> 20 & 3


@BOTH_PATHS
@pytest.mark.parametrize("is_lost", [False, True])
async def test_the_model_sees_a_round_in_flight_exactly_once(ways: Ways, fast_path_from: int, *, is_lost: bool) -> None:
    ways.pipeline.fast_path_from, ways.node.immediate = fast_path_from, False
    first = ways.start(payment_id=raw(1))
    await ways.node.until_waiting()
    second = ways.start(payment_id=raw(2), payer_msisdn=ways.other.phone)
    await ways.node.until_waiting(2)
    if is_lost:
        ways.node.lose_next(but_apply=False)
    apply_all(ways)
    await asyncio.gather(first, second)
    await ways.pay(payment_id=raw(3))
    counts = [rows[0, RECEIVED] - ways.sidecar.seen[0][0, RECEIVED] for rows in ways.sidecar.seen]
    assert counts == [0, 1, 1 if is_lost else 2]
    assert [rounds_in_flight(ways, number) for number in (2, 3)] == [1, 0]


async def test_a_round_without_a_score_does_not_count_as_in_flight(ways: Ways) -> None:
    ways.node.immediate = False
    refused = ways.start(pin="1357")
    await ways.node.until_waiting()
    second = ways.start(payment_id=raw(2), payer_msisdn=ways.other.phone)
    await ways.node.until_waiting(2)
    apply_all(ways)
    await asyncio.gather(refused, second)
    await ways.pay(payment_id=raw(3))
    assert [rounds_in_flight(ways, number) for number in (2, 3)] == [0, 0]


@pytest.mark.parametrize("first_pin", ["2468", "1357"])
async def test_a_payer_waits_for_the_own_payment_in_another_round(ways: Ways, first_pin: str) -> None:
    ways.node.immediate = False
    first = ways.start(pin=first_pin, refuse_repeat=True)
    await ways.node.until_waiting()
    second = ways.start(refuse_repeat=True)
    await settle()
    assert len(ways.node.waiting) == 1
    apply_all(ways)
    expected = ("ok", "same_payment_was_just_made") if first_pin == "2468" else ("pin_wrong", "ok")
    assert (await status_of(first), await status_of(second)) == expected


@pytest.mark.parametrize("first_pin", ["2468", "1357"])
async def test_an_id_in_another_round_is_not_used_by_another_payer(ways: Ways, first_pin: str) -> None:
    """The first payment goes by column with the right PIN, and through the stages with the wrong one."""
    ways.node.immediate = False
    first = ways.start(payment_id=raw(1), pin=first_pin)
    await ways.node.until_waiting()
    second = ways.start(payment_id=raw(1), payer_msisdn=ways.other.phone)
    await settle()
    assert len(ways.node.waiting) == 1
    apply_all(ways)
    await first
    assert await status_of(second) == "payment_id_used_for_another_payment"


@BOTH_PATHS
async def test_a_round_waits_for_its_entry_without_a_time_limit(
    ways: Ways, fast_path_from: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise the payer's next PIN would be compared while the last verdict is still on its way."""
    monkeypatch.setitem(admission.Admission.submit.__kwdefaults__, "wait_s", 0)
    ways.pipeline.fast_path_from, ways.node.immediate = fast_path_from, False
    call = ways.start()
    await ways.node.until_waiting()
    await asyncio.sleep(0.01)
    apply_all(ways)
    assert await status_of(call) == "ok"


@pytest.mark.parametrize("is_beside_a_new_row", [False, True])
async def test_an_order_that_waited_since_an_earlier_term_is_not_proposed(
    ways: Ways, *, is_beside_a_new_row: bool
) -> None:
    """The leader in between may have refused its id, and a refusal leaves no leg by which the ledger would know."""
    ways.node.immediate = False
    first = ways.start()
    await ways.node.until_waiting()
    waiting = ways.start(amount_minor=20_000)
    await settle()
    ways.node.term += 2
    ways.node.immediate = True
    ways.node.lose_next(but_apply=False)
    if is_beside_a_new_row:
        await asyncio.sleep(0)
        beside = ways.start(payer_msisdn=ways.other.phone, kind=p.PAYMENT_KIND_SEND_MONEY)
    assert [type(one) for call in (first, waiting) for one in await call] == [UnknownOutcomeError, NotLeaderError]
    if is_beside_a_new_row:
        assert [type(one) for one in await beside] == [NotLeaderError]  # they shared the round
    assert await ways.pay(amount_minor=20_000) == (COLUMN, "ok")


@BOTH_PATHS
async def test_pin_verdicts_are_kept_across_rounds(ways: Ways, fast_path_from: int) -> None:
    """They tell a node whether its PIN key fits the ledger."""
    ways.pipeline.fast_path_from, rounds = fast_path_from, ways.pipeline.processor
    seen = []
    for pin in ("1357", "2468", "1357"):
        await ways.pay(pin=pin)
        seen.append(rounds.pin_was_right)
    assert seen == [False, True, True]
    assert list(rounds.last_pins) == [PinVerdict.WRONG, PinVerdict.RIGHT, PinVerdict.WRONG]


async def test_a_second_guess_that_waited_behind_a_wrong_one_does_not_count(ways: Ways) -> None:
    """Both answers arrive before the first one is known to be wrong."""
    customer = customer_records.Customer(
        b"r", "", "W K", customer_records.Identity("passport", "AK345678X", "1990-01-01"), 0, 0
    )
    ways.town.document("customer", str(ways.me.account), customer_records.CUSTOMER.encode(customer))
    ways.sidecar.decision, ways.sidecar.would_ask = FraudDecision.HOLD, True
    asked = [{"payment_id": raw(number), "question_max": Question.ID_DIGITS} for number in (1, 2)]
    assert [(await ways.pay(**one))[1] for one in asked] == ["payment_challenged"] * 2
    wrong, right = ways.start(answer="002", **asked[0]), ways.start(answer=ID_ENDING, **asked[1])
    assert [await status_of(wrong), await status_of(right)] == ["held_for_review"] * 2
    assert [int(ways.node.store.lookup_payment(one).record["answer"]) for one in (1, 2)] == [Answer.WRONG, Answer.WAIT]


async def test_the_trace_of_a_round_is_not_inherited_by_later_work(ways: Ways) -> None:
    seen = []

    class Watching(PickyPayee):
        async def accepts(self, order: Any) -> bool:
            seen.append(SCORED_STEPS.get())
            return True

    ways.pipeline.payee_check = Watching(ways.till.account)
    TRACER.configure(export=lambda *_: None, one_in=1)
    try:
        to_till = ways.start(kind=p.PAYMENT_KIND_PAY_TILL, payee=ways.till.number, payer_msisdn=ways.other.phone)
        await asyncio.gather(ways.start(), to_till)
    finally:
        TRACER.configure()
    assert seen == [()]
