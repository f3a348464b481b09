"""Screen reads give the leader's answers or none, and only from recent data."""

from __future__ import annotations

import random

import grpc
import pytest
from kibubu.payments.v1 import payments_pb2 as p
from kibubu.screens.v1 import screens_pb2
from prometheus_client import CollectorRegistry

from node.ledger.columns import AccountFlag
from node.service.limits import DIAL_WALK_MAX, PAYMENTS_IN_CALL_MAX, PIN_ENTRY_S, SCREEN_READ_AGE_S_MAX
from node.service.rpc.edge_limits import EdgeLimiter, EdgeLimits
from node.service.rpc.guard import Guard
from node.service.rpc.metrics import NodeMetrics
from node.servicers.screens import ScreenReadsServicer
from tests.service.leader import SENT, Leader
from tests.service.one_node import PIN
from tests.ussd_edge.town import Town

pytestmark = pytest.mark.timeout(300)  # the first payment of a machine waits for the compiler
WANJIKU = "254712000001"


class AbortedError(Exception):
    pass


class Edge:
    def set_trailing_metadata(self, _):
        pass

    def auth_context(self):
        return {"peer_uri": [b"spiffe://kibubu/edge/edge"]}

    async def abort(self, code, reason):
        raise AbortedError(code, reason)


class Follower:
    """Answers from the town's ledger as a follower that last heard from its leader at `current_at`."""

    def __init__(self, town, limits=None):
        self._town, self.now_s, self.current_at = town, 100.0, 100.0
        guard = Guard(self, NodeMetrics(CollectorRegistry()), lambda: "")
        edges = EdgeLimiter(limits, monotonic=lambda: self.now_s)
        self.servicer = ScreenReadsServicer(town.leader.view, self, guard, edges, lambda: self.now_s)

    def status(self):
        return self._town.node.status()._replace(role="follower", ready=False, current_at=self.current_at)

    async def read(self, **reads):
        return await self.servicer.answer(screens_pb2.ReadRequest(**reads), Edge())


@pytest.fixture
async def town(tmp_path):
    made = Town(tmp_path)
    made.offer_registration()
    yield made
    made.node.store.close()


def phone(msisdn=WANJIKU):
    return p.Phone(msisdn=msisdn, currency="KES")


def payment(**changes):
    return p.Payment(**(SENT | changes))


def customers(town, count):
    numbers = [f"2547130000{number:02}" for number in range(count)]
    for number in numbers:
        account = town.node.account("msisdn", number, pin=PIN, name=f"Customer {number[-2:]}")
        town.node.fund(account, 10_000_000, town.people["issuance"])
    return numbers


async def test_a_follower_that_is_not_up_to_date_reads_nothing(town):
    follower = Follower(town)
    follower.now_s += SCREEN_READ_AGE_S_MAX
    assert (await follower.read(dials=[phone()])).dials[0].profile.has_account
    follower.now_s += 0.01
    assert await follower.read(dials=[phone()]) == screens_pb2.ReadResponse(is_lagging=True)


async def test_a_follower_behind_the_callers_position_reads_nothing(town):
    follower, applied = Follower(town), town.node.store.applied_position
    assert not (await follower.read(position_min=applied)).is_lagging
    assert (await follower.read(position_min=applied + 1, dials=[phone()])).is_lagging


async def test_one_read_too_many_is_refused(town):
    follower = Follower(town)
    assert len((await follower.read(dials=[phone()] * PAYMENTS_IN_CALL_MAX)).dials) == PAYMENTS_IN_CALL_MAX
    with pytest.raises(AbortedError, match="at most 512"):
        await follower.read(dials=[phone()] * PAYMENTS_IN_CALL_MAX, quotes=[payment()])


