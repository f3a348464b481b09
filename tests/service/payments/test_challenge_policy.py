"""The owner passes in one answer; who has only PIN and phone does not, however often and with whatever amount."""

from __future__ import annotations

import asyncio
import itertools
from typing import Any

import pytest
from kibubu.payments.v1 import payments_pb2
from kibubu.raft.v1 import raft_pb2

from node.ledger import fraud_stops
from node.ledger.columns import Column
from node.ledger.features import HOUR_NS
from node.ledger.fraud_costs import Costs
from node.ledger.statuses import FraudDecision, Question
from node.payments.pin import stored_verifier
from node.products.fraud_review.rules.verdicts import Opinion, Verdicts
from node.service.accounts import customer_records
from node.service.accounts.customer_records import note_of_pin_change
from node.service.fraud.rules import FraudRules
from node.service.fraud.thresholds import Thresholds
from node.service.limits import PROOF_NUMBERS_MAX
from node.service.payments.history import id_of
from node.warm_up import warm_up
from tests.service.one_node import OneNode
from tests.service.payments.test_challenges import Asking
from tests.storage.stores import forged_row

pytestmark = pytest.mark.timeout(400)
OK, HELD, ASKED, REFUSED = "ok", "held_for_review", "payment_challenged", "refused_by_fraud_check"
ID_ENDING, ANOTHER = "678", "254712000003"


class Wanjiku(Asking):
    """Her account has an ID, and the model would rather ask than hold."""

    def __init__(self, node: OneNode) -> None:
        super().__init__(node)
        self.node, self.account, self.ids, self.last = node, node.people()["wanjiku"], itertools.count(1), 0
        node.put_rules()
        customer = customer_records.Customer(
            b"r", "", "W K", customer_records.Identity("passport", "AK345678X", "1990-01-01"), 0, 0
        )
        body = customer_records.CUSTOMER.encode(customer)
        node.command(put_document=raft_pb2.PutDocument(kind="customer", key=str(self.account), body=body, author="a"))
        self.alarm(True)

    def alarm(self, is_on: bool) -> None:
        self.sidecar.decision, self.sidecar.asks = FraudDecision.HOLD if is_on else FraudDecision.ALLOW, int(is_on)

    async def tries(self, answer: str = "", **changes: Any) -> str:
        self.last, changes = next(self.ids), {"question_max": int(Question.ID_DIGITS)} | changes
        outcome = await self.pay(self.last, **changes)
        self.question = outcome.question
        return (await self.answer(self.last, answer, **changes) if answer and outcome.question else outcome).status_name

    async def pays_friends(self, endings: range, amount_minor: int = 10_000) -> None:
        self.alarm(False)
        for ending in endings:
            self.node.account("msisdn", f"254713000{ending}", name="A Friend")
            assert await self.tries(payee=f"254713000{ending}", amount_minor=amount_minor) == OK
        self.alarm(True)

    def gets_a_new_pin(self) -> None:
        forged_row(self.node.store, self.account)[Column.PIN_SET_NS] = self.now_ns
        self.now_ns += HOUR_NS // 60


@pytest.fixture(scope="module", autouse=True)
def _compiled() -> None:
    warm_up()


@pytest.fixture
async def she(node: OneNode) -> Wanjiku:
    return Wanjiku(node)


@pytest.mark.parametrize(("answer", "status"), [(ID_ENDING, OK), ("002", HELD), ("1", REFUSED), ("9", HELD)])
async def test_one_screen_asks_for_the_id_and_warns(she: Wanjiku, answer: str, status: str) -> None:
    assert (await she.tries(answer), she.question) == (status, Question.ID_DIGITS)


async def test_a_question_that_anybody_can_answer_lifts_no_hold(she: Wanjiku) -> None:
    assert await she.tries(question_max=0) == HELD  # an older edge cannot ask for the ID


async def test_hanging_up_and_trying_less_meets_the_question_again(she: Wanjiku) -> None:
    assert await she.tries() == ASKED
    she.alarm(False)
    she.now_ns += 71 * HOUR_NS
    assert await she.tries(amount_minor=1_000) == ASKED
    assert await she.tries(kind=payments_pb2.PAYMENT_KIND_BUY_AIRTIME, payee="0712000001") == OK
    assert await she.tries(ID_ENDING) == OK
    assert await she.tries(payee=ANOTHER) == OK


