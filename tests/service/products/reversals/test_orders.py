"""Money taken back: by the payer, by the receiver, by two operators; never more than there was, whoever races."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import grpc
import pytest
from kibubu.payments.v1 import payments_pb2
from kibubu.raft.v1 import raft_pb2
from kibubu.review.v1 import review_pb2, review_pb2_grpc

from node.ledger.columns import AccountFlag
from node.ledger.entry import encode_entry
from node.ledger.statuses import PaymentStatus, TransferCode
from node.payments.plan import Leg, derived_id, pack_chain
from node.products.fraud_review.rules.labels import Labels
from node.products.fraud_review.rules.queue import ReviewQueue
from node.products.fraud_review.rules.verdicts import Verdicts
from node.products.reversals.orders import BY_PAYEE_MAX, BY_PAYER_MAX, RESERVED_S, WINDOW_S
from node.service.fraud.thresholds import thresholds_in_force
from node.service.payments.history import REVERSALS_OF_A_PAYMENT_MAX
from node.service.payments.stored import StoredPayments
from node.service.rpc.guard import Guard
from node.service.rpc.raft_waits import ReadBarrier
from node.servicers.review import ReviewServicer
from node.storage.tariff_files import load_tariffs
from tests.service.leader import Leader, available_minor
from tests.service.one_node import PIN, START_NS, OneNode, raw
from tests.service.served import channel_to

REVERSAL, REFUND = payments_pb2.PAYMENT_KIND_REVERSAL, payments_pb2.PAYMENT_KIND_REFUND
RELEASE, REFUSE = review_pb2.VERDICT_RELEASE, review_pb2.VERDICT_REFUSE
SECOND_NS = 1_000_000_000
WANJIKU, OTIENO, ACHIENG = "254712000001", "254712000002", "254712000003"


class Office:
    """A leader, its people, and an operator's stub."""

    def __init__(self, node: OneNode) -> None:
        self.node = node
        self.people = node.people() | node.agents()
        self.leader = Leader(node)
        guard, barrier = Guard(node, self.leader.metrics, lambda: ""), ReadBarrier(node, lambda: "")
        thresholds = thresholds_in_force(node.store)
        held = ReviewQueue(node.store, load_tariffs(), thresholds)
        self.servicer = ReviewServicer(
            held, self.leader.admission, barrier, guard, self.leader.view, self.leader.pipeline,
            Verdicts(node.store, self.leader.admission, thresholds), Labels(node.store, held),
        )  # fmt: skip
        self.stub: Any = None

    def has(self, *names: str) -> list[int]:
        return [available_minor(self.node, self.people[name]) for name in names]

    async def send(self, number: int, amount_minor: int = 100_000) -> None:
        assert (await self.leader.pay(number, amount_minor=amount_minor)).status_name == "ok"

    async def take_back(self, number: int, original: int, who: str, amount_minor: int = 0, **changes: Any) -> Any:
        fields = {"kind": REVERSAL, "payer_msisdn": who, "payee": "", "original_payment_id": raw(original)}
        return await self.leader.pay(number, **(fields | {"amount_minor": amount_minor} | changes))

    async def propose(self, number: int, original: int, amount_minor: int = 0, **changes: Any) -> Any:
        request = review_pb2.ProposeReversalRequest(
            payment_id=raw(number), original_payment_id=raw(original), amount_minor=amount_minor,
            **({"maker": "amina"} | changes),
        )  # fmt: skip
        return (await self.stub.ProposeReversal(request, timeout=10)).outcome

    async def decide(self, number: int, verdict: Any = RELEASE, approver: str = "baraka") -> Any:
        request = review_pb2.DecideReversalRequest(payment_id=raw(number), verdict=verdict, approver=approver)
        return await self.stub.DecideReversal(request, timeout=10)

    def later(self, seconds: int) -> None:
        self.leader.now_ns += seconds * SECOND_NS
        self.node.write(encode_entry(self.leader.now_ns))  # what the expiry of a leader proposes


@pytest.fixture
async def office(node: OneNode) -> AsyncIterator[Office]:
    office = Office(node)
    async with channel_to(review_pb2_grpc.add_ReviewServiceServicer_to_server, office.servicer) as channel:
        office.stub = review_pb2_grpc.ReviewServiceStub(channel)
        yield office


