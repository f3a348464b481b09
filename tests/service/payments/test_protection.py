"""Customer protection in the payment path: cooling-off, the own-bank exemption and the obstacles of other controls."""

from __future__ import annotations

from unittest.mock import Mock

import pytest
from kibubu.payments.v1 import payments_pb2 as p
from kibubu.raft.v1.raft_pb2 import Command
from kibubu.rails.v1 import rails_pb2
from msgspec.structs import replace

from kibubu_client.currencies import CURRENCIES
from node.ledger import fraud_stops
from node.ledger.columns import Column
from node.ledger.statuses import FraudDecision
from node.payments.kinds import KINDS
from node.products.rails import orders
from node.products.rails.records.destinations import PartnerQuote
from node.protection import DAY_NS, PROTECTION_MODEL_VERSION
from node.service.accounts.customer_records import PIN_CHANGE, note_of_pin_change
from node.service.fraud.thresholds import Thresholds
from node.service.payments import payer_history, protection
from node.service.payments.calls import unpacked
from node.service.payments.order import Request, Signing
from node.service.payments.pipeline import PaymentPipeline
from node.service.payments.stages.intake import order_of
from node.service.settings.protection import DOCUMENT, TERMS
from tests.service.leader import SENT, Check
from tests.service.one_node import PIN, PIN_KEY, raw
from tests.service.payments.test_destinations import AIRTIME, BANK, CHALLENGED, METER, RESERVED, WALLET, Customer
from tests.storage.archive.moved import move
from tests.storage.stores import forged_row
from ussd_edge.catalogues import load_words
from ussd_edge.ledger.payments import _answer_of
from ussd_edge.menu.refusals import refused

OK, EXCEEDED = "ok", "cooling_off_limit_exceeded"
DATED = 'currency = "KES"\neffective = 2020-01-01T00:00:00Z\n'
COOLING = "cooling_days = 3\ncooling_growth = 3\nswap_allowance_minor = 100_000\nreset_allowance_minor = 200_000\n"
STRANGER = {"payee": "0712000003"}
BILL = {"kind": p.PAYMENT_KIND_PAY_BILL, "payee": "888880", "reference": "A1"}
CASH = {"kind": p.PAYMENT_KIND_CASH_OUT, "payee": "20001"}
VOUCHER = {"kind": p.PAYMENT_KIND_SEND_TO_UNREGISTERED, "payee": "0799000001"}
ABROAD = {"kind": p.PAYMENT_KIND_REMITTANCE, "payee": "+256772000001", "payee_currency": "UGX"}
EXITS = [{}, {"kind": p.PAYMENT_KIND_PAY_TILL, "payee": "123456"}, BILL, CASH, VOUCHER, AIRTIME, WALLET, BANK, METER]


class Down:
    async def score(self, *_):
        return None