async def test_a_second_guess_does_not_count_until_a_day_later(she: Wanjiku) -> None:
    assert [await she.tries(), await she.tries("111")] == [ASKED, HELD]
    assert (await Asking(she.node).answer(1, ID_ENDING)).status_name == HELD  # kept open, and to another leader
    she.alarm(False)
    she.now_ns += 23 * HOUR_NS
    assert await she.tries(ID_ENDING, amount_minor=1_000) == HELD
    she.now_ns += 2 * HOUR_NS
    assert [await she.tries(), await she.tries(ID_ENDING)] == [ASKED, OK]


async def test_an_analysts_release_ends_the_doubt(she: Wanjiku) -> None:
    await she.tries("111")
    held = she.node.store.lookup_payment(she.last)
    assert held is not None
    verdicts = Verdicts(she.node.store, she.admission, Thresholds)
    await verdicts.decide(held, id_of(held), Opinion("wanja", "release", ""))
    she.alarm(False)
    assert await she.tries() == OK


@pytest.mark.parametrize(
    ("hours", "changes", "status"),
    [(23, {}, OK), (25, {}, ASKED), (0, {"payee": ANOTHER}, ASKED), (0, {"amount_minor": 200_000}, ASKED)],
)
async def test_what_a_right_answer_spares(she: Wanjiku, hours: int, changes: dict[str, Any], status: str) -> None:
    await she.tries(ID_ENDING)
    she.now_ns += hours * HOUR_NS
    assert await she.tries(**changes) == status


async def test_after_a_new_pin_neither_the_id_nor_an_earlier_answer_lifts_a_hold(she: Wanjiku) -> None:
    await she.tries(ID_ENDING)
    she.now_ns += 2 * HOUR_NS
    she.gets_a_new_pin()
    assert await she.tries(ID_ENDING) == HELD


@pytest.mark.parametrize(
    ("answer", "status"),
    [("101", OK), ("100", HELD), ("200", HELD), ("300", HELD), ("400", HELD)],
    ids=["old friend", "one too many", "primed long ago", "pushed off the menu's list", "primed this week"],
)
async def test_only_a_number_that_no_screen_has_shown_proves_anything(she: Wanjiku, answer: str, status: str) -> None:
    await she.pays_friends(range(100, 101 + PROOF_NUMBERS_MAX))
    await she.pays_friends(range(200, 201), 1_000)
    await she.pays_friends(range(300, 303))
    she.now_ns += 60 * 24 * HOUR_NS
    await she.pays_friends(range(400, 404))
    assert (await she.tries(answer, question_max=0), she.question) == (status, Question.RECENT_DIGITS)


@pytest.mark.parametrize(("setting", "cap_minor", "status"), [("ask", 0, OK), ("hold", 0, HELD), ("ask", 100, HELD)])
async def test_the_cool_down_asks_who_can_prove_it(she: Wanjiku, setting: str, cap_minor: int, status: str) -> None:
    await she.pays_friends(range(100, 104))
    she.now_ns += 60 * 24 * HOUR_NS
    she.gets_a_new_pin()
    she.alarm(False)
    she.rules = FraudRules(pin_cool_down_from_minor=1, cap_minor=cap_minor)
    she.thresholds = Thresholds(pin_cool_down=setting)
    assert (await she.tries("100"), bool(she.question)) == (status, status == OK)
    assert await she.tries(payee=ANOTHER) == status


@pytest.mark.parametrize(("is_watching", "status"), [(False, OK), (True, HELD)])
async def test_the_id_passes_the_cool_down_only_behind_a_model(she: Wanjiku, is_watching: bool, status: str) -> None:
    she.now_ns += 60 * 24 * HOUR_NS
    she.gets_a_new_pin()
    she.alarm(False)
    she.rules, she.thresholds = (
        FraudRules(pin_cool_down_from_minor=1),
        Thresholds(is_watching=is_watching, pin_cool_down="ask"),
    )
    assert (await she.tries(ID_ENDING), bool(she.question)) == (status, status == OK)