# --- the payer --------------------------------------------------------------------------------------------------------


async def test_a_wrong_number_is_reserved_and_the_receiver_agrees(office: Office) -> None:
    await office.send(1)
    before = office.has("wanjiku")[0]
    asked = await office.take_back(2, 1, WANJIKU)
    assert (asked.status_name, asked.gsma_code, asked.amount_minor) == ("reversal_is_reserved", "", 100_000)
    assert (asked.payer_available_minor, office.has("wanjiku", "otieno")) == (before, [before, 1_000_000])
    agreed = await office.take_back(3, 2, OTIENO)
    assert (agreed.status_name, agreed.payer_available_minor) == ("ok", 1_000_000)
    assert office.has("wanjiku", "otieno") == [before + 100_000, 1_000_000]
    found = StoredPayments(office.leader.view).lookup(2)
    assert (found.end, found.payment.original_payment_id) == (payments_pb2.PAYMENT_END_POSTED, raw(1))
    assert (await office.take_back(4, 2, OTIENO)).status_name == "original_is_not_reversible"


async def test_nobody_decides_and_the_money_is_free_again(office: Office) -> None:
    await office.send(1)
    await office.take_back(2, 1, WANJIKU)
    office.later(RESERVED_S + 1)
    assert office.has("otieno") == [1_100_000]
    assert StoredPayments(office.leader.view).lookup(2).end == payments_pb2.PAYMENT_END_EXPIRED
    assert (await office.take_back(3, 2, OTIENO)).status_name == "original_is_not_reversible"


@pytest.mark.parametrize(
    ("seconds", "status"), [(WINDOW_S - 5, "reversal_is_reserved"), (WINDOW_S + 5, "reversal_window_is_over")]
)
async def test_the_payer_has_a_day(office: Office, seconds: int, status: str) -> None:
    await office.send(1)
    office.later(seconds)
    assert (await office.take_back(2, 1, WANJIKU)).status_name == status


async def test_what_is_gone_cannot_be_reserved(office: Office) -> None:
    await office.send(1)
    await office.leader.pay(2, payer_msisdn=OTIENO, payee=ACHIENG, amount_minor=1_090_000)
    assert office.has("otieno") == [0]
    for number, amount_minor in ((3, 0), (4, 1)):
        told = await office.take_back(number, 1, WANJIKU, amount_minor)
        assert (told.status_name, told.gsma_code) == ("receiver_has_not_the_money", "insufficientFunds")
    assert (await office.propose(5, 1)).status_name == "receiver_has_not_the_money"


@pytest.mark.parametrize("who", ["payer", "operator"])
async def test_amount_0_reserves_what_is_there_and_later_what_has_come_in(office: Office, who: str) -> None:
    async def ask(number: int) -> Any:
        return await (office.take_back(number, 1, WANJIKU) if who == "payer" else office.propose(number, 1))

    await office.send(1)
    await office.leader.pay(2, payer_msisdn=OTIENO, payee=ACHIENG, amount_minor=1_000_000)
    assert office.has("otieno") == [91_000]
    told = await ask(3)
    assert (told.status_name, told.amount_minor, office.has("otieno")) == ("reversal_is_reserved", 91_000, [0])
    assert (await ask(3)).duplicate
    assert (await ask(4)).status_name == "receiver_has_not_the_money"
    office.node.fund(office.people["otieno"], 50_000, office.people["issuance"])
    told = await ask(5)
    assert (told.status_name, told.amount_minor, office.has("otieno")) == ("reversal_is_reserved", 9_000, [41_000])
    assert (await ask(6)).status_name == "reversals_exceed_original"
    before = office.has("wanjiku")[0]
    assert [(await office.take_back(number, number - 4, OTIENO)).status_name for number in (7, 9)] == ["ok", "ok"]
    assert office.has("wanjiku", "otieno") == [before + 100_000, 41_000]


