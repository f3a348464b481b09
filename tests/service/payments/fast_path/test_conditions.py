"""Each condition that sends a payment from the vectorised path to the staged one, on both sides of its boundary.

test_same_bytes.py compares the two paths on random traffic, so it misses states that its traffic does not reach. These
tests name the path and the result, and each fails if its condition is removed.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import Any

import pytest
from kibubu.payments.v1 import payments_pb2 as p
from msgspec import structs

from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.statuses import FraudDecision, Question
from node.ledger.tiers import NS
from node.payments import pin as pin_rules
from node.payments.fast_path import bands_of
from node.payments.tariffs import DatedTariffs, tariff_of
from node.products.bills.records import BILLS
from node.service.accounts import customer_records
from node.service.fraud.rules import FraudRules, Listed, Rule
from node.service.limits import CAP_PROBES_AT_ONCE_MAX
from node.service.payments.calls import response_of
from node.service.payments.repeats import REPEAT_RULE
from node.service.payments.stages.intake import order_of
from tests.service.one_node import PIN, PIN_KEY, raw
from tests.service.payments.fast_path.twins import TIERS, PickyPayee
from tests.service.payments.fast_path.ways import COLUMN, HEADER, STAGES, STOPPED, Ways
from tests.storage.stores import forged_row

OK = (COLUMN, "ok")
DAY_S = 86_400


def bill(ways: Ways, **changes: Any) -> dict[str, Any]:
    return {"kind": p.PAYMENT_KIND_PAY_BILL, "payee": ways.paybill.number, "reference": "A17"} | changes


def withdrawal(ways: Ways) -> dict[str, Any]:
    return {"kind": p.PAYMENT_KIND_CASH_OUT, "payee": ways.agent.number}


def set_pin(ways: Ways, pin: str = PIN, *, temporary: bool = False) -> None:
    verifier = pin_rules.verifier(PIN_KEY, ways.me.account, pin)
    ways.command(set_pin_verifier={"account_number": ways.me.account, "pin_verifier": verifier, "temporary": temporary})


# --- the request ------------------------------------------------------------------------------------------------------


async def test_malformed_ids(ways: Ways) -> None:
    for payment_id in (b"", bytes(16), b"\1" * 15, b"\0" + b"\1" * 16):
        way, error = await ways.pay(payment_id=payment_id)
        assert (way, "payment_id" in error) == (STAGES, True), payment_id


async def test_a_known_id(ways: Ways) -> None:
    assert await ways.pay(payment_id=raw(1), pin="1357") == (STAGES, "pin_wrong")
    assert await ways.pay(payment_id=raw(1)) == (STAGES, "pin_wrong")  # a refusal has no leg that the ledger would know


async def test_pins(ways: Ways) -> None:
    assert await ways.pay() == OK
    assert await ways.pay(pin="1357") == (STAGES, "pin_wrong")
    assert await ways.pay(pin="1" + PIN) == await ways.pay(pin=PIN * 3) == (STAGES, "pin_malformed")
    set_pin(ways, "24a8")
    assert await ways.pay(pin="24a8") == (STAGES, "pin_malformed")


async def test_an_answer_to_a_question(ways: Ways) -> None:
    assert (await ways.pay(answer="1"))[0] == STAGES
    assert ways.town.balance(ways.friend.account) == 1_000_000


async def test_other_kinds(ways: Ways) -> None:
    assert await ways.pay(kind=p.PAYMENT_KIND_SEND_TO_UNREGISTERED, payee="254799999999") == (STAGES, "voucher_waits")


async def test_unknown_or_equal_parties(ways: Ways, monkeypatch: pytest.MonkeyPatch) -> None:
    cleared: list[Any] = []
    monkeypatch.setattr(
        ways.pipeline.fast_path, "validate", lambda *rows: cleared.append(rows)
    )  # no row is account 0's
    assert await ways.pay(payer_msisdn="254799999999") == (STAGES, "payer_not_found")
    assert await ways.pay(payee="254799999999") == (STAGES, "payee_not_found")
    assert await ways.pay(payee=ways.me.phone) == (STAGES, "payer_is_payee")
    assert not cleared


async def test_references(ways: Ways) -> None:
    assert await ways.pay(**bill(ways, reference="x" * 20)) == await ways.pay(reference="rent") == OK
    for changes in (bill(ways, reference=""), bill(ways, reference="x" * 21), {"reference": "a\0b"}):
        assert await ways.pay(**changes) == (STAGES, "reference_malformed")


async def test_a_biller_that_is_saved_needs_notes_or_validates(ways: Ways) -> None:
    assert await ways.pay(**bill(ways, save_biller=True)) == (STAGES, "ok")
    ways.pipeline.payee_check = PickyPayee(ways.till.account)
    assert await ways.pay(kind=p.PAYMENT_KIND_PAY_TILL, payee=ways.till.number) == (STAGES, "provider_refused")
    assert await ways.pay(**bill(ways)) == OK
    ways.town.document(BILLS.name, str(ways.paybill.account), b"x")
    assert await ways.pay(**bill(ways)) == (STAGES, "ok")


async def test_deposits(ways: Ways) -> None:
    deposit = {"kind": p.PAYMENT_KIND_CASH_IN, "payer": ways.agent.number}
    for commission_minor in (800, 0):
        assert (await ways.pay(**deposit), ways.outcome.commission_minor) == (OK, commission_minor)
        assert ways.outcome.payer_balance_minor == ways.town.balance(ways.agent.account)
    assert ways.outcome.payer_balance_minor == 1_000_000 - 30_000 + 800
    assert await ways.pay(kind=p.PAYMENT_KIND_CASH_IN) == (STAGES, "payer_is_no_agent")
    assert await ways.pay(**deposit, refuse_repeat=True) == (STAGES, "same_payment_was_just_made")
    ways.town.commands([REPEAT_RULE.command(ways.agent.account, 60)])
    assert await ways.pay(**deposit) == (STAGES, "same_payment_was_just_made")


async def test_a_deposit_waits_for_its_duplicate_under_another_lock(ways: Ways) -> None:
    deposit = {"kind": p.PAYMENT_KIND_CASH_IN, "payer": ways.agent.number, "refuse_repeat": True}
    payment = p.Payment(**deposit, payee=ways.friend.phone, amount_minor=15_000, currency="KES")
    order = order_of(ways.leader.view, ways.town.new_id(), payment)
    first = asyncio.ensure_future(ways.pipeline.decide(structs.replace(order, signer_account=ways.me.account), PIN))
    assert await ways.pay(**deposit) == (STAGES, "same_payment_was_just_made")
    assert (await first).status_name == "ok"


async def test_a_repeat_within_five_minutes(ways: Ways) -> None:
    assert await ways.pay(refuse_repeat=True) == OK
    ways.wait(299)
    assert await ways.pay(refuse_repeat=True) == (STAGES, "same_payment_was_just_made")
    assert await ways.pay(refuse_repeat=True, amount_minor=15_100) == OK
    ways.wait(3)
    assert await ways.pay(refuse_repeat=True) == await ways.pay() == OK


async def test_a_repeat_that_the_index_cannot_rule_out(ways: Ways) -> None:
    """A new leader's index needs several calls to catch up."""
    assert await ways.pay() == OK
    for _ in range(300):
        ways.wait(0.01)
    assert await ways.pay(payee=ways.other.phone) == OK
    assert await ways.pay(payee=ways.other.phone, refuse_repeat=True) == (STAGES, "same_payment_was_just_made")


