"""Identity checks at cash-outs, scam warnings and customers' own limits."""

from __future__ import annotations

import asyncio

import pytest
from kibubu.customers.v1.personal_data_pb2 import PersonalAccount
from kibubu.payments.v1 import payments_pb2 as p

from node.installed import PRODUCTS
from node.ledger import fraud_stops
from node.ledger.columns import AccountFlag
from node.ledger.statuses import FraudDecision
from node.protection import DAY_NS
from node.service.payments import own_limits, protection
from node.service.payments.calls import unpacked
from node.service.payments.pipeline import PaymentPipeline
from node.service.settings.protection import DOCUMENT, TERMS
from tests.service.leader import SENT, available_minor
from tests.service.one_node import PIN, raw
from tests.service.payments.test_challenge_policy import ASKED, HELD, ID_ENDING, OK, REFUSED, Wanjiku
from tests.ussd_edge.town import DirectClient

CASH = {"kind": p.PAYMENT_KIND_CASH_OUT, "payee": "20001"}
ID, NEEDED, DIFFERS, NOT_ASKED = "ak 345678x", "id_check_needed", "id_number_differs", "id_check_not_asked"
OVER, HERS = "own_limit_exceeded", {"msisdn": SENT["payer_msisdn"], "currency": "KES"}
CHECKS, LIMITS = "id_check_from_minor = 50_000\nwait_from_minor = 50_000\nwait_h = 0", "own_limit_raise_h = 48"


def protect(node, text):
    node.put_rules()
    body = f'currency = "KES"\neffective = 2020-01-01T00:00:00Z\n{text}'.encode()
    node.command(put_document=DOCUMENT.put(TERMS.check_document("", body), body).put_document)


class Checked(Wanjiku):
    """Scoring is off, unless a test switches to `scoring`."""

    def __init__(self, node):
        super().__init__(node)
        node.agents()
        protect(node, CHECKS)
        self.scoring = self.pipeline
        self.pipeline = PaymentPipeline(self.view, self.admission, None, self.metrics, unscored_allow_max_minor=0)
        self.client = DirectClient(node, self)

    async def shows(self, id_number=ID, number=0, **changes):
        fields = HERS | {"agent": "20001", "pin": PIN, "request_id": raw(number or next(self.ids))} | changes
        return (await self.client.check_identity(p.CheckIdentityRequest(id_number=id_number, **fields))).status_name

    async def limits(self, minor, number=0, pin=PIN):
        request = p.ManageOwnLimitRequest(request_id=raw(number or next(self.ids)), pin=pin, limit_minor=minor, **HERS)
        answer = await self.client.manage_own_limit(request)
        return answer.status_name if answer.status else answer.limit.limit_minor


@pytest.fixture
async def she(node):
    return Checked(node)


async def test_a_check_pays_nothing_and_holds_for_one_agent_and_a_short_time(she):
    assert [await she.shows(), await she.tries(**CASH)] == [NOT_ASKED, NEEDED]
    refused = she.last
    assert [await she.shows(agent="20002"), await she.shows(pin="0001")] == [NOT_ASKED, "pin_wrong"]
    assert [await she.tries(**CASH), await she.shows(), await she.shows()] == [NEEDED, OK, OK]
    assert (await she.pay(refused, **CASH)).status_name == NEEDED
    assert available_minor(she.node, she.account) == 1_000_000
    assert await she.tries(**CASH) == OK
    she.now_ns += protection.ID_CHECK_OPEN_NS
    assert [await she.tries(**CASH, amount_minor=10_000), await she.shows()] == [NEEDED, OK]
    assert await she.tries(**CASH | {"payee": "20002"}) == NEEDED


async def test_three_guesses_a_day_count_for_all_agents_and_a_retry_counts_once(she):
    await she.tries(**CASH)
    assert [await she.shows("11111111", number) for number in (91, 91, 91, 92, 93)] == [DIFFERS] * 5
    await she.tries(**CASH | {"payee": "20002"})
    assert await she.shows(agent="20002") == "id_check_locked"
    she.now_ns += DAY_NS
    assert [await she.tries(**CASH), await she.shows()] == [NEEDED, OK]


async def test_nobody_uses_up_the_guesses_without_the_customers_pin(she):
    assert await she.tries(**CASH, pin="0001") == "pin_wrong"
    assert [await she.shows(one) for one in (ID, *["11111111"] * 3)] == [NOT_ASKED] * 4
    assert await she.tries(**CASH) == NEEDED
    assert [await she.shows("11111111", agent="20002") for _ in range(3)] == [NOT_ASKED] * 3
    assert await she.shows() == OK


async def test_concurrent_guesses_get_no_extra_answers(she):
    await she.tries(**CASH)
    answers = await asyncio.gather(*(she.shows(f"1111111{at}") for at in range(8)), return_exceptions=True)
    assert 0 < answers.count(DIFFERS) <= protection.WRONG_IDS_IN_A_DAY_MAX


@pytest.mark.parametrize(
    ("command", "fields", "status"),
    [("change_flags", {"add": AccountFlag.FROZEN}, "payer_frozen"), ("block_account", {}, "pin_locked")],
)
async def test_a_passed_check_does_not_pay_from_a_stopped_wallet(she, command, fields, status):
    assert [await she.tries(**CASH), await she.shows()] == [NEEDED, OK]
    she.node.command(**{command: {"account_number": she.account} | fields})
    assert await she.tries(**CASH) == status