async def test_the_receiver_gives_back_the_whole_or_says_how_much(office: Office) -> None:
    await office.send(1)
    await office.leader.pay(2, payer_msisdn=OTIENO, payee=ACHIENG, amount_minor=1_000_000)
    assert (await office.take_back(3, 1, OTIENO)).status_name == "receiver_has_not_the_money"
    assert (await office.take_back(4, 1, OTIENO, 91_000)).status_name == "ok"


async def test_the_payers_wrong_pins_count_against_the_payer(office: Office) -> None:
    await office.send(1)
    for number, left in ((2, 2), (3, 1), (4, 0)):
        assert (await office.take_back(number, 1, WANJIKU, pin="1357")).pin_tries_left == left
    assert (await office.take_back(5, 1, WANJIKU)).status_name == "pin_locked"
    assert (await office.take_back(6, 1, OTIENO)).status_name == "ok"


# --- the receiver and the merchant ------------------------------------------------------------------------------------


async def test_the_receiver_gives_back_at_once_in_parts_and_no_more_than_there_was(office: Office) -> None:
    await office.send(1)
    start = office.has("wanjiku")[0]
    for number, amount_minor, status in (
        (2, 30_000, "ok"), (3, 80_000, "reversals_exceed_original"), (4, 70_000, "ok"),
        (5, 1, "reversals_exceed_original"), (6, 0, "reversals_exceed_original"),
    ):  # fmt: skip
        assert (await office.take_back(number, 1, OTIENO, amount_minor)).status_name == status
    assert office.has("wanjiku", "otieno") == [start + 100_000, 1_000_000]


async def test_a_merchant_refunds_with_the_shops_pin(office: Office) -> None:
    office.node.set_pin(office.people["till"], "8642")
    paid = await office.leader.pay(1, kind=payments_pb2.PAYMENT_KIND_PAY_TILL, payee="123456", amount_minor=40_000)
    assert paid.status_name == "ok"
    ask: dict[str, Any] = {"kind": REFUND, "payer": "123456"}
    assert (await office.take_back(2, 1, "", 10_000, pin="1357", **ask)).status_name == "pin_wrong"
    told = await office.take_back(3, 1, "", 10_000, pin="8642", **ask)
    assert (told.status_name, told.payer_balance_minor) == ("ok", 30_000)
    again = await office.take_back(3, 1, "", 10_000, pin="8642", **ask)
    assert (again.duplicate, again.payer_balance_minor) == (True, 30_000)
    assert office.has("wanjiku", "till") == [970_000, 30_000]
    # The customer of a shop asks the shop.
    assert (await office.take_back(4, 1, WANJIKU)).status_name == "original_is_not_reversible"


async def test_the_business_share_of_a_bill_stays_with_the_operator(office: Office) -> None:
    office.node.set_pin(office.people["paybill"], PIN)
    office.node.fund(office.people["paybill"], 500, office.people["issuance"])
    bill = {"kind": payments_pb2.PAYMENT_KIND_PAY_BILL, "payee": "888880", "reference": "ACC 9"}
    await office.leader.pay(1, amount_minor=120_000, **bill)
    assert (await office.take_back(2, 1, "", kind=REFUND, payer="888880")).status_name == "ok"
    assert office.has("wanjiku", "paybill", "fees", "excise") == [999_000, 0, 1_305, 195]


REFUSALS: list[tuple[PaymentStatus, dict[str, Any]]] = [
    (PaymentStatus.ORIGINAL_NOT_FOUND, {"original_payment_id": raw(77)}),
    (PaymentStatus.ORIGINAL_NOT_FOUND, {"original_payment_id": b""}),
    (PaymentStatus.ORIGINAL_NOT_FOUND, {"original_payment_id": b"x" * 17}),
    (PaymentStatus.PAYER_IS_NO_PARTY_OF_THE_ORIGINAL, {"payer_msisdn": ACHIENG}),
    (PaymentStatus.PAYER_IS_NO_PARTY_OF_THE_ORIGINAL, {"kind": REFUND}),
    (PaymentStatus.PAYER_NOT_FOUND, {"payer_msisdn": "rubbish"}),
    (PaymentStatus.PAYER_NOT_FOUND, {"payer": "99999"}),
    (PaymentStatus.CURRENCY_DIFFERS, {"currency": "UGX"}),
    (PaymentStatus.AMOUNT_MUST_BE_POSITIVE, {"amount_minor": -1}),
    (PaymentStatus.REVERSALS_EXCEED_ORIGINAL, {"amount_minor": 100_001}),
    (PaymentStatus.REVERSALS_EXCEED_ORIGINAL, {"amount_minor": (1 << 63) - 1}),
    (PaymentStatus.PIN_WRONG, {"pin": "1357"}),
    (PaymentStatus.PIN_MALFORMED, {"pin": ""}),
]