class Protected(Customer):
    def __init__(self, node):
        super().__init__(node, Check())
        node.put_rules()
        node.agents()
        self.put(COOLING)

    def put(self, text):
        body = (DATED + text).encode()
        self.node.command(put_document=DOCUMENT.put(TERMS.check_document("", body), body).put_document)

    def scoring(self, mode):
        leader, thresholds = self.leader, Thresholds(is_watching=mode == "watch")
        leader.pipeline = PaymentPipeline(
            leader.view, leader.admission, {"off": None, "down": Down()}.get(mode, self.check), leader.metrics,
            unscored_allow_max_minor=10**9, thresholds=lambda: thresholds,
        )  # fmt: skip

    async def event(self, **command):
        """Apply a command an hour and a half later."""
        self.leader.now_ns += DAY_NS // 16
        await self.leader.admission.submit(commands=[Command(request_id=raw(10**6 + next(self._ids)), **command)])

    async def swap(self):
        swapped_s = (self.leader.now_ns + DAY_NS // 16) // 10**9
        await self.event(set_sim_swap_time={"account_number": self.account, "swapped_s": swapped_s})

    def reset(self):
        self.days_pass(1)
        forged_row(self.node.store, self.account)[Column.PIN_SET_NS] = self.leader.now_ns - 10**9

    async def quoted(self, rail, amount_minor):
        return await self.pay(
            rail | {"quote": self.leader.quote(amount_minor=amount_minor, **rail).quote}, amount_minor
        )

    def bank_says(self, name, amount_minor=50_000):
        payment = p.Payment(**SENT | BANK | {"amount_minor": amount_minor})
        subject = orders.route(self.leader.view, Request(1, KINDS[payment.kind], payment)).subject
        return BANK | {"quote": PartnerQuote(name, 0, "", 1 << 62).sealed(PIN_KEY, subject)}


@pytest.fixture
async def she(node):
    return Protected(node)


@pytest.mark.parametrize("mode", ["decide", "watch", "down", "off"])
async def test_all_exits_share_one_allowance_after_a_swap(she, mode):
    she.node.abroad()
    she.scoring(mode)
    she.put(COOLING.replace("100_000", "210_000"))
    await she.swap()
    assert await she.quoted(ABROAD, 20_000) == OK
    assert {await she.pay(one, 20_000) for one in EXITS} == {OK, RESERVED, "voucher_waits"}
    assert {await she.quoted(ABROAD, 10_100), *[await she.pay(one, 10_100) for one in EXITS]} == {EXCEEDED}
    assert await she.pay({}, 10_000) == OK


def test_every_kind_that_a_customer_can_pay_is_covered_or_known_to_be_harmless():
    uncovered = {
        one.kind.name for one in KINDS.values() if not one.payer_kinds and not payer_history.takes_money_out(one)
    }
    assert uncovered == {
        "SAVE", "LOCK_SAVINGS", "WITHDRAW_SAVINGS", "REVERSAL", "REFUND", "OVERDRAFT_REPAYMENT", "RECEIVE_FROM_PARTNER",
    }  # fmt: skip


@pytest.mark.parametrize("event", ["swap", "reset"])
async def test_mandate_or_standing_order_is_refused_beyond_the_allowance(she, event):
    await she.swap() if event == "swap" else she.reset()
    for number, amount_minor, status in ((901, 100_000, OK), (902, 100_100, EXCEEDED)):
        order = order_of(she.leader.view, number, p.Payment(**SENT | BILL | {"amount_minor": amount_minor}))
        outcome = await she.leader.pipeline.decide(replace(order, signing=Signing(is_authorised=True)), "")
        assert outcome.status_name == status


async def test_allowance_grows_each_day_and_the_screen_shows_it(she):
    await she.swap()
    swapped_ns = she.leader.now_ns // 10**9 * 10**9
    for day, left_minor in enumerate((100_000, 260_000, 820_000), 1):
        for _ in ("first", "retry"):
            outcome = await she.leader.pay(900 + day, amount_minor=left_minor + 100)
            assert (outcome.payer_left_today_minor, outcome.allowance_until_ns) == (
                left_minor,
                swapped_ns + day * DAY_NS,
            )
        assert await she.pay({}, 40_000) == OK
        she.days_pass(1)
    assert await she.pay({}, 830_000) == OK
    words = load_words(CURRENCIES["KES"])["en"]
    text = refused(words, _answer_of(outcome, None))
    assert "8,200" in text
    assert words.end_of_wait(swapped_ns + 3 * DAY_NS) in text


@pytest.mark.parametrize("mode", ["decide", "off"])
async def test_concurrent_fast_payments_cannot_each_use_the_allowance(she, mode):
    she.scoring(mode)
    await she.swap()
    payments = [SENT | {"amount_minor": 60_000 + at * 100} for at in range(3)]
    payments += [SENT | STRANGER | {"payer_msisdn": "254712000002", "amount_minor": 500_000}]
    requests = [
        p.MakePaymentRequest(payment=one | {"payment_id": raw(900 + at)}, pin=PIN) for at, one in enumerate(payments)
    ]
    replies = await she.leader.pipeline.answer_all([(one, one.payment) for one in requests])
    assert isinstance(replies[-1], bytes), "the other customer keeps the fast path"
    assert [unpacked(one).status_name for one in replies] == [OK, EXCEEDED, EXCEEDED, OK]


async def test_established_payees_are_exempt_and_use_no_allowance(she):
    she.node.abroad()
    assert {await she.pay({}), await she.pay(BILL), await she.pay(CASH), await she.quoted(ABROAD, 50_000)} == {OK}
    await she.pays_with_outcomes(BANK, rails_pb2.OUTCOME_SETTLED, amount_minor=60_000)
    she.days_pass(8)
    await she.swap()
    assert [await she.pay(one, 110_000) for one in ({}, BILL, BANK)] == [OK, OK, RESERVED]
    assert {await she.pay(one, 110_000) for one in (CASH, BILL | {"reference": "THIEF"})} == {EXCEEDED}
    assert await she.quoted(ABROAD, 110_000) == EXCEEDED
    assert await she.pay(STRANGER, 100_000) == OK


@pytest.mark.parametrize("mode", ["decide", "watch", "down", "off"])
@pytest.mark.parametrize("event", ["swap", "reset"])
async def test_the_protection_model_judges_a_large_send_to_an_old_acquaintance(she, event, mode):
    she.check.version = PROTECTION_MODEL_VERSION
    assert [await she.pay(one, 1_000) for one in ({}, BILL)] == [OK, OK]
    she.days_pass(6)
    assert await she.pay(STRANGER, 1_000) == OK
    she.days_pass(2)
    she.scoring(mode)
    await she.swap() if event == "swap" else she.reset()
    if event == "swap":
        assert {await she.pay(one, 200_100) for one in (STRANGER, BILL)} == {EXCEEDED}
    assert await she.pay({}, 200_100) == (OK if mode == "decide" else EXCEEDED)
    assert (await she.pay(STRANGER, 20_000) == OK) == (mode != "decide"), "the send used up the allowance"


async def test_the_model_can_still_stop_a_send_to_an_old_acquaintance(she):
    she.check.version = PROTECTION_MODEL_VERSION
    assert await she.pay({}, 1_000) == OK
    she.days_pass(8)
    await she.swap()
    she.check.decision = FraudDecision.HOLD
    assert await she.pay({}, 200_100) == "held_for_review"


async def test_small_relation_cannot_be_raised_in_steps(she):
    assert await she.pay({}, 10_000) == OK
    she.days_pass(8)
    await she.swap()
    assert [await she.pay({}, minor) for minor in (70_000, 490_000)] == [OK, EXCEEDED]


async def test_failed_payment_gives_the_allowance_back(she):
    await she.swap()
    await she.pays_with_outcomes(BANK, rails_pb2.OUTCOME_FAILED, amount_minor=100_000)
    assert await she.pay({}, 100_000) == OK


async def test_incoming_payments_cannot_push_spending_out_of_sight(she, monkeypatch):
    monkeypatch.setattr(payer_history, "RECENT_WALK_MAX", 3)
    await she.swap()
    assert await she.pay({}, 90_000) == OK
    for _ in range(3):
        assert await she.pay({"payer_msisdn": "254712000002", "payee": SENT["payer_msisdn"]}, 100) == OK
    assert await she.pay({}, 20_000) == EXCEEDED


@pytest.mark.parametrize(("event", "allowance_minor"), [("swap", 100_000), ("reset", 200_000)])
async def test_further_swap_or_reset_does_not_renew_the_allowance(she, event, allowance_minor):
    she.scoring("off")
    assert await she.pay({}, 300_000) == OK
    for days, status in ((0, OK), (0, EXCEEDED), (3, OK)):
        she.days_pass(days)
        await she.swap() if event == "swap" else she.reset()
        assert await she.pay({}, allowance_minor) == status


async def test_unread_payments_of_an_earlier_cooling_off_still_count(she, monkeypatch):
    await she.swap()
    assert [await she.pay({}, minor) for minor in (90_000, 1_000)] == [OK, OK]
    await she.swap()
    monkeypatch.setattr(payer_history, "RECENT_WALK_MAX", 1)
    assert await she.pay({}, 90_000) == EXCEEDED


async def test_long_history_is_counted_exactly_with_few_reads(she, monkeypatch):
    await she.swap()
    for rail in [{}, AIRTIME] * 20:
        await she.pay(rail, 1_000)
    view = she.leader.view
    monkeypatch.setattr(view.history, "payment", read := Mock(wraps=view.history.payment))
    assert protection.allowance_of(view, 404, she.account, view.time_ns()).left_minor == 60_000
    assert read.call_count == payer_history.SHARED_ROUTE_READS_MAX


async def test_few_archived_entries_are_read_and_the_rest_is_overestimated(she, monkeypatch):
    await she.swap()
    for _ in range(3 * payer_history.ARCHIVED_READS_MAX):
        await she.pay({}, 1_000)
    view, archive = she.leader.view, she.node.store.database.archive
    exact_minor = protection.allowance_of(view, 404, she.account, view.time_ns()).left_minor
    she.node.write(b"")
    move(she.node.store)
    monkeypatch.setattr(archive, "batch", read := Mock(wraps=archive.batch))
    assert protection.allowance_of(view, 404, she.account, view.time_ns()).left_minor <= exact_minor
    assert len({call.args[1] for call in read.call_args_list}) == payer_history.ARCHIVED_READS_MAX + 1  # for its time


async def test_unread_payments_count_against_a_known_destination(she, monkeypatch):
    monkeypatch.setattr(payer_history, "SHARED_ROUTE_READS_MAX", 1)
    await she.pays_with_outcomes(BANK, rails_pb2.OUTCOME_SETTLED, amount_minor=150_000)
    she.days_pass(8)
    await she.swap()
    assert [await she.pay(BANK, 110_000) for _ in range(3)] == [RESERVED, RESERVED, EXCEEDED]


async def test_refusal_opens_no_challenge(she):
    await she.swap()
    she.check.would_ask = True
    assert await she.pay({}, 100_100) == EXCEEDED
    assert not fraud_stops.stops(she.node.store.columns[she.account], she.leader.now_ns)
    she.check.would_ask = False
    assert await she.pay({}) == OK


async def test_old_cool_down_applies_while_cooling_off_is_off(she):
    she.put("swap_allowance_minor = 0")
    await she.swap()
    assert [await she.pay({}, minor) for minor in (99_900, 99_900, 100_000)] == [OK, OK, "refused_by_fraud_check"]


async def test_more_than_the_allowance_after_a_reset_needs_a_proof(she):
    she.reset()
    assert [await she.pay({}, 200_000), await she.pay(VOUCHER), await she.pay({})] == [OK, EXCEEDED, CHALLENGED]
    assert [await she.answer({}, 50_000), await she.pay(STRANGER)] == [OK, OK]


@pytest.mark.parametrize("mode", ["watch", "down", "off"])
async def test_id_number_alone_proves_nothing_after_a_reset_without_a_score(she, mode):
    she.scoring(mode)
    she.reset()
    assert [await she.pay({}, 200_000), await she.pay({})] == [OK, EXCEEDED]


async def test_changing_the_pin_does_not_renew_the_allowance(she):
    she.reset()
    assert await she.pay({}, 200_000) == OK
    await she.event(put_document=note_of_pin_change(she.node.store, she.account).put_document)
    forged_row(she.node.store, she.account)[Column.PIN_SET_NS] = PIN_CHANGE.newest(
        she.node.store, she.account
    ).timestamp_ns
    assert await she.pay({}) == CHALLENGED


async def test_own_bank_account_is_exempt_except_during_cooling_off(she, monkeypatch):
    monkeypatch.setattr(she.leader.view.parties, "name_of", lambda account: "Wanjiku Kamau")
    she.check.decision = FraudDecision.HOLD
    assert await she.pay(she.bank_says("KAMAU, WANJIKU")) == RESERVED
    others = BANK | {"reference": "Wanjiku Kamau"}, she.bank_says("Peter Kamau"), she.bank_says("Kamau")
    assert {await she.pay(one) for one in others} == {"refused_by_fraud_check"}
    await she.swap()
    assert await she.pay(she.bank_says("Wanjiku Kamau")) == "refused_by_fraud_check"


@pytest.mark.parametrize(("mode", "waits"), [("decide", 0), ("watch", 1), ("down", 1), ("off", 1)])
async def test_fixed_amount_applies_to_the_days_total_without_a_deciding_score(she, mode, waits):
    she.put("wait_from_minor = 150_000\nwarns_of_scams = false")
    she.scoring(mode)
    for _ in range(3):
        assert await she.pay(BANK) == RESERVED
        she.leader.now_ns += DAY_NS * 11 // 24
    assert she.leader.metrics.protection_obstacles.labels("wait")._value.get() == waits


@pytest.mark.parametrize("line", ["cooling_days = 7", "wait_h = -1", "wait_from_minor = 1.5", "wait_hours = 1"])
def test_invalid_document_names_the_field(line):
    with pytest.raises(ValueError, match=line.split()[0]):
        TERMS.check_document("", (DATED + line).encode())