# --- the price --------------------------------------------------------------------------------------------------------


async def test_no_tariff_or_no_table(ways: Ways) -> None:
    assert await ways.pay(currency="TZS") == (STAGES, "currency_differs")
    ways.set_prices("pay_till.bands = [[1, 500, 0]]")
    assert await ways.pay() == (STAGES, "tariff_missing")


async def test_amounts_outside_the_tariff(ways: Ways) -> None:
    ways.set_prices("send_money.bands = [[10, 500, 7]]\npay_till.bands = [[1, 5000, 0]]")
    assert await ways.pay(amount_minor=1_000) == await ways.pay(amount_minor=50_000) == OK
    assert await ways.pay(amount_minor=999) == await ways.pay(amount_minor=50_001) == (STAGES, "amount_outside_tariff")


async def test_a_new_tariff_counts_at_once(ways: Ways) -> None:
    assert (await ways.pay(), ways.outcome.fee_minor) == (OK, 700)
    ways.set_prices("send_money.bands = [[1, 500, 9]]")
    assert (await ways.pay(), ways.outcome.fee_minor) == (OK, 900)


async def test_amounts_that_could_overflow(ways: Ways) -> None:
    tariff = tariff_of((HEADER + "send_money.bands = [[1, 500, 7]]").encode(), "test")
    huge = replace(tariff.tables[p.PAYMENT_KIND_SEND_MONEY], uppers_minor=(1 << 61,))
    tariff = replace(tariff, tables={p.PAYMENT_KIND_SEND_MONEY: huge})
    ways.leader.view.tariffs = DatedTariffs.of([tariff])
    assert not len(bands_of(tariff, p.PAYMENT_KIND_SEND_MONEY, ""))
    assert ways.pipeline.fast_path.tables()[p.PAYMENT_KIND_SEND_MONEY, "KES", ""] is None
    assert await ways.pay() == (STAGES, "ok")