@pytest.mark.parametrize(("status", "changes"), REFUSALS)
async def test_a_refusal_moves_nothing(office: Office, status: PaymentStatus, changes: dict[str, Any]) -> None:
    await office.send(1)
    before = office.has("wanjiku", "otieno", "achieng")
    told = await office.take_back(2, 1, **({"who": WANJIKU} | changes))
    assert told.status_name == status.name.lower()
    assert told.gsma_code
    assert office.has("wanjiku", "otieno", "achieng") == before


async def test_only_money_that_moved_and_may_come_back_does(office: Office) -> None:
    await office.leader.pay(1, pin="1357")  # refused
    await office.leader.pay(2, kind=payments_pb2.PAYMENT_KIND_BUY_AIRTIME, payee="0712000003", amount_minor=5_000)
    for number, original in ((11, 1), (12, 2)):
        assert (await office.take_back(number, original, WANJIKU)).status_name == "original_is_not_reversible"
        assert (await office.propose(number + 10, original)).status_name == "original_is_not_reversible"


async def test_so_many_and_no_more(office: Office) -> None:
    """Who gives back cents, or asks for them, leaves some for the others."""
    await office.send(1)
    numbers = iter(range(100, 1_000))
    for count, take in (
        (BY_PAYEE_MAX, lambda: office.take_back(next(numbers), 1, OTIENO, 10)),
        (BY_PAYER_MAX - BY_PAYEE_MAX, lambda: office.take_back(next(numbers), 1, WANJIKU, 10)),
        (REVERSALS_OF_A_PAYMENT_MAX - BY_PAYER_MAX, lambda: office.propose(next(numbers), 1, 10)),
    ):
        for _ in range(count):
            assert (await take()).gsma_code == ""
        assert (await take()).status_name == "reversals_exceed_original"


# --- operators --------------------------------------------------------------------------------------------------------


async def test_two_operators_take_it_back_with_the_fee(office: Office) -> None:
    await office.send(1)
    told = await office.propose(2, 1, return_fee=True)
    assert (told.status_name, told.payer_balance_minor, told.payer_available_minor) == ("reversal_is_reserved", 0, 0)
    assert office.has("otieno", "fees", "excise") == [1_000_000, 0, 0]
    waiting = await office.stub.ListReversals(review_pb2.ListReversalsRequest(), timeout=10)
    (one,) = waiting.reversals
    assert (waiting.waiting_total, one.maker, one.amount_minor, one.currency) == (1, "amina", 100_000, "KES")
    assert (one.original_payment_id, one.receiver.name, one.payer.name) == (raw(1), "Otieno", "Wanjiku")
    with pytest.raises(grpc.aio.AioRpcError, match="approver: must not be who proposed"):
        await office.decide(2, approver="amina")
    first = await office.decide(2)
    assert (first.status_name, first.state, first.duplicate) == ("ok", review_pb2.REVIEW_STATE_RELEASED, False)
    assert (await office.decide(2)).duplicate
    other = await office.decide(2, REFUSE)
    assert (other.status_name, other.state) == ("id_used_for_another_transfer", review_pb2.REVIEW_STATE_RELEASED)
    assert office.has("wanjiku", "otieno", "fees", "excise") == [1_000_000, 1_000_000, 0, 0]
    assert not (await office.stub.ListReversals(review_pb2.ListReversalsRequest(), timeout=10)).reversals
    assert (await office.propose(2, 1, return_fee=True)).duplicate
    assert (await office.propose(2, 1)).status_name == "payment_id_used_for_another_payment"


