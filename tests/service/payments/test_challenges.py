"""Challenged payments at the leader: asked once, answered once, whatever comes twice, late or to a new leader."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import numpy as np
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from kibubu.feed.v1 import feed_pb2
from kibubu.payments.v1 import payments_pb2

from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.features import FEATURE_NAMES
from node.ledger.records import answered_id
from node.ledger.statuses import Answer, FraudDecision, PaymentStatus, Question
from node.outputs.feed.events import FeedReader
from node.payments.challenges import ANSWER_S, evaluate_answer, question_for
from node.products.fraud_review.rules.labels import Labels
from node.products.fraud_review.rules.queue import ReviewQueue
from node.products.fraud_review.rules.verdicts import Opinion, Verdicts
from node.products.reversals.orders import propose_reversal
from node.products.reversals.rules import pending_reversals
from node.service.fraud.client import Scores
from node.service.fraud.rules import NO_LISTS, FraudRules, Listed, Rule
from node.service.fraud.thresholds import Thresholds
from node.service.payments.history import id_of
from node.service.payments.pipeline import PaymentPipeline
from node.service.payments.stages.intake import order_of
from node.service.payments.stages.outcome import refusal
from node.service.payments.stops import PaymentStops
from node.service.payments.stored import StoredPayments
from node.service.rpc.errors import InvalidRequestError
from node.storage.books.ledger_store import StoredPayment
from node.storage.tariff_files import load_tariffs
from node.warm_up import warm_up
from tests.service.leader import SENT, Leader, available_minor
from tests.service.one_node import PIN, OneNode

SECOND_NS = 1_000_000_000
NEW_PAYEE, LAST_IN, DRAINED, KIND = (
    FEATURE_NAMES.index(name) + 1 for name in ("payee_is_new", "amount_to_last_in", "drained_share_1h", "kind")
)
REST = ("wanjiku", "otieno", "fees", "excise")
pytestmark = pytest.mark.timeout(400)  # a busy machine compiles the kernels for minutes, once


class Sidecar:
    """Would ask about everything, for the reasons given; what it says can be changed between calls."""

    def __init__(self) -> None:
        self.reasons, self.decision, self.asks = [NEW_PAYEE, 0, 0], FraudDecision.ALLOW, 1

    async def score(self, rows: Any, meanwhile: Callable[[], None], ledgers=()) -> Scores | None:
        meanwhile()
        n = len(rows)
        return Scores(
            np.full(n, 0.04, np.float32), np.tile(np.array(self.reasons, np.uint8), (n, 1)),
            np.full(n, self.decision, np.uint8), 7, 3, challenges=np.full(n, self.asks, np.uint8),
        )  # fmt: skip


class Asking(Leader):
    """A leader whose sidecar asks. A second one over the same node is the next leader."""

    def __init__(
        self, node: OneNode, *, thresholds: Thresholds | None = None, rules: FraudRules = NO_LISTS, stop_s: int = 0
    ) -> None:
        super().__init__(node, stop_s=stop_s)
        self.sidecar, self.rules, self.thresholds = Sidecar(), rules, thresholds or Thresholds()
        self.pipeline = PaymentPipeline(
            self.view, self.admission, self.sidecar, self.metrics, unscored_allow_max_minor=100_000,  # type: ignore[arg-type]
            rules=lambda: self.rules, thresholds=lambda: self.thresholds,
        )  # fmt: skip

    async def answer(self, number: int, answer: str, **changes: Any) -> payments_pb2.Outcome:
        order = order_of(self.view, number, payments_pb2.Payment(**(SENT | changes)), "", answer)
        return refusal(order) if isinstance(order, PaymentStatus) else await self.pipeline.decide(order, "")


@pytest.fixture(scope="module", autouse=True)
def _compiled() -> None:
    warm_up()  # no payment waits for a compiler until its outcome is unknown


@pytest.fixture
def people(node: OneNode) -> dict[str, int]:
    return node.people()


@pytest.fixture
async def leader(node: OneNode, people: dict[str, int]) -> Asking:
    return Asking(node)


def money(node: OneNode, people: dict[str, int]) -> list[int]:
    return [available_minor(node, people[name]) for name in REST]


BEFORE, AFTER = [1_000_000, 1_000_000, 0, 0], [949_300, 1_050_000, 609, 91]


async def test_answer_does_not_debit_the_next_holder_of_the_number(node: OneNode, leader: Asking, people) -> None:
    assert (await leader.pay(1)).status_name == "payment_challenged"
    phone = leader.view.parties.handle_of(people["wanjiku"], "msisdn")
    node.command(remove_handle={"account_number": people["wanjiku"], "handle": {"key": "msisdn", "value": phone}})
    node.fund(node.account("msisdn", phone, pin="8642"), 1_000_000, people["issuance"])
    assert ((await leader.answer(1, "2")).status_name, money(node, people)) == ("payer_not_found", BEFORE)


async def test_right_answer_is_recorded_after_scoring_was_switched_off(node: OneNode, leader: Asking) -> None:
    assert (await leader.pay(1)).status_name == "payment_challenged"
    leader.pipeline = Leader(node).pipeline
    paid = await leader.answer(1, "2")
    assert (paid.status_name, paid.decision) == ("ok", FraudDecision.ALLOW_ANSWERED)


async def test_asked_first_then_paid_under_the_same_id(node: OneNode, people: dict[str, int], leader: Asking) -> None:
    asked = await leader.pay(1)
    assert (asked.status_name, asked.decision, asked.question) == (
        "payment_challenged", FraudDecision.CHALLENGE, payments_pb2.QUESTION_STRANGER,
    )  # fmt: skip
    assert asked.answer_by_time_ns == asked.timestamp_ns + ANSWER_S * SECOND_NS
    assert asked.gsma_code
    assert not asked.receipt
    assert money(node, people) == BEFORE
    again = await leader.pay(1)
    assert (again.status_name, again.question, again.duplicate) == ("payment_challenged", asked.question, True)
    paid = await leader.answer(1, "2")
    assert (paid.status_name, paid.decision, paid.score_ppm, paid.model_version) == (
        "ok", FraudDecision.ALLOW_ANSWERED, 40_000, "00000007",
    )  # fmt: skip
    assert paid.question == payments_pb2.QUESTION_UNSPECIFIED
    assert money(node, people) == AFTER
    found = StoredPayments(leader.view).lookup(1)
    assert (found.payment.payment_id, found.outcome.status_name) == ((1).to_bytes(16, "big"), "ok")
    assert found.outcome.receipt == paid.receipt
    stored = node.store.lookup_payment(1)
    assert stored is not None
    assert stored.record["question"] == Question.STRANGER
    assert stored.record["answer"] == Answer.RIGHT
    assert stored.record["thresholds_version"] == 3
    assert leader.metrics.fraud_answers.labels("stranger", "right")._value.get() == 1


async def test_the_first_answer_counts_however_often_and_whatever_comes_after(
    node: OneNode, people: dict[str, int], leader: Asking
) -> None:
    await leader.pay(1)
    first, *others = await asyncio.gather(*(leader.answer(1, "2") for _ in range(5)))
    assert [one.status_name for one in (first, *others)] == ["ok"] * 5
    assert [one.duplicate for one in others] == [True] * 4
    assert len({one.receipt for one in (first, *others)}) == 1
    later = [await leader.answer(1, "1"), await leader.pay(1), await leader.answer(1, "9")]
    assert [(one.status_name, one.duplicate) for one in later] == [("ok", True)] * 3
    assert money(node, people) == AFTER


async def test_another_leader_knows_the_question_and_the_answer(
    node: OneNode, people: dict[str, int], leader: Asking
) -> None:
    await leader.pay(1)
    second, third = Asking(node), Asking(node)
    assert (await second.answer(1, "2")).status_name == "ok"
    told = await third.answer(1, "2")
    assert (told.status_name, told.duplicate) == ("ok", True)
    assert money(node, people) == AFTER


WRONG = [
    (NEW_PAYEE, "1", FraudDecision.REFUSE_ANSWERED, "refused_by_fraud_check", Answer.YES),
    (NEW_PAYEE, "9", FraudDecision.HOLD_ANSWERED, "held_for_review", Answer.WAIT),
    (LAST_IN, "1", FraudDecision.REFUSE_ANSWERED, "refused_by_fraud_check", Answer.YES),
    (KIND, "003", FraudDecision.HOLD_ANSWERED, "held_for_review", Answer.WRONG),
    (KIND, "002", FraudDecision.ALLOW_ANSWERED, "ok", Answer.RIGHT),
]


@pytest.mark.parametrize(("reason", "answer", "decision", "status", "worth_"), WRONG)
async def test_what_follows_from_an_answer(
    node: OneNode, people: dict[str, int], leader: Asking, reason: int, answer: str, decision: FraudDecision,
    status: str, worth_: Answer,
) -> None:  # fmt: skip
    leader.sidecar.reasons = [reason, 0, 0]
    await leader.pay(1)
    outcome = await leader.answer(1, answer)
    assert (outcome.status_name, outcome.decision) == (status, decision)
    stored = node.store.lookup_payment(1)
    assert stored is not None
    assert stored.record["answer"] == worth_
    if status == "refused_by_fraud_check":
        assert money(node, people) == BEFORE
    if status == "held_for_review":
        assert money(node, people) == [949_300, 1_000_000, 0, 0]


async def test_the_balance_is_told_to_the_same_answer_only_as_long_as_it_may_come(
    node: OneNode, people: dict[str, int], leader: Asking
) -> None:
    """No PIN comes with an answer, so hours later anybody could send it who has seen the id."""
    await leader.pay(1)
    told = [await leader.answer(1, "2") for _ in range(2)]
    assert [one.payer_balance_minor for one in told] == [949_300, 949_300]
    leader.now_ns += (ANSWER_S + 1) * SECOND_NS
    later = await leader.answer(1, "2")
    assert (later.status_name, later.payer_balance_minor) == ("ok", 0)


@pytest.mark.parametrize(("answer", "status"), [("2", "ok"), ("9", "refused_by_fraud_check")])
async def test_at_a_counter_nobody_waits_for_an_analyst(
    node: OneNode, people: dict[str, int], leader: Asking, answer: str, status: str
) -> None:
    shop: Any = {"kind": payments_pb2.PAYMENT_KIND_PAY_TILL, "payee": "123456"}
    assert (await leader.pay(1, **shop)).status_name == "payment_challenged"
    assert (await leader.answer(1, answer, **shop)).status_name == status
    assert node.store.columns[people["wanjiku"], Column.DEBITS_PENDING] == 0


async def test_the_document_says_what_follows(node: OneNode, people: dict[str, int]) -> None:
    leader = Asking(node, thresholds=Thresholds(challenge_yes="hold", challenge_wrong="refuse"))
    await leader.pay(1)
    assert (await leader.answer(1, "1")).status_name == "held_for_review"
    leader.sidecar.reasons = [KIND, 0, 0]
    await leader.pay(2)
    assert (await leader.answer(2, "999")).status_name == "refused_by_fraud_check"


async def test_yes_is_a_customers_report(node: OneNode, people: dict[str, int], leader: Asking) -> None:
    await leader.pay(1)
    assert node.store.document("fraud_label", f"{1:032x}") is None
    await leader.answer(1, "1")
    label = node.store.document("fraud_label", f"{1:032x}")
    assert label is not None
    assert label.author == "customer"
    assert b'source = "customer_report"' in label.body
    assert b'label = "fraud"' in label.body


async def test_who_was_paid_lately_is_no_secret(node: OneNode, people: dict[str, int], leader: Asking) -> None:
    leader.sidecar.reasons = [DRAINED, KIND, 0]
    first = await leader.pay(1)
    assert first.question == payments_pb2.QUESTION_RECEIVER_DIGITS
    await leader.answer(1, "002")
    node.account("msisdn", "254712000077", name="Another")
    assert (await leader.pay(2, payee="254712000077")).question == payments_pb2.QUESTION_RECEIVER_DIGITS


async def test_an_analyst_finds_it_under_the_payments_id_and_decides(
    node: OneNode, people: dict[str, int], leader: Asking
) -> None:
    await leader.pay(1)
    await leader.answer(1, "9")
    view = ReviewQueue(node.store, load_tariffs(), Thresholds)
    (waiting,), total = await view.waiting(10)
    assert (waiting.payment_id, total) == ((1).to_bytes(16, "big"), 1)
    assert (waiting.question, waiting.answer) == (payments_pb2.QUESTION_STRANGER, Answer.WAIT)
    held = view.held(1)
    assert isinstance(held, StoredPayment)
    pipeline = Verdicts(node.store, leader.admission, Thresholds)
    decided = await pipeline.decide(held, id_of(held), Opinion("wanja", "release", ""))
    assert decided.reply is not None
    assert not int(decided.reply["status"])
    assert money(node, people) == AFTER
    assert StoredPayments(leader.view).lookup(1).end == payments_pb2.PAYMENT_END_POSTED
    (label,), _ = Labels(node.store, view).page("review:" + "0" * 32, 10, 0)
    assert (label.payment_id, label.is_fraud, label.source) == ((1).to_bytes(16, "big"), False, "verdict")


async def test_an_analysts_verdict_stands_above_the_answer(node: OneNode, people: dict[str, int]) -> None:
    leader = Asking(node, thresholds=Thresholds(challenge_yes="hold"))
    await leader.pay(1)
    await leader.answer(1, "1")
    view = ReviewQueue(node.store, load_tariffs(), Thresholds)
    (label,), _ = Labels(node.store, view).page("", 10, 0)
    assert (label.payment_id, label.is_fraud, label.source, label.author, label.decision) == (
        (1).to_bytes(16, "big"), True, "customer_report", "customer", FraudDecision.HOLD_ANSWERED,
    )  # fmt: skip
    held = view.held(1)
    assert isinstance(held, StoredPayment)
    pipeline = Verdicts(node.store, leader.admission, Thresholds)
    await pipeline.decide(held, id_of(held), Opinion("wanja", "release", ""))
    assert Labels(node.store, view).page("", 10, 0)[0] == []
    (label,), _ = Labels(node.store, view).page("review:" + "0" * 32, 10, 0)
    assert (label.payment_id, label.is_fraud) == ((1).to_bytes(16, "big"), False)


async def test_the_feed_tells_question_and_end_under_one_id(
    node: OneNode, people: dict[str, int], leader: Asking
) -> None:
    await leader.pay(1)
    await leader.answer(1, "2")
    page = FeedReader(node.store, leader.view).read(1, 0, node.store.applied_position, payments=True, transfers=False)
    told = [event.payment for event in page.events]
    assert [one.state for one in told] == [feed_pb2.PAYMENT_STATE_CHALLENGED, feed_pb2.PAYMENT_STATE_DONE]
    assert {one.payment.payment_id for one in told} == {(1).to_bytes(16, "big")}
    assert [one.outcome.decision for one in told] == [FraudDecision.CHALLENGE, FraudDecision.ALLOW_ANSWERED]
    assert not any(one.outcome.duplicate for one in told)


async def test_an_answered_payment_goes_back_once_whoever_takes_it_back(
    node: OneNode, people: dict[str, int], leader: Asking
) -> None:
    """The operator, the payer and the receiver each take it back; all of them count the same numbers."""
    await leader.pay(1)
    await leader.answer(1, "2")
    proposal = propose_reversal(leader.view, 2, 1, 30_000, b"amina", return_fee=False)
    assert not isinstance(proposal, PaymentStatus)
    assert (await leader.pipeline.decide(proposal, "")).status_name == "reversal_is_reserved"
    back = {"kind": payments_pb2.PAYMENT_KIND_REVERSAL, "payee": "", "original_payment_id": (1).to_bytes(16, "big")}
    leader.sidecar.asks = 0
    too_much = await leader.pay(3, **(back | {"amount_minor": 20_001, "payer_msisdn": "254712000002"}))
    assert too_much.status_name == "reversals_exceed_original"
    assert (await leader.pay(4, **(back | {"amount_minor": 20_000}))).status_name == "reversal_is_reserved"
    last = await leader.pay(5, **(back | {"amount_minor": 1, "payer_msisdn": "254712000002"}))
    assert last.status_name == "reversals_exceed_original"
    again = propose_reversal(leader.view, 6, 1, 1, b"amina", return_fee=False)
    assert not isinstance(again, PaymentStatus)
    assert (await leader.pipeline.decide(again, "")).status_name == "reversals_exceed_original"
    assert money(node, people)[:2] == [949_300, 1_000_000]


async def test_what_is_about_an_answered_payment_names_it_as_its_payer_knows_it(
    node: OneNode, people: dict[str, int], leader: Asking
) -> None:
    await leader.pay(1)
    await leader.answer(1, "2")
    back = {"kind": payments_pb2.PAYMENT_KIND_REVERSAL, "payee": "", "original_payment_id": (1).to_bytes(16, "big")}
    await leader.pay(2, **(back | {"amount_minor": 0}))
    assert StoredPayments(leader.view).lookup(2).payment.original_payment_id == (1).to_bytes(16, "big")
    (waiting,), _ = pending_reversals(node.store, 10)
    assert waiting.original_payment_id == (1).to_bytes(16, "big")


async def test_an_answered_send_is_stopped_by_the_id_that_its_payer_knows(
    node: OneNode, people: dict[str, int]
) -> None:
    leader = Asking(node, stop_s=15)
    await leader.pay(1)
    assert (await leader.answer(1, "2")).status_name == "may_still_be_stopped"
    (listed,) = PaymentStops(leader.view).of_customer("KES", "254712000001")
    assert listed.payment_id == (1).to_bytes(16, "big")
    request = payments_pb2.StopPaymentRequest(
        payer_msisdn="254712000001", currency="KES", payment_id=listed.payment_id
    )  # fmt: skip
    stopped = await PaymentStops(leader.view).stop(request, leader.admission)
    assert (stopped.status_name, stopped.payment.payment_id) == ("ok", listed.payment_id)
    assert money(node, people) == BEFORE
    told = await leader.answer(1, "2")
    assert (told.status_name, told.duplicate) == ("may_still_be_stopped", True)
    assert StoredPayments(leader.view).lookup(1).end == payments_pb2.PAYMENT_END_VOIDED


async def test_an_answer_too_late_pays_nothing(node: OneNode, people: dict[str, int], leader: Asking) -> None:
    await leader.pay(1)
    leader.now_ns += (ANSWER_S + 1) * SECOND_NS
    assert (await leader.answer(1, "2")).status_name == "question_has_expired"
    assert (await leader.pay(1)).status_name == "payment_challenged"
    assert money(node, people) == BEFORE
    assert node.store.lookup_payment(answered_id(1)) is None


async def test_an_answer_in_time_is_still_told_later(node: OneNode, people: dict[str, int], leader: Asking) -> None:
    await leader.pay(1)
    await leader.answer(1, "2")
    leader.now_ns += 10 * ANSWER_S * SECOND_NS
    assert (await leader.answer(1, "2")).status_name == "ok"


async def test_an_answer_to_nothing(node: OneNode, people: dict[str, int], leader: Asking) -> None:
    assert (await leader.answer(1, "2")).status_name == "question_not_asked"
    leader.sidecar.asks = 0
    await leader.pay(2)
    told = await leader.answer(2, "2")
    assert (told.status_name, told.duplicate) == ("ok", True)
    assert money(node, people) == AFTER


async def test_another_content_under_the_id_is_refused(node: OneNode, people: dict[str, int], leader: Asking) -> None:
    await leader.pay(1)
    told = await leader.answer(1, "2", amount_minor=60_000)
    assert told.status_name == "payment_id_used_for_another_payment"
    assert money(node, people) == BEFORE


@pytest.mark.parametrize("answer", ["3", "0", "no", "0712000002", "2 ", "٢"])
async def test_a_malformed_answer_is_not_a_wrong_one(
    node: OneNode, people: dict[str, int], leader: Asking, answer: str
) -> None:
    await leader.pay(1)
    with pytest.raises(InvalidRequestError, match="answer: must be 1 for yes or 2 for no, or 9"):
        await leader.answer(1, answer)
    assert (await leader.answer(1, "2")).status_name == "ok"


async def test_what_happened_meanwhile_counts(node: OneNode, people: dict[str, int], leader: Asking) -> None:
    await leader.pay(1)
    node.set_flags(people["wanjiku"], AccountFlag.PIN_LOCKED)
    assert (await leader.answer(1, "2")).status_name == "pin_locked"
    node.set_flags(people["wanjiku"], AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS)
    await leader.pay(2)
    leader.sidecar.decision, leader.sidecar.asks = FraudDecision.HOLD, 0
    assert (await leader.answer(2, "2")).status_name == "held_for_review"
    leader.sidecar.decision, leader.sidecar.asks = FraudDecision.ALLOW, 1
    await leader.pay(3)
    leader.rules = FraudRules(lists=(Listed("254712000002", Rule.REFUSE_LIST, 1 << 62),))
    assert (await leader.answer(3, "2")).status_name == "refused_by_fraud_check"


async def test_nobody_is_asked_who_is_not_at_a_phone(node: OneNode, people: dict[str, int], leader: Asking) -> None:
    cash_in = {"kind": payments_pb2.PAYMENT_KIND_CASH_IN, "payer_msisdn": "", "payer": "20001"}
    agent = node.account("agent", "20001", kind=AccountKind.AGENT, pin=PIN)
    node.account("system", "KES/commissions", kind=AccountKind.OTHER, flags=0)
    node.fund(agent, 1_000_000, people["issuance"])
    assert (await leader.pay(1, **cash_in)).status_name == "ok"
    allowed = Asking(node, rules=FraudRules(lists=(Listed("254712000002", Rule.ALLOW_LIST, 1 << 62),)))
    assert (await allowed.pay(2)).decision == FraudDecision.ALLOW


async def test_a_wrong_pin_is_asked_nothing(node: OneNode, people: dict[str, int], leader: Asking) -> None:
    assert (await leader.pay(1, pin="1357")).status_name == "pin_wrong"
    assert (await leader.answer(1, "2")).status_name == "pin_wrong"
    assert money(node, people) == BEFORE


@settings(suppress_health_check=[HealthCheck.function_scoped_fixture], deadline=None)
@given(
    reasons=st.lists(st.integers(0, 255), max_size=3),
    receiver=st.text("0123456789", max_size=12),
    recent=st.lists(st.text("0123456789", min_size=9, max_size=12), max_size=4),
    typed=st.integers(0, 999),
)
def test_every_question_can_be_answered_rightly(
    reasons: list[int], receiver: str, recent: list[str], typed: int
) -> None:
    question = question_for(reasons, receiver=receiver)
    right = receiver[-3:] if question is Question.RECEIVER_DIGITS else "2"
    assert evaluate_answer(question, right, numbers=[receiver]) is Answer.RIGHT
    assert all(evaluate_answer(Question.RECENT_DIGITS, one[-3:], numbers=recent) is Answer.RIGHT for one in recent)
    if question is Question.RECEIVER_DIGITS:
        other = f"{typed:03d}"
        assert (evaluate_answer(question, other, numbers=[receiver]) is Answer.RIGHT) == receiver.endswith(other)