async def test_a_charge_that_would_take_the_whole_amount(ways: Ways) -> None:
    ways.set_prices('pay_bill.bearer = "shared"\npay_bill.bands = [[1, 5, 2, 4], [6, 500, 4, 6]]')
    assert (await ways.pay(**bill(ways, amount_minor=401)), ways.outcome.fee_minor) == (OK, 200)
    assert await ways.pay(**bill(ways, amount_minor=400)) == (STAGES, "amount_outside_tariff")
    ways.town.document("biller", f"KES/paybill/{ways.paybill.number}", b'bearer = "business"')
    assert (await ways.pay(**bill(ways, amount_minor=1_001)), ways.outcome.fee_minor) == (OK, 0)
    for amount_minor in (1_000, 500):  # the second is in a band in which no amount covers the charge
        assert await ways.pay(**bill(ways, amount_minor=amount_minor)) == (STAGES, "amount_outside_tariff")


async def test_a_charge_that_could_overflow(ways: Ways) -> None:
    ways.set_prices(f'pay_bill.bearer = "shared"\npay_bill.bands = [[1, 500, {10**15 - 1}, {10**15 - 1}]]')
    ways.town.document("biller", f"KES/paybill/{ways.paybill.number}", b'bearer = "customer"')
    assert ways.pipeline.fast_path.tables()[p.PAYMENT_KIND_PAY_BILL, "KES", "customer"] is None
    assert await ways.pay(**bill(ways)) == (STAGES, "insufficient_funds")


async def test_a_fee_above_the_quoted_one(ways: Ways) -> None:
    assert await ways.pay(quoted_fee_minor=700) == OK
    assert await ways.pay(quoted_fee_minor=699) == await ways.pay(quoted_fee_minor=0) == (STAGES, "price_has_changed")


async def test_a_commission_that_nobody_can_pay(ways: Ways) -> None:
    assert await ways.pay(**withdrawal(ways)) == OK
    handle = {"key": "system", "value": "KES/commissions"}
    ways.command(remove_handle={"account_number": ways.town.system("commissions"), "handle": handle})
    assert await ways.pay(**withdrawal(ways)) == (STAGES, "operator_account_missing")


async def test_a_commission_on_another_kind(ways: Ways) -> None:
    tariff = ways.leader.view.tariffs.in_force(404, ways.leader.now_ns)
    commissions = {p.PAYMENT_KIND_SEND_MONEY: tariff.commissions[p.PAYMENT_KIND_CASH_OUT]}
    ways.leader.view.tariffs = DatedTariffs.of([replace(tariff, commissions=commissions)])
    assert await ways.pay() == (STAGES, "ok")


async def test_money_that_is_only_reserved(ways: Ways) -> None:
    ways.leader.view.airtime_waits = True
    assert await ways.pay(kind=p.PAYMENT_KIND_BUY_AIRTIME) == (COLUMN, "provider_has_not_answered")
    ways.set_prices("send_money.stop_s = 15\nsend_money.bands = [[1, 500, 7]]")
    assert await ways.pay() == (COLUMN, "may_still_be_stopped")
    assert ways.town.balance(ways.me.account) == 1_000_000


# --- the accounts -----------------------------------------------------------------------------------------------------