async def test_a_refused_proposal_leaves_everything_and_may_come_again(office: Office) -> None:
    await office.send(1)
    before = office.has("wanjiku", "otieno")
    await office.propose(2, 1)
    assert (await office.decide(2, REFUSE)).state == review_pb2.REVIEW_STATE_REFUSED
    assert office.has("wanjiku", "otieno") == before
    assert (await office.propose(3, 1, 40_000)).status_name == "reversal_is_reserved"
    assert (await office.propose(4, 1, 60_001)).status_name == "reversals_exceed_original"
    assert (await office.propose(5, 1, 60_000, return_fee=True)).status_name == "reversals_exceed_original"


async def test_the_fee_goes_back_however_often_somebody_has_tried(office: Office) -> None:
    """Nobody answered the payer, somebody refused an operator; only what is taken of it counts."""
    await office.send(1)
    await office.take_back(2, 1, WANJIKU)
    office.later(RESERVED_S + 1)
    assert (await office.propose(3, 1, return_fee=True)).status_name == "reversal_is_reserved"
    assert (await office.propose(4, 1, return_fee=True)).status_name == "reversals_exceed_original"
    await office.decide(3, REFUSE)
    assert (await office.propose(5, 1, return_fee=True)).status_name == "reversal_is_reserved"
    assert (await office.decide(5)).status_name == "ok"
    everybody = ("wanjiku", "otieno", "fees", "excise")
    assert office.has(*everybody) == [1_000_000, 1_000_000, 0, 0]
    assert (await office.propose(6, 1, return_fee=True)).status_name == "reversals_exceed_original"
    assert office.has(*everybody) == [1_000_000, 1_000_000, 0, 0]


async def test_the_fee_goes_back_with_what_the_receiver_still_has(office: Office) -> None:
    await office.send(1)
    await office.leader.pay(2, payer_msisdn=OTIENO, payee=ACHIENG, amount_minor=1_000_000)
    before, fee_minor = office.has("wanjiku")[0], 1_000_000 - 100_000 - office.has("wanjiku")[0]
    assert (await office.propose(3, 1, return_fee=True)).amount_minor == 91_000
    assert (await office.decide(3)).status_name == "ok"
    assert (office.has("wanjiku"), fee_minor > 0) == ([before + 91_000 + fee_minor], True)
    office.node.fund(office.people["otieno"], 50_000, office.people["issuance"])
    assert (await office.propose(4, 1, return_fee=True)).status_name == "reversals_exceed_original"
    assert (await office.propose(5, 1)).amount_minor == 9_000


async def test_the_fee_goes_back_once_revenue_has_it_again(office: Office) -> None:
    await office.send(1)
    fees_minor = office.has("fees")[0]
    office.node.fund(office.people["issuance"], fees_minor, office.people["fees"])  # swept to the bank
    assert (await office.propose(2, 1, return_fee=True)).transfer_status_name == "debits_exceed_credits"
    office.node.fund(office.people["fees"], fees_minor, office.people["issuance"])
    assert (await office.propose(3, 1, return_fee=True)).status_name == "reversal_is_reserved"


@pytest.mark.parametrize(
    ("call", "changes", "complaint"),
    [
        ("propose", {"maker": ""}, "maker: must be 1 to 20 printable bytes"),
        ("propose", {"maker": "x" * 21}, "maker: must be 1 to 20 printable bytes"),
        ("propose", {"payment_id": b""}, "payment_id: must be 16 bytes"),
        ("propose", {"payment_id": bytes(16)}, "payment_id: must not be zero"),
        ("propose", {"original_payment_id": b"1"}, "original_payment_id: must be 16 bytes"),
        ("decide", {"approver": "\n"}, "approver: must be 1 to 20 printable bytes"),
        ("decide", {"verdict": 0}, "verdict: must be release or refuse"),
        ("decide", {"payment_id": raw(99)}, "payment_id: must be the ID of a reversal that reserved money"),
    ],
)
async def test_bad_input_names_the_field(office: Office, call: str, changes: dict[str, Any], complaint: str) -> None:
    await office.send(1)
    await office.take_back(2, 1, WANJIKU)
    fields: dict[str, Any] = {"payment_id": raw(3), "original_payment_id": raw(1), "maker": "amina"}
    request: Any = review_pb2.ProposeReversalRequest(**(fields | changes)) if call == "propose" else None
    if request is None:
        fields = {"payment_id": raw(2), "verdict": RELEASE, "approver": "baraka"}
        request = review_pb2.DecideReversalRequest(**(fields | changes))
    method = office.stub.ProposeReversal if call == "propose" else office.stub.DecideReversal
    with pytest.raises(grpc.aio.AioRpcError, match=complaint) as caught:
        await method(request, timeout=10)
    assert caught.value.code() is grpc.StatusCode.INVALID_ARGUMENT