@pytest.mark.parametrize(
    ("thresholds", "rules", "asks"),
    [
        (Thresholds(), FraudRules(), True),
        (Thresholds(is_upgraded=True), FraudRules(), False),
        (Thresholds(), FraudRules(pin_cool_down_h=48), False),
        (Thresholds(costs=Costs(challenge_from=1)), FraudRules(), False),
        (Thresholds(is_upgraded=True, pin_cool_down="ask"), FraudRules(pin_cool_down_h=48), True),
    ],
)
async def test_a_cool_down_that_an_operator_counts_on_holds(
    she: Wanjiku, thresholds: Thresholds, rules: FraudRules, asks: bool
) -> None:
    forged_row(she.node.store, she.account)[Column.OVERDRAFT_LIMIT] = 100_000
    she.now_ns += 60 * 24 * HOUR_NS
    she.gets_a_new_pin()
    she.alarm(False)
    she.rules, she.thresholds = rules, thresholds
    assert await she.tries(ID_ENDING, amount_minor=rules.pin_cool_down_from_minor) == (OK if asks else HELD)


@pytest.mark.parametrize(("days", "is_watching", "status"), [(8, False, OK), (6, False, ASKED), (8, True, HELD)])
async def test_the_cool_down_lets_an_old_acquaintance_be_paid(
    she: Wanjiku, days: int, is_watching: bool, status: str
) -> None:
    she.alarm(False)
    await she.tries()
    she.now_ns += days * 24 * HOUR_NS
    she.gets_a_new_pin()
    she.rules = FraudRules(pin_cool_down_from_minor=1)
    she.thresholds = Thresholds(is_watching=is_watching, pin_cool_down="ask")
    assert await she.tries() == status


async def test_changing_the_pin_gets_no_question_that_the_receipts_answer(she: Wanjiku) -> None:
    await she.pays_friends(range(100, 104))
    she.now_ns += 60 * 24 * HOUR_NS
    verifier = stored_verifier(she.node.store.columns[she.account].tolist())
    change = raft_pb2.SetPinVerifier(account_number=she.account, pin_verifier=verifier)
    commands = [raft_pb2.Command(request_id=b"c" * 16, set_pin_verifier=change)]
    await she.admission.submit(commands=[*commands, note_of_pin_change(she.node.store, she.account)])
    assert (await she.tries("100"), she.question) == (HELD, Question.ID_DIGITS)


async def test_waiting_gets_round_no_question_but_locks_nobody_out(she: Wanjiku) -> None:
    assert await she.tries() == ASKED
    she.alarm(False)
    she.now_ns += 100 * 24 * HOUR_NS
    assert await she.tries(question_max=0) == OK  # there is nothing that this caller could ask for
    assert (await she.tries(ID_ENDING), she.question) == (OK, Question.ID_DIGITS)
    assert await she.tries(payee=ANOTHER) == OK


@pytest.mark.parametrize("tries_of_a_thief", [0, 1])
async def test_the_owners_answer_does_not_vouch_for_earlier_tries(she: Wanjiku, tries_of_a_thief: int) -> None:
    for _ in range(tries_of_a_thief):
        await she.tries(payee=ANOTHER)
    assert await she.tries(ID_ENDING) == OK
    assert fraud_stops.stops(she.node.store.columns[she.account], she.now_ns) == tries_of_a_thief


@pytest.mark.parametrize("changes", [{}, {"kind": payments_pb2.PAYMENT_KIND_BUY_AIRTIME, "payee": "0712000001"}])
async def test_after_a_wrong_guess_the_right_one_cannot_be_told(she: Wanjiku, changes: dict[str, Any]) -> None:
    she.thresholds = Thresholds(challenge_wrong="refuse")
    assert [await she.tries(**changes) for _ in range(3)] == [ASKED] * 3
    guesses = [she.answer(number, digits, **changes) for number, digits in enumerate(("111", "222", ID_ENDING), 1)]
    _, wrong, right = await asyncio.gather(*guesses)
    assert (right.status_name, right.decision) == (wrong.status_name, wrong.decision)


async def test_while_the_model_watches_only_rules_stop(she: Wanjiku) -> None:
    she.thresholds, she.rules = Thresholds(is_watching=True), FraudRules(cap_minor=60_000)
    assert await she.tries() == OK
    she.sidecar.decision, she.sidecar.asks = FraudDecision.REFUSE, 0
    assert [await she.tries(), await she.tries(amount_minor=60_000)] == [OK, HELD]
    assert [she.metrics.fraud_watched.labels(one)._value.get() for one in ("challenge", "refuse")] == [1, 2]
