"""The pipeline's rules hold for what goes by column: one try at a time, an id once, nothing from a former leader."""

from __future__ import annotations

import asyncio
from itertools import compress

import pytest
from kibubu.payments.v1 import payments_pb2 as p

from kibubu_shared.process.payment_tracing import TRACER
from node.ledger.columns import AccountKind
from node.products.bills.records import BILL, BILLS, PAYMENTS, bill_key
from node.service.fraud.client import SCORED_STEPS
from node.service.limits import PAYMENTS_IN_CALL_MAX, QUEUED_PAYMENTS_MAX
from node.service.payments import pipeline as pipeline_module
from node.service.payments.calls import response_of
from node.service.payments.fast_path import validation
from node.service.payments.pipeline import FAST_PATH_FROM
from node.service.payments.scheduling import BATCHES_IN_FLIGHT_MAX
from node.service.rpc.errors import NotLeaderError, QueueFullError, UnknownOutcomeError
from tests.service.one_node import PIN, raw
from tests.service.town import Town


class Street:
    def __init__(self, town: Town) -> None:
        self.town, self.node, self.leader = town, town.node, town.leader()
        self.people = town.parties([AccountKind.CUSTOMER] * 20, shillings=1_000)
        self.leader.pipeline.fast_path_from = 1

    def request(self, number: int, payer: int = 0, pin: str = PIN, **changes) -> p.MakePaymentRequest:
        sent = {"kind": p.PAYMENT_KIND_SEND_MONEY, "payee": self.people[-1].phone, "amount_minor": 15_000} | changes
        payment = p.Payment(payment_id=raw(number), payer_msisdn=self.people[payer].phone, currency="KES", **sent)
        return p.MakePaymentRequest(payment=payment, pin=pin)

    def call(self, *requests: p.MakePaymentRequest) -> asyncio.Future:
        return asyncio.ensure_future(self.leader.pipeline.answer_all([(one, one.payment) for one in requests]))

    async def fill_rounds(self) -> list[asyncio.Future]:
        """Nothing is applied from now on, and no further round can begin."""
        self.node.immediate, calls = False, []
        for number in range(BATCHES_IN_FLIGHT_MAX):
            calls.append(self.call(self.request(900 + number, 10 + number)))
            for _ in range(10):
                await asyncio.sleep(0)
        return calls

    def go_on(self) -> None:
        self.node.immediate = True
        while self.node.waiting:
            self.node.apply_next()


@pytest.fixture
async def street(tmp_path):
    town = Town(tmp_path)
    yield Street(town)
    town.node.store.close()


def outcomes(answers) -> list[p.Outcome]:
    return [item.outcome for item in response_of(answers).items]


@pytest.mark.parametrize(("count", "by_column"), [(FAST_PATH_FROM - 1, False), (FAST_PATH_FROM, True)])
async def test_single_calls_that_come_together_share_the_columns(street: Street, count: int, by_column: bool) -> None:
    street.leader.pipeline.fast_path_from = FAST_PATH_FROM
    answers = [one for (one,) in await asyncio.gather(*(street.call(street.request(n + 1, n)) for n in range(count)))]
    assert [isinstance(one, bytes) for one in answers] == [by_column] * count
    assert {(one.status_name, one.payer_balance_minor) for one in outcomes(answers)} == {("ok", 84_300)}
    assert street.node.proposed == 1


async def test_the_right_pin_behind_a_crowd_of_guesses_is_too_late(street: Street) -> None:
    pins = ["1111", "2222", "3333", "4444", PIN]
    answers = await street.call(*(street.request(number, pin=pin) for number, pin in enumerate(pins, 1)))
    assert [one.status_name for one in outcomes(answers)] == [
        "pin_wrong", "pin_wrong", "pin_wrong_and_now_locked", "pin_locked", "pin_locked",
    ]  # fmt: skip


async def test_who_asks_for_an_id_that_is_under_way_waits_for_it(street: Street) -> None:
    street.node.immediate = False
    first = street.call(street.request(1))
    await street.node.until_waiting()
    same, guess = street.call(street.request(1)), street.call(street.request(1, pin="1111"))
    (other,) = await street.call(street.request(1, payer=1))
    assert other.status_name == "payment_id_used_for_another_payment"
    assert not any(call.done() for call in (first, same, guess))
    street.go_on()
    heard = [outcomes(await call)[0] for call in (first, same, guess)]
    assert [(one.duplicate, one.payer_balance_minor) for one in heard] == [(False, 84_300), (True, 84_300), (True, 0)]
    assert (street.town.balance(street.people[0].account), street.leader.pipeline.queue_length) == (84_300, 0)