async def test_small_amounts_and_customers_without_an_id_are_not_checked(she):
    assert await she.tries(**CASH, amount_minor=49_900) == OK
    assert await she.tries(**CASH, payer_msisdn="254712000002") == OK


async def test_a_risky_cash_out_is_challenged_first_and_only_once(she):
    protect(she.node, "id_check_risk_minor = 1")
    she.pipeline, she.sidecar.decision = she.scoring, FraudDecision.ALLOW
    assert [await she.tries(ID_ENDING, **CASH), she.question] == [NEEDED, p.QUESTION_ID_DIGITS]
    assert [await she.shows(), await she.tries(**CASH)] == [OK, OK]


@pytest.mark.parametrize(("answer", "status"), [("2", OK), ("1", REFUSED), ("9", HELD)])
async def test_a_warning_needs_no_sidecar_and_only_a_released_question(she, answer, status):
    for outcome in (await she.pay(1), await she.pay(1)):
        assert (outcome.question, outcome.warning) == (p.QUESTION_STRANGER, p.FRAUD_WARNING_SCAM)
    assert (await she.answer(1, answer)).status_name == status


@pytest.mark.parametrize(("is_stopped", "stops"), [(False, 0), (True, 2)])
async def test_answering_a_warning_clears_no_other_stop(she, is_stopped, stops):
    await she.pay(99)
    if is_stopped:
        plain, she.pipeline = she.pipeline, she.scoring
        assert await she.tries(question_max=0, amount_minor=60_000) == HELD
        she.pipeline = plain
    assert [(await she.answer(99, "2")).status_name for _ in range(2)] == [OK, OK]
    assert fraud_stops.stops(she.node.store.columns[she.account], she.now_ns) == stops


async def test_a_warning_never_replaces_a_proof(she):
    protect(she.node, "wait_inside_risk_minor = 1\nwait_h = 0")
    she.pipeline = she.scoring
    she.alarm(False)
    assert [await she.tries(), she.question] == [ASKED, p.QUESTION_STRANGER]
    she.sidecar.asks = 1
    assert (await she.answer(she.last, "2", question_max=5)).status_name == HELD
    asked = await she.pay(99, question_max=5)
    assert (asked.question, asked.warning) == (p.QUESTION_ID_DIGITS, p.FRAUD_WARNING_SCAM)
    assert [await she.tries(ID_ENDING), await she.tries(ID_ENDING)] == [OK, OK]  # The first proof spares no warning.


async def test_without_protection_the_question_that_was_asked_decides(node):
    she = Wanjiku(node)
    she.sidecar.decision = FraudDecision.ALLOW
    answer = "002" if (await she.pay(1)).question == p.QUESTION_RECEIVER_DIGITS else "2"
    assert (await she.answer(1, answer, question_max=5)).status_name == OK


@pytest.mark.parametrize("higher", [0, 900_000])
async def test_lowering_is_immediate_and_raising_waits(she, higher):
    assert await she.limits(60_000) == "tariff_missing"
    protect(she.node, LIMITS)
    assert [await she.tries(), await she.limits(1, pin="0001"), await she.limits(60_000)] == [OK, "pin_wrong", 60_000]
    refused = await she.pay(99, **CASH)
    assert (refused.status_name, refused.payer_limit_minor, refused.payer_left_today_minor) == (OVER, 60_000, 10_000)
    assert [await she.tries(amount_minor=10_000), await she.limits(higher)] == [OK, 60_000]
    she.now_ns += 2 * DAY_NS - 10**9
    assert [await she.limits(higher), await she.tries(amount_minor=60_100)] == [60_000, OVER]
    she.now_ns += 10**9
    assert [await she.tries(amount_minor=60_100), await she.limits(None)] == [OK, higher]


async def test_a_cancelled_raise_stays_cancelled_and_established_payees_are_exempt(she):
    protect(she.node, LIMITS)
    await she.tries()
    for minor, number in ((100, 91), (0, 92), (100, 93), (0, 92)):
        await she.limits(minor, number)
    she.now_ns += 9 * DAY_NS
    assert [await she.tries(), await she.tries(**CASH)] == [OK, OVER]
    PRODUCTS["protection"].holdings.export(she.view, exported := PersonalAccount(account_number=she.account))
    assert (exported.own_limit.limit_minor, exported.own_limit.next_time_ns) == (100, 0)


@pytest.mark.parametrize("changes", [1, own_limits.CHANGES_READ_MAX + 1])
async def test_the_fast_path_reads_a_limit_once_and_again_after_a_change(she, monkeypatch, changes):
    async def pays():
        request = p.MakePaymentRequest(payment=SENT | {"payment_id": raw(next(she.ids))}, pin=PIN)
        return unpacked((await she.pipeline.answer_all([(request, request.payment)]))[0]).status_name

    protect(she.node, LIMITS)
    she.pipeline.fast_path_from = 1
    assert [await she.limits(900_000), await pays()] == [900_000, OK]
    with monkeypatch.context() as patch:
        patch.setattr(own_limits.OWN_LIMIT, "key", None)  # Any read would fail.
        assert await pays() == OK
    await she.limits(100)
    await she.admission.submit(commands=[own_limits.CHANGES.put("all", 1) for _ in range(changes - 1)])
    assert await pays() == OVER