@pytest.mark.parametrize(("seed", "stop_s"), [(1, 0), (2, 30), (3, 30)])
async def test_dials_and_quotes_equal_the_leaders_after_any_history(town, seed, stop_s):
    town.lead(Leader(town.node, stop_s=stop_s))
    chance, phones, follower = random.Random(seed), customers(town, 7), Follower(town)
    kinds = {p.PAYMENT_KIND_PAY_TILL: "123456", p.PAYMENT_KIND_CASH_OUT: "20001", p.PAYMENT_KIND_BUY_AIRTIME: WANJIKU}
    listed = unlisted = quoted = 0

    def drawn():
        kind = chance.choice([p.PAYMENT_KIND_SEND_MONEY] * 5 + list(kinds))
        payee = kinds.get(kind) or chance.choice([*phones, "0799000000"])
        amount_minor = chance.choice([100, 15_000, 60_000, 10**9])
        return {"kind": kind, "payer_msisdn": chance.choice(phones), "payee": payee, "amount_minor": amount_minor}

    for number in range(1_000, 1_080):
        order = drawn()
        outcome = await town.leader.pay(number, **order)
        payer, payment_id = order["payer_msisdn"], number.to_bytes(16, "big")
        if chance.random() < 0.1:
            await town.client.stop_payment(
                p.StopPaymentRequest(payer_msisdn=payer, currency="KES", payment_id=payment_id)
            )
        town.leader.now_ns += chance.choice([1, 40, 400]) * 10**9
        await town.stops.poll()
        if outcome.receipt and chance.random() < 0.1:
            back = {"kind": p.PAYMENT_KIND_REVERSAL, "payee": "", "amount_minor": 0, "original_payment_id": payment_id}
            await town.leader.pay(number + 1_000, payer_msisdn=payer, **back)
        if number % 30 == 0:
            town.node.store.checkpoint(wait=True)
        payments = [payment(**one) for one in (order, drawn(), drawn())]
        response = await follower.read(dials=map(phone, [*phones, "0799000000"]), quotes=payments)
        for msisdn, dial in zip([*phones, "0799000000"], response.dials, strict=True):
            assert dial.profile == await town.client.profile(msisdn, "KES", deadline_s=1)
            habits = await town.client.habits(msisdn, "KES", only=p.PAYMENT_KIND_SEND_MONEY)
            assert list(dial.payees) == (list(habits.payees) if dial.has_payees else [])
            listed, unlisted = listed + len(dial.payees), unlisted + (not dial.has_payees)
        for asked, quote in zip(payments, response.quotes, strict=True):
            leaders = town.leader.quote(**{field.name: value for field, value in asked.ListFields()})
            if quote.status_name:
                assert (leaders.status_name, leaders.HasField("earlier")) == ("ok", False)
                assert all(getattr(leaders, field.name) == value for field, value in quote.ListFields())
                assert (quote.fee_minor, quote.payee_account) == (leaders.fee_minor, leaders.payee_account)
                quoted += 1
    assert listed > 200
    assert unlisted > 0
    assert quoted > 40


async def test_a_long_history_is_left_to_a_later_read(town):
    await town.leader.pay(1)
    follower = Follower(town)
    assert [one.payee_name for one in (await follower.read(dials=[phone()])).dials[0].payees] == ["Otieno"]
    for _ in range(DIAL_WALK_MAX):
        town.node.fund(town.people["wanjiku"], 1, town.people["issuance"])
    query = p.HabitsQuery(msisdn=WANJIKU, currency="KES", only=p.PAYMENT_KIND_SEND_MONEY)
    response = await follower.read(dials=[phone()], habits=[query])
    assert not response.dials[0].has_payees
    assert [one.payee_name for one in response.habits[0].payees] == ["Otieno"]


async def test_refusals_and_earlier_payments_are_left_to_the_leader(town):
    await town.leader.pay(1)
    town.node.set_flags(town.people["achieng"], AccountFlag.FROZEN | AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS)
    left = [payment(), payment(payee="0712000003"), payment(payee="0799000000"), payment(kind=99), payment(currency="")]
    quotes = (await Follower(town).read(quotes=[*left, payment(amount_minor=9_000_000)])).quotes
    assert [one.status_name for one in quotes] == [""] * len(left) + ["ok"]  # the last one exceeds the payer's funds


@pytest.mark.parametrize("pays", [True, False])
async def test_a_follower_lets_an_edge_read_more_phones_only_if_their_payments_follow(town, pays):
    follower, phones = Follower(town, EdgeLimits(phones=4, phones_per_pin=3)), customers(town, 8)

    async def serve_all():
        for number, payer in enumerate(phones, 1):
            await follower.read(quotes=[payment(payer_msisdn=payer)])
            town.leader.now_ns += 10**9
            if pays:
                await town.leader.pay(number, payer_msisdn=payer)
            follower.current_at = follower.now_s = follower.now_s + PIN_ENTRY_S

    if pays:
        await serve_all()
    else:
        with pytest.raises(AbortedError, match="looked up too many phone numbers") as refusal:
            await serve_all()
        assert refusal.value.args[0] is grpc.StatusCode.PERMISSION_DENIED