@pytest.mark.parametrize("was_applied", [False, True])
async def test_after_an_unknown_outcome_it_is_paid_once(street: Street, was_applied: bool) -> None:
    street.node.immediate = False
    call = street.call(street.request(1))
    await street.node.until_waiting()
    street.node.lose_next(but_apply=was_applied)
    assert [type(one) for one in await call] == [UnknownOutcomeError]
    street.go_on()
    (again,) = outcomes(await street.call(street.request(1)))
    assert (again.status_name, again.duplicate) == ("ok", was_applied)
    assert street.town.balance(street.people[0].account) == 84_300


async def test_nothing_is_proposed_in_a_later_term(street: Street) -> None:
    score = street.town.check.score

    async def meanwhile_elected_again(*asked):
        street.node.term += 2
        return await score(*asked)

    street.town.check.score = meanwhile_elected_again
    assert [type(one) for one in await street.call(street.request(1))] == [NotLeaderError]
    assert street.node.proposed == 0


async def test_a_former_leader_does_not_say_whether_the_pin_of_a_waiting_retry_is_right(street: Street) -> None:
    await street.call(street.request(1))
    others, retry = await street.fill_rounds(), street.call(street.request(1))
    await asyncio.sleep(0)
    street.node.is_leader = False
    street.go_on()
    assert [type(one) for one in await retry] == [NotLeaderError]
    await asyncio.gather(*others)


async def test_requests_that_wait_count_against_the_queue(street: Street) -> None:
    others, nobody = await street.fill_rounds(), street.request(1, payee="", amount_minor=0)
    room = QUEUED_PAYMENTS_MAX - BATCHES_IN_FLIGHT_MAX
    sizes = [PAYMENTS_IN_CALL_MAX] * (room // PAYMENTS_IN_CALL_MAX) + [room % PAYMENTS_IN_CALL_MAX]
    others += [street.call(*[nobody] * size) for size in sizes]
    assert [type(one) for one in await street.call(street.request(2, 1))] == [QueueFullError]
    assert street.leader.pipeline.queue_length == QUEUED_PAYMENTS_MAX
    street.go_on()
    assert not any(isinstance(one, Exception) for answers in await asyncio.gather(*others) for one in answers)


async def test_a_request_that_breaks_the_program_fails_no_other_call(street: Street, monkeypatch, caplog) -> None:
    order_or_result = pipeline_module.order_or_result

    def fragile(view, request, payment, used):
        return order_or_result(view, request, payment, used) if payment.amount_minor else 1 / 0

    monkeypatch.setattr(validation, "content_hash", lambda *_: 1 / 0)
    monkeypatch.setattr(pipeline_module, "order_or_result", fragile)
    bad, good = street.call(street.request(1, amount_minor=0)), street.call(street.request(2, 1))
    assert outcomes(await good)[0].status_name == "ok"
    with pytest.raises(ZeroDivisionError):
        await bad
    assert "ZeroDivisionError" in caplog.text


async def test_only_what_is_traced_leaves_the_columns(street: Street) -> None:
    spans, heard, score = [], [], street.town.check.score

    async def listening(*asked):
        heard.extend(SCORED_STEPS.get())
        return await score(*asked)

    street.town.check.score = listening
    TRACER.configure(export=lambda name, step, *_: spans.append((name, step.payment_id)), one_in=3)
    try:
        ids = [raw(number + 1) for number in range(12)]
        traced = [TRACER.follows(one) for one in ids]
        answers = await street.call(*(street.request(n + 1, n, amount_minor=100 * (n + 1)) for n in range(12)))
    finally:
        TRACER.configure()
    assert [not isinstance(one, bytes) for one in answers] == traced
    assert 0 < sum(traced) < len(ids)
    assert [one.amount_minor for one in outcomes(answers)] == list(range(100, 1_300, 100))
    assert sorted(one for _, one in spans) == sorted([*compress(ids, traced)] * 2)  # deciding and committing
    logged = sorted(ids, key=lambda one: street.node.store.lookup_payment(int.from_bytes(one)).offset)
    assert [(step.payment_id, bool(step.span_id)) for step in heard] == [
        (one, traced[ids.index(one)]) for one in logged
    ]


async def test_the_payment_of_a_presented_bill_is_noted(street: Street) -> None:
    town, (biller,) = street.town, street.town.parties([AccountKind.PAYBILL])
    key = bill_key(biller.account, b"A17")
    town.document(BILLS.name, str(biller.account), b"x")
    town.document(BILL.name, key, b"x")
    await street.call(street.request(7, kind=p.PAYMENT_KIND_PAY_BILL, payee=biller.number, reference="A17"))
    assert town.node.store.document(PAYMENTS.name, key).body == raw(7)
