"""A report meets money that is already reserved."""

from dataclasses import replace

import pytest
from msgspec import structs

from node.ledger.columns import AccountKind
from node.ledger.statuses import PaymentKind
from node.products.fraud_reports.jobs import HoldRenewals
from node.products.rails import terms
from node.products.rails.records import outgoing
from node.service.payments.fraud_reports import REPORT
from node.service.records.transaction import Transaction
from tests.service.leader import tariffs_with_stop
from tests.service.one_node import raw
from tests.service.products.fraud_reports.hotline import DAY_S, TAKEOVER, take_reports
from tests.service.products.rails.hub import BANK, PLAN


async def renew(bank):
    await (job := HoldRenewals(bank.business.parts, bank.node)).poll()
    await job.poll()
    position = bank.store.applied_position
    await job.poll()
    assert bank.store.applied_position == position


async def test_a_mules_own_report_shields_nothing_and_does_not_prolong_the_hold(bank):
    await bank.send(bank.me, bank.mule, 5_000)
    await bank.send(bank.mule, bank.other, 5_000)
    await bank.report(msisdn=bank.mule.phone)
    bank.wait(DAY_S)
    assert (await bank.report()).held_minor == 0
    await bank.judge(number=1)  # This replaces the reservation.
    await renew(bank)
    bank.wait(DAY_S)
    await bank.judge("REJECTED", number=1)
    await renew(bank)
    assert (await bank.case()).held_minor == 5_000
    bank.wait(2 * DAY_S + 1)
    await renew(bank)
    assert bank.held(bank.other) == [0]


async def test_money_that_a_reversal_frees_is_held_unless_the_report_is_rejected(bank):
    for state, held_minor in ("", 5_000), ("UPHELD", 5_000), ("REJECTED", 0):
        bank.new_people()
        await bank.propose(receipt := await bank.send(bank.me, bank.mule, 5_000))
        assert (await bank.report()).held_minor == 0
        if state:
            await bank.judge(state)
        await bank.decide(receipt, verdict="VERDICT_REFUSE")
        await renew(bank)
        assert bank.held(bank.mule) == [held_minor]


async def test_the_payments_of_a_recipient_who_has_money_left_renew_nothing(bank):
    await bank.pay(kind=PaymentKind.CASH_OUT, payee=bank.agent.number)
    await bank.send(bank.me, bank.friend, 5_000)
    voucher = await bank.pay(bank.friend, kind=PaymentKind.SEND_TO_UNREGISTERED, payee="254799000001")
    assert (await bank.report(kind=TAKEOVER, since_s=600)).held_minor == 5_000
    assert (await bank.reverse(bank.friend, voucher.receipt)).status_name == "ok"
    await renew(bank)
    assert REPORT.version(bank.store, bank.number) == 1


async def test_a_recipient_who_stops_sending_the_money_back_is_held(bank):
    bank.town.fund([(bank.mule.account, 9_000)])
    await bank.send(bank.me, bank.mule, 5_000)
    back = {"payer_msisdn": bank.mule.phone, "payee": bank.me.phone, "amount_minor": 5_000}
    await bank.town.leader(tariffs=tariffs_with_stop(25)).pay(1, **back)
    assert (await bank.report()).held_minor == 0
    await bank.call("StopPayment", payment_id=raw(1), payer_msisdn=bank.mule.phone, currency="KES")
    await renew(bank)
    assert (await bank.case()).held_minor == 5_000


async def test_money_that_the_recipients_own_payment_frees_is_held(bank):
    bank.town.fund([(bank.mule.account, 5_000)])
    voucher = await bank.pay(bank.mule, kind=PaymentKind.SEND_TO_UNREGISTERED, payee="254799000001", amount_minor=2_000)
    await bank.send(bank.me, bank.mule, 5_000)
    bank.town.fund([(bank.mule.account, -bank.town.available(bank.mule.account))])
    assert (await bank.report()).held_minor == 0
    await bank.reverse(bank.mule, voucher.receipt)
    await renew(bank)
    assert (await bank.case()).held_minor == 2_000 + voucher.fee_minor


@pytest.mark.parametrize("wait_h", [0, 48])
async def test_a_reported_outside_payment_is_cancelled_only_while_it_is_unsent(bank, wait_h):
    view, processor = bank.leader.view, bank.leader.pipeline.processor
    processor.risk = replace(processor.risk, fraud=None)
    bank.node.account("system", "KES/partner-hub", kind=AccountKind.LIQUIDITY, flags=0)
    bank.town.document("rails", terms.check_document("", PLAN.encode()), PLAN.encode())
    take_reports(bank.town, f"wait_from_minor = 1\nwarns_of_scams = false\nwait_h = {wait_h}")
    await bank.pay(payment_id=(sent_id := bank.new_id()), **BANK)
    reserved, sent = (
        bank.held(bank.me),
        outgoing.standing_of(bank.store, outgoing.find_outgoing(view, int.from_bytes(sent_id))),
    )
    claim = Transaction(bank.store, view.time_ns(), "connector")
    claim.put(outgoing.PROGRESS, sent.payment.key, structs.replace(sent.progress, send_time_ns=claim.now_ns))
    assert await claim.commit(bank.leader.admission)
    await bank.pay(**BANK | {"amount_minor": 20_000})
    answer = await bank.report(kind=TAKEOVER, since_s=600)
    assert (answer.cancelled_minor, bank.held(bank.me)) == (20_000, reserved)