async def test_a_payment_that_has_the_id_of_a_reversal_takes_nothing_of_the_original(office: Office) -> None:
    """Ids of payments are chosen by who makes them: a swindler must not keep the money by it."""
    await office.send(1)
    taken = derived_id(1, "reversal")
    assert (await office.leader.pay(taken, payer_msisdn=OTIENO, payee=ACHIENG, amount_minor=100_000)).gsma_code == ""
    assert (await office.take_back(2, 1, WANJIKU)).amount_minor == 100_000
    assert (await office.take_back(3, 2, OTIENO)).status_name == "ok"


async def test_two_operators_decide_after_the_ledger_has_refused_one(office: Office) -> None:
    """The leg that ends it had an id that was used: here by hand, for nothing else refuses an end."""
    await office.send(1)
    await office.propose(2, 1)
    used = Leg(office.people["otieno"], office.people["achieng"], 10**9, TransferCode.PRINCIPAL, 404,
               transfer_id=derived_id(2, "end"))  # fmt: skip
    assert (await office.leader.admission.submit(transfers=pack_chain(9, [used]))).replies["status"].all()
    assert (await office.decide(2)).status_name == "ok"
    assert (await office.decide(2)).duplicate
    other = await office.decide(2, REFUSE)
    assert (other.status_name, other.state) == ("id_used_for_another_transfer", review_pb2.REVIEW_STATE_RELEASED)
    assert office.has("otieno") == [1_000_000]


# --- races ------------------------------------------------------------------------------------------------------------


async def test_a_reversal_and_the_receivers_cash_out_in_one_moment(office: Office) -> None:
    """Whoever comes first in the log has the money; the other one is told why not, and no shilling is made."""
    await office.send(1, 900_000)
    total = sum(office.has("wanjiku", "otieno", "agent", "fees", "excise", "commissions"))
    out = {"kind": payments_pb2.PAYMENT_KIND_CASH_OUT, "payer_msisdn": OTIENO, "payee": "20001"}
    cashed, asked = await asyncio.gather(
        office.leader.pay(2, amount_minor=1_500_000, **out), office.take_back(3, 1, WANJIKU)
    )
    assert (cashed.status_name, asked.status_name) == ("ok", "receiver_has_not_the_money")
    assert asked.transfer_status_name == "debits_exceed_credits"  # the ledger said so, the leader had seen enough
    assert sum(office.has("wanjiku", "otieno", "agent", "fees", "excise", "commissions")) == total
    asked, cashed = await asyncio.gather(
        office.take_back(4, 1, WANJIKU, 300_000), office.leader.pay(5, amount_minor=350_000, **out)
    )
    assert (asked.status_name, cashed.status_name) == ("reversal_is_reserved", "insufficient_funds")


async def test_two_leaders_reverse_the_same_payment(office: Office) -> None:
    """The second had not seen the first: the ledger refuses the number that is taken."""
    await office.send(1)
    other = Office.__new__(Office)
    other.node, other.people, other.leader = office.node, office.people, Leader(office.node)
    office.node.immediate = False
    first = asyncio.ensure_future(office.take_back(2, 1, OTIENO, 90_000))
    second = asyncio.ensure_future(other.take_back(3, 1, OTIENO, 80_000))
    while len(office.node.waiting) < 2:
        await asyncio.sleep(0)
    office.node.apply_next()
    office.node.apply_next()
    assert ((await first).status_name, (await second).status_name) == ("ok", "another_reversal_came_between")
    assert office.has("otieno") == [1_010_000]
    again = asyncio.ensure_future(office.take_back(3, 1, OTIENO, 80_000))
    assert (await again).status_name == "another_reversal_came_between"