async def test_a_payer_who_may_not_pay(ways: Ways) -> None:
    for flag, status in ((AccountFlag.FROZEN, "payer_frozen"), (AccountFlag.PIN_LOCKED, "pin_locked")):
        ways.town.set_flags(ways.me.account, flag)
        assert await ways.pay() == (STAGES, status)
    set_pin(ways, temporary=True)
    assert await ways.pay() == (STAGES, "pin_is_temporary")


async def test_a_closed_payer(ways: Ways) -> None:
    """Under the first rules a closed account kept its number."""
    row = forged_row(ways.node.store, ways.me.account)
    row[Column.FLAGS] |= AccountFlag.CLOSED
    assert await ways.pay() == (STAGES, "payer_closed")


async def test_a_payee_who_may_not_be_paid(ways: Ways) -> None:
    ways.town.set_flags(ways.friend.account, AccountFlag.FROZEN)
    assert await ways.pay() == (STAGES, "payee_frozen")
    ways.town.fund([(ways.till.account, -1_000_000)])
    ways.town.set_flags(ways.till.account, AccountFlag.CLOSED)
    assert await ways.pay(kind=p.PAYMENT_KIND_PAY_TILL, payee=ways.till.number) == (STAGES, "payee_closed")


async def test_kinds_of_accounts(ways: Ways) -> None:
    assert await ways.pay(payee=ways.till.phone) == OK
    assert await ways.pay(payee=ways.agent.phone) == (STAGES, "payee_is_no_customer")
    assert await ways.pay(payer_msisdn=ways.till.phone) == (STAGES, "ok")  # a business may have a repeat rule


async def test_funds_include_the_fee_and_exclude_reservations(ways: Ways) -> None:
    ways.town.fund([(ways.me.account, 3 * 15_700 - 1_000_000)])
    assert await ways.pay() == OK
    ways.sidecar.decision = FraudDecision.HOLD
    assert await ways.pay() == (STOPPED, "held_for_review")
    ways.sidecar.decision = FraudDecision.ALLOW
    assert await ways.pay(amount_minor=15_001) == (STAGES, "insufficient_funds")
    assert await ways.pay() == OK


async def test_limits_of_both_tiers(ways: Ways) -> None:
    ways.town.document("tiers", "tiers", TIERS)
    (small,) = ways.town.parties([AccountKind.CUSTOMER], shillings=69_850, tier=1)
    assert await ways.pay(payee=small.phone, amount_minor=15_001) == (STAGES, "payee_balance_limit_exceeded")
    assert await ways.pay(payee=small.phone, payer_msisdn=ways.other.phone) == OK
    assert await ways.pay(payer_msisdn=small.phone, amount_minor=900_000) == OK
    assert await ways.pay(payer_msisdn=small.phone, amount_minor=600_001) == (STAGES, "day_limit_exceeded")


async def test_a_payer_who_has_probed_the_payees_balance_cap(ways: Ways) -> None:
    ways.town.document("tiers", "tiers", TIERS)
    (small,) = ways.town.parties([AccountKind.CUSTOMER], shillings=69_850, tier=1)
    for amount_minor in [20_000] * CAP_PROBES_AT_ONCE_MAX + [15_000]:
        assert await ways.pay(payee=small.phone, amount_minor=amount_minor) == (STAGES, "payee_balance_limit_exceeded")


async def test_another_payee_than_the_quoted_one(ways: Ways) -> None:
    assert await ways.pay(quoted_payee_account=ways.friend.account) == OK
    assert (await ways.pay(quoted_payee_account=ways.other.account))[0] == STAGES
    assert ways.town.balance(ways.friend.account) == 1_015_000


# --- the fraud check --------------------------------------------------------------------------------------------------


async def test_no_score(ways: Ways) -> None:
    ways.sidecar.is_down = True
    assert (await ways.pay(), ways.outcome.decision) == ((STOPPED, "ok"), FraudDecision.ALLOW_UNSCORED)
    assert await ways.pay(amount_minor=100_001) == (STOPPED, "held_for_review")


async def test_what_the_model_says(ways: Ways) -> None:
    ways.sidecar.reason = 3
    assert await ways.pay() == (STOPPED, "ok")  # only the stages log reasons
    ways.sidecar.reason, ways.sidecar.decision = 0, FraudDecision.REFUSE
    assert await ways.pay() == (STOPPED, "refused_by_fraud_check")