async def test_an_unknown_outcome_is_found_under_its_id(office: Office) -> None:
    await office.send(1)
    office.node.immediate = False
    asked = asyncio.ensure_future(office.take_back(2, 1, WANJIKU))
    while not office.node.waiting:
        await asyncio.sleep(0)
    office.node.lose_next(but_apply=True)
    with pytest.raises(Exception, match="retry with the same ID"):
        await asked
    office.node.immediate = True
    again = await office.take_back(2, 1, WANJIKU)
    assert (again.status_name, again.duplicate, again.payer_available_minor) == (
        "reversal_is_reserved", True, office.has("wanjiku")[0],
    )  # fmt: skip
    assert office.leader.now_ns == START_NS


# --- deposits and salaries to a wrong number --------------------------------------------------------------------------

AT_AGENT = {"kind": payments_pb2.PAYMENT_KIND_CASH_IN, "payer_msisdn": "", "payer": "20001"}
TOWN = ("agent", "otieno", "commissions")


async def deposit(office: Office, number: int, amount_minor: int = 300_000) -> int:
    """The agent's commission."""
    told = await office.leader.pay(number, amount_minor=amount_minor, **AT_AGENT)
    assert told.status_name == "ok"
    return int(told.commission_minor)


@pytest.mark.parametrize("who", ["receiver", "agent", "operator"])
async def test_a_deposit_to_a_wrong_number_goes_back_and_its_commission_too(office: Office, who: str) -> None:
    before = office.has(*TOWN)
    assert await deposit(office, 1) > 0
    paid = office.has(*TOWN)
    if who == "receiver":
        told = await office.take_back(2, 1, OTIENO)
        assert (told.status_name, told.payer_available_minor, told.commission_minor) == ("ok", before[1], 0)
    else:
        asks = office.take_back(2, 1, "", payer="20001") if who == "agent" else office.propose(2, 1)
        assert (await asks).status_name == "reversal_is_reserved"
        assert office.has("agent", "otieno") != paid[:2]
        assert office.has("commissions") == paid[2:]  # nothing moves before somebody else has agreed
        agreed = await (office.take_back(3, 2, OTIENO) if who == "agent" else office.decide(2))
        assert agreed.status_name == "ok"
    assert office.has(*TOWN) == before
    office.node.assert_balanced()


async def test_the_receiver_of_a_deposit_who_says_nothing_keeps_it(office: Office) -> None:
    """Who has handed out no cash and asks for it must not get it alone."""
    await deposit(office, 1)
    paid = office.has(*TOWN)
    assert (await office.take_back(2, 1, "", payer="20001")).status_name == "reversal_is_reserved"
    assert (await office.take_back(3, 2, "", payer="20001")).status_name == "original_is_not_reversible"
    assert office.has("otieno") == [1_000_000]
    assert (await office.decide(2, REFUSE)).status_name == "ok"
    assert office.has(*TOWN) == paid


@pytest.mark.parametrize("parts", [[1] * 20 + [299_980], [100_000] * 3, [299_999, 1], [7, 150_000, 11, 149_982]])
async def test_nobody_gains_by_giving_a_deposit_back_in_parts(office: Office, parts: list[int]) -> None:
    before = office.has(*TOWN)
    commission_minor = await deposit(office, 1)
    given_minor = 0
    for number, amount_minor in enumerate(parts, 2):
        assert (await office.take_back(number, 1, OTIENO, amount_minor)).status_name == "ok"
        given_minor += amount_minor
        kept_minor = office.has("agent")[0] - before[0] + 300_000 - given_minor
        assert kept_minor == commission_minor * (300_000 - given_minor) // 300_000
    assert office.has(*TOWN) == before


async def test_an_agent_without_float_for_the_commission_is_told_so(office: Office) -> None:
    await deposit(office, 1)
    agent = office.people["agent"]
    office.node.fund(office.people["issuance"], available_minor(office.node, agent), agent)
    assert (await office.take_back(2, 1, "", payer="20001")).status_name == "agent_has_not_enough_float"
    assert (await office.take_back(3, 1, OTIENO)).status_name == "ok"  # the principal comes first