async def test_a_question(ways: Ways) -> None:
    ways.sidecar.would_ask = True
    assert await ways.pay(question_max=Question.ID_DIGITS) == (STOPPED, "payment_challenged")


async def test_a_proof_that_was_asked_for_and_not_given(ways: Ways) -> None:
    customer = customer_records.Customer(
        b"r", "", "W K", customer_records.Identity("passport", "AK345678X", "1990-01-01"), 0, 0
    )
    ways.town.document("customer", str(ways.me.account), customer_records.CUSTOMER.encode(customer))
    for verdict in ((FraudDecision.HOLD, True), (FraudDecision.ALLOW, False)):
        ways.sidecar.decision, ways.sidecar.would_ask = verdict
        assert await ways.pay(question_max=Question.ID_DIGITS) == (STOPPED, "payment_challenged")


@pytest.mark.parametrize("party", ["me", "friend"])
async def test_a_listed_party(ways: Ways, party: str) -> None:
    until_ns = ways.leader.now_ns + DAY_S * NS
    ways.rules = FraudRules(lists=(Listed(ways.other.phone, Rule.REFUSE_LIST, until_ns),))
    assert await ways.pay() == OK
    ways.rules = FraudRules(lists=(Listed(getattr(ways, party).phone, Rule.REFUSE_LIST, until_ns),))
    assert await ways.pay() == (STOPPED, "refused_by_fraud_check")


async def test_the_cap(ways: Ways) -> None:
    ways.rules = FraudRules(cap_minor=15_000)
    assert await ways.pay(amount_minor=14_999) == OK
    assert await ways.pay() == (STOPPED, "held_for_review")


async def test_the_cap_beside_a_small_payment(ways: Ways) -> None:
    ways.rules = FraudRules(cap_minor=15_000)
    answers = await asyncio.gather(ways.start(), ways.start(payer_msisdn=ways.other.phone, amount_minor=100))
    assert [response_of(one).items[0].outcome.status_name for one in answers] == ["held_for_review", "ok"]


@pytest.mark.parametrize("event", ["sim", "pin"])
async def test_cool_downs(ways: Ways, event: str) -> None:
    ways.rules = FraudRules(pin_cool_down_from_minor=15_000, sim_cool_down_from_minor=15_000)
    ways.wait(DAY_S)
    if event == "sim":
        ways.command(set_sim_swap_time={"account_number": ways.me.account, "swapped_s": ways.leader.now_ns // NS})
    else:
        set_pin(ways)
    ways.wait(DAY_S - 2)
    assert await ways.pay(amount_minor=14_999) == OK
    way, status = await ways.pay()
    assert (way, status == "ok") == (STOPPED, False)
    ways.wait(4)
    assert await ways.pay() == OK


# --- the ledger -------------------------------------------------------------------------------------------------------


async def test_a_leg_that_the_ledger_refuses(ways: Ways) -> None:
    ways.town.set_flags(ways.town.system("excise"), AccountFlag.FROZEN)
    assert await ways.pay() == (COLUMN, "refused_by_ledger")


async def test_legs_that_the_ledger_has_already(ways: Ways, monkeypatch: pytest.MonkeyPatch) -> None:
    assert await ways.pay(payment_id=raw(1)) == OK
    monkeypatch.setattr(ways.node.store, "payment_references", lambda ids: [0] * len(ids))  # as a former leader sees it
    assert await ways.pay(payment_id=raw(1)) == OK
    assert (ways.outcome.duplicate, ways.town.balance(ways.friend.account)) == (True, 1_015_000)


async def test_airtime_for_a_listed_number_without_an_account(ways: Ways) -> None:
    ways.rules = FraudRules(lists=(Listed("254799999999", Rule.REFUSE_LIST, ways.leader.now_ns + DAY_S * NS),))
    assert await ways.pay(kind=p.PAYMENT_KIND_BUY_AIRTIME, payee="0799999998") == OK
    assert await ways.pay(kind=p.PAYMENT_KIND_BUY_AIRTIME, payee="0799999999") == (STOPPED, "refused_by_fraud_check")