async def test_a_deposit_of_yesterday_is_no_free_withdrawal(office: Office) -> None:
    await deposit(office, 1)
    office.later(WINDOW_S + 5)
    assert (await office.take_back(2, 1, OTIENO)).status_name == "reversal_window_is_over"
    assert (await office.propose(3, 1)).status_name == "reversal_is_reserved"


async def test_float_and_pay_outs_to_a_wrong_number_are_asked_back(office: Office) -> None:
    office.node.set_pin(office.people["till"], PIN)
    office.node.fund(office.people["till"], 500_000, office.people["issuance"])
    for number, payer, kind, payee in (
        (1, "20001", payments_pb2.PAYMENT_KIND_AGENT_FLOAT, "20002"),
        (2, "123456", payments_pb2.PAYMENT_KIND_MERCHANT_PAYOUT, OTIENO),
    ):
        paid = await office.leader.pay(number, kind=kind, payer_msisdn="", payer=payer, payee=payee)
        assert paid.status_name == "ok"
        assert (await office.take_back(number + 10, number, "", payer=payer)).status_name == "reversal_is_reserved"


# --- limits -----------------------------------------------------------------------------------------------------------

TIERS = b'[[tier]]\nnumber = 1\nname = "T"\ncurrency = "KES"\nutc_offset_minutes = 180\nday = 500000\n'


@pytest.mark.parametrize(("has_tier", "hour", "day"), [(True, 20, 21_001), (True, 21, 21_002), (False, 21, 0)])
async def test_a_reversal_names_the_day_on_which_the_original_counted(
    office: Office, *, has_tier: bool, hour: int, day: int
) -> None:
    """The ledger takes it off that day's sums. In Nairobi it is tomorrow from 21:00 UTC."""
    office.node.command(put_document=raft_pb2.PutDocument(kind="tiers", key="tiers", body=TIERS, author="amina"))
    office.node.command(set_tier=raft_pb2.SetTier(account_number=office.people["wanjiku"], tier=int(has_tier)))
    office.leader.now_ns = (21_000 * 86_400 + hour * 3_600) * SECOND_NS
    await office.send(1)
    office.later(36 * 3_600)
    asked = [await office.propose(2, 1, 60_000, return_fee=False), await office.take_back(3, 1, OTIENO)]
    assert [one.gsma_code for one in asked] == ["", ""]
    for number in range(2):
        transfer = office.node.store.lookup_transfer(derived_id(1, "reversal", number))
        assert transfer is not None
        assert int(transfer.record["reference"]) == day


async def test_a_frozen_receivers_money_can_be_taken_back_and_not_given_away(office: Office) -> None:
    """Staff freeze a swindler first. An accomplice who once paid something must not get the victims' money by it."""
    office.node.put_rules()
    await office.send(1)
    office.node.set_flags(office.people["otieno"], AccountFlag.FROZEN | AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS)
    assert (await office.take_back(2, 1, OTIENO)).status_name == "payer_frozen"
    assert (await office.take_back(3, 1, WANJIKU)).status_name == "reversal_is_reserved"
    assert (await office.take_back(4, 3, OTIENO)).status_name == "payer_frozen"
    before = office.has("wanjiku")[0]
    assert (await office.decide(3)).status_name == "ok"
    assert office.has("wanjiku")[0] == before + 100_000


async def test_what_came_back_may_be_sent_again_on_the_same_day(office: Office) -> None:
    """Nearly the day's limit goes to a wrong number, and comes back."""
    office.node.put_rules()
    tier = b'[[tier]]\nnumber = 1\nname = "n"\ncurrency = "KES"\nutc_offset_minutes = 180\nday = 1_000\n'
    office.node.command(put_document=raft_pb2.PutDocument(kind="tiers", key="tiers", body=tier, author="amina"))
    office.node.command(set_tier=raft_pb2.SetTier(account_number=office.people["wanjiku"], tier=1))
    await office.send(1, 80_000)
    assert (await office.leader.pay(2, amount_minor=80_000)).status_name == "day_limit_exceeded"
    assert (await office.take_back(3, 1, OTIENO)).status_name == "ok"
    await office.send(4, 80_000)
    assert (await office.leader.pay(5, amount_minor=80_000)).status_name == "day_limit_exceeded"
