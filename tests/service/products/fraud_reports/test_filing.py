"""A report secures the wallet and holds the money, and cannot be turned against other people."""

import asyncio
from dataclasses import replace

import pytest
from kibubu.fraud_reports.v1 import fraud_reports_pb2 as pb

from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import PaymentKind
from node.products.fraud_reports import servicer
from node.products.fraud_reports.rules import cases, holds
from node.products.rails import terms
from node.service.accounts.customer_records import CUSTOMER, Customer, Identity
from node.service.accounts.status import is_blocked
from node.service.payments import waits
from node.service.payments.fraud_reports import REPORT
from node.service.rpc.errors import UnknownOutcomeError
from tests.service.leader import tariffs_with_stop
from tests.service.one_node import PIN
from tests.service.payments.test_waits import Down
from tests.service.products.fraud_reports.hotline import ANALYST, CARE, DAY_S, SCAM, TAKEOVER, take_reports
from tests.service.products.rails.hub import BANK, PLAN
from tests.service.products.savings.bank import offer
from tests.service.street import AbortedError

ID_NUMBER, STRANGER = "12345678", "254799000001"


async def test_one_entry_blocks_cancels_and_holds_in_savings_and_one_step_further_until_the_holds_expire(bank):
    offer(bank.node)
    await bank.send(bank.me, bank.mule, 100_000)
    await bank.pay(kind=PaymentKind.SEND_TO_UNREGISTERED, payee=STRANGER, amount_minor=20_000)
    own = {"request_id": bank.new_id(), "msisdn": bank.mule.phone, "currency": "KES", "pin": PIN}
    await bank.call("ManageSavings", action="SAVINGS_ACTION_OPEN", **own)
    await bank.pay(bank.mule, kind="PAYMENT_KIND_SAVE", payee="", amount_minor=30_000)
    await bank.send(bank.mule, bank.friend, 10_000)
    cash = await bank.pay(bank.mule, kind=PaymentKind.CASH_OUT, payee=bank.agent.number, amount_minor=20_000)
    await bank.send(bank.friend, bank.other, 5_000)
    bank.town.set_flags(bank.mule.account, AccountFlag.FROZEN)
    request = {"request_id": bank.new_id(), "kind": TAKEOVER, "since_s": 600}
    first = await bank.report(**request)
    assert (first.disputed_minor, first.cancelled_minor, first.held_minor) == (120_000, 20_000, 80_000 - cash.fee_minor)
    assert {"account", "fraud_report", "payment"} <= {
        one.WhichOneof("what") for one in bank.events(REPORT.newest(bank.store, 1).position)
    }
    assert is_blocked(bank.store, bank.me.account)
    assert bank.held(bank.me, bank.friend, bank.agent, bank.other) == [0, 10_000, 0, 0]
    assert [(one.depth, one.is_exit, one.is_cancelled) for one in (await bank.case()).path] == [
        (1, False, False), (1, True, True), (2, False, False), (2, True, False), (3, False, False),
    ]  # fmt: skip
    *_, hold = (await bank.call("ListHoldings", CARE, account_number=bank.mule.account)).holdings
    assert (hold.name, hold.reference, hold.amount_minor) == ("fraud_hold", "1", 70_000 - cash.fee_minor)
    assert bank.notices(bank.friend) == [(pb.REPORT_OCCASION_HELD, 10_000)]
    first.duplicate = True
    assert await bank.report(**request) == first
    assert not (await bank.report(pin="9753", **request)).number
    with pytest.raises(AbortedError, match="request_id"):
        await bank.report(**request | {"since_s": 5})
    bank.wait(3 * DAY_S + 1)
    assert (bank.held(bank.mule, bank.friend), (await bank.case()).held_minor) == ([0, 0], 0)
    assert await bank.labels() == []


async def test_a_scam_report_disputes_only_the_named_recent_payments_of_its_own_wallet_once(bank):
    old = await bank.send(bank.me, bank.mule, 1_000)
    bank.wait(7 * DAY_S)
    foreign = await bank.send(bank.friend, bank.mule, 1_000)
    for payee, minor in (bank.mule, 2_000), (bank.other, 3_000), (bank.mule, 4_000):
        await bank.send(bank.me, payee, minor)
    assert (await bank.report()).held_minor == 6_000
    for named in {}, {"receipt": old}, {"receipt": foreign}, {"payee": ""}, {"payment_id": b"x"}:
        assert (await bank.report(**named)).status_name == "nothing_to_report"
    assert (await bank.report(payee=f"0{bank.other.phone[3:]}")).held_minor == 3_000
    assert not is_blocked(bank.store, bank.me.account)


async def test_limits_protect_a_merchant_but_never_prevent_a_block(bank):
    shop = {"kind": PaymentKind.PAY_TILL, "payee": bank.shop.number}
    receipts = [(await bank.pay(amount_minor=1_000 + at, **shop)).receipt for at in range(3)]
    answers = await asyncio.gather(*(bank.report(receipt=one) for one in receipts))
    assert sorted(one.status_name for one in answers) == ["ok", "ok", "too_many_reports"]
    for number in 1, 2:
        await bank.judge("REJECTED", number=number)
    assert bank.held(bank.shop) == [0]
    for days, held_minor in (31, 0), (60, 1_000), (0, 1_000):
        bank.wait(days * DAY_S)
        await bank.pay(amount_minor=1_000, **shop)
        answer = await bank.report()
        assert (answer.status_name, answer.held_minor) == ("ok", held_minor)
    for _ in range(2):  # A thief could have made the two reports that did not block.
        await bank.send(bank.me, bank.mule, 1_000)
        assert (await bank.report(kind=TAKEOVER)).held_minor == 1_000
        bank.node.set_pin(bank.me.account, PIN)
    await bank.send(bank.me, bank.mule, 5_000)
    assert (await bank.report(kind=TAKEOVER)).status_name == "too_many_reports"
    assert is_blocked(bank.store, bank.me.account)
    by_care = await bank.call("ReportFraud", CARE, request_id=bank.new_id(), kind=SCAM, account_number=bank.me.account)
    assert by_care.held_minor == 5_000
    for wanted, numbers in ({}, [*range(4, 9), 3]), ({"all": True, "skip": 6}, [2, 1]), ({"account_number": 2**60}, []):
        assert [one.number for one in (await bank.call("ListFraudReports", ANALYST, **wanted)).reports] == numbers


async def test_another_phone_cannot_lock_the_pin_and_learns_no_amounts(bank):
    await bank.send(bank.me, bank.mule, 5_000)
    wrong = {"request_id": bank.new_id(), "from_msisdn": STRANGER}
    assert [(await bank.report(pin=pin, **wrong)).tries_left for pin in ("1111", "1111", "2222", "3333")] == [
        2,
        2,
        1,
        0,
    ]
    assert (await bank.report(from_msisdn=STRANGER)).status_name == "pin_locked"
    assert bank.store.columns[bank.me.account, Column.PIN_TRIES] == 0
    answer = await bank.report(from_msisdn=bank.friend.phone)
    assert answer == pb.ReportFraudResponse(status_name="ok", number=1, is_blocked=True)
    assert bank.held(bank.mule) == [5_000]


async def test_an_id_number_counts_only_once_and_only_if_the_owner_may_have_lost_the_pin(bank):
    customer = Customer(bank.new_id(), bank.me.phone, "A B", Identity("national_id", ID_NUMBER, "1990-01-01"), 0, 0)
    bank.town.commands([CUSTOMER.command(bank.me.account, customer)])

    async def by_id(id_number=ID_NUMBER, **more):
        return await bank.report(id_number=id_number, **{"from_msisdn": bank.town.new_phone()} | more)

    refused = await by_id("87654321")
    assert refused == await by_id() == await by_id(msisdn=STRANGER)
    for _ in range(2):  # The thief tries to use up the reports.
        await bank.send(bank.me, bank.mule, 1_000)
        await bank.report()
    bank.wait(2 * DAY_S)
    bank.node.set_pin(bank.me.account, "9753")
    guesses = [(await by_id(f"8765432{at}", from_msisdn=STRANGER)).status_name for at in range(4)]
    assert guesses == ["id_number_wrong"] * 3 + ["id_tries_used_up"]
    assert await by_id() == refused  # The wallet's attempts are used up too.
    assert not is_blocked(bank.store, bank.me.account)
    bank.wait(DAY_S)
    request_id = bank.new_id()
    assert [(await by_id(request_id=request_id)).number for _ in range(2)] == [3, 3]
    assert is_blocked(bank.store, bank.me.account)
    assert await by_id() == refused


async def test_an_invalid_request_changes_nothing(bank):
    position = bank.store.applied_position
    for field, value in {
        "account_number": bank.me.account, "kind": 7, "since_s": 60, "request_id": b"1", "from_msisdn": "7" * 21,
    }.items():  # fmt: skip
        with pytest.raises(AbortedError, match=f"^{field}"):
            await bank.report(**{field: value})
    assert (await bank.report(currency="XXX")).status_name == "reports_not_offered"
    assert bank.store.applied_position == position
    take_reports(bank.town, "report_hold_h = 0")
    assert (await bank.report()).status_name == "reports_not_offered"


@pytest.mark.parametrize(("races", "held_minor"), [(1, 4_900), (servicer.ATTEMPTS_MAX, 0)])
async def test_a_case_opens_even_if_the_money_moves_meanwhile(bank, monkeypatch, races, held_minor):
    await bank.send(bank.me, bank.mule, 5_000)
    commit, moves = servicer.ReportFiling._commit, [(bank.mule.account, -100)] * races

    async def late(*arguments):
        if moves:
            bank.town.fund([moves.pop()])
        return await commit(*arguments)

    monkeypatch.setattr(servicer.ReportFiling, "_commit", late)
    assert ((await bank.report(kind=TAKEOVER)).number, bank.held(bank.mule)) == (1, [held_minor])
    assert bank.notices(bank.me) == [(pb.REPORT_OCCASION_REPORTED, 0)]


async def test_a_payment_that_overtakes_the_block_joins_the_report(bank, monkeypatch):
    await bank.send(bank.me, bank.mule, 5_000)
    commit = servicer.ReportFiling._commit

    async def late(*arguments):
        await bank.send(bank.me, bank.other, 3_000)
        return await commit(*arguments)

    monkeypatch.setattr(servicer.ReportFiling, "_commit", late)
    answer = await bank.report(kind=TAKEOVER, since_s=600)
    assert (answer.disputed_minor, answer.held_minor, bank.held(bank.mule, bank.other)) == (
        8_000,
        8_000,
        [5_000, 3_000],
    )


async def interrupt_report(bank, monkeypatch, *late_payees, **fields):
    """Dispute 5,000 while a payment to each late payee overtakes the block, and return the fields for a retry."""
    await bank.send(bank.me, bank.mule, 5_000)
    commit, fields = servicer.ReportFiling._commit, {"kind": TAKEOVER, "request_id": bank.new_id(), **fields}

    async def interrupted(*arguments):
        monkeypatch.undo()
        for payee in late_payees:
            await (bank.pay(**BANK) if payee is BANK else bank.send(bank.me, payee, 3_000))
        await commit(*arguments)
        raise UnknownOutcomeError("leadership was lost")

    monkeypatch.setattr(servicer.ReportFiling, "_commit", interrupted)
    with pytest.raises(AbortedError, match="leadership was lost"):
        await bank.report(**fields)
    return fields


async def test_a_retry_adds_the_payment_that_overtook_the_block_and_touches_no_later_one(bank, monkeypatch):
    fields = await interrupt_report(bank, monkeypatch, bank.other, since_s=600)
    bank.wait(700)
    bank.node.set_pin(bank.me.account, PIN)
    offer_waiting_bank_transfers(bank)
    await bank.send(bank.me, bank.other, 1_000)
    assert (await bank.pay(**BANK)).wait_until_ns
    for _ in range(2):
        answer = await bank.report(**fields)
        assert (answer.duplicate, answer.disputed_minor, answer.cancelled_minor) == (True, 8_000, 0)
    assert (answer.held_minor, bank.held(bank.mule)) == (8_000, [5_000])


async def test_a_later_payment_does_not_change_the_payee_of_a_retried_report(bank, monkeypatch):
    fields = await interrupt_report(bank, monkeypatch, bank.mule)
    bank.node.set_pin(bank.me.account, PIN)
    await bank.send(bank.me, bank.other, 1_000)
    assert ((await bank.report(**fields)).disputed_minor, bank.held(bank.mule, bank.other)) == (8_000, [8_000, 0])


async def test_a_last_payment_to_somebody_else_does_not_hide_one_to_the_reported_payee(bank, monkeypatch):
    fields = await interrupt_report(bank, monkeypatch, bank.mule, bank.other)
    answer = await bank.report(**fields)
    assert (answer.disputed_minor, bank.held(bank.mule, bank.other)) == (11_000, [8_000, 3_000])


@pytest.mark.parametrize("later_hold_h", [1, 2, 9])
@pytest.mark.parametrize(("retry_s", "held_minor"), [(5_400, [5_000, 3_000]), (7_300, [0, 0])])
async def test_the_holds_of_a_retry_end_with_the_first_ones(bank, monkeypatch, later_hold_h, retry_s, held_minor):
    take_reports(bank.town, "report_hold_h = 2")
    fields = await interrupt_report(bank, monkeypatch, bank.other, since_s=600)
    take_reports(bank.town, f"report_hold_h = {later_hold_h}")
    bank.wait(retry_s)
    answer = await bank.report(**fields)
    assert (answer.duplicate, answer.disputed_minor, bank.held(bank.mule, bank.other)) == (True, 8_000, held_minor)
    bank.wait(1_900)
    assert bank.held(bank.mule, bank.other) == [0, 0]


async def test_a_retry_keeps_the_hold_period_of_a_report_that_held_nothing(bank, monkeypatch):
    take_reports(bank.town, "report_hold_h = 2")
    monkeypatch.setattr(holds.HoldPlan, "_hold", lambda *_: 0)  # until the interruption
    fields = await interrupt_report(bank, monkeypatch, bank.other, since_s=600)
    assert bank.held(bank.mule) == [0]
    take_reports(bank.town, "report_hold_h = 1")
    bank.wait(5_400)
    await bank.report(**fields)
    assert bank.held(bank.other) == [3_000]


async def test_a_retry_after_the_hold_period_cancels_a_waiting_payment_and_releases_no_hold(bank, monkeypatch):
    offer_waiting_bank_transfers(bank)
    take_reports(bank.town, "wait_from_minor = 1\nwait_h = 48\nreport_hold_h = 1\nwarns_of_scams = false")
    fields = await interrupt_report(bank, monkeypatch, BANK, since_s=600)
    bank.wait(3_700)
    answer = await bank.report(**fields)
    assert answer.cancelled_minor == answer.disputed_minor - 5_000 > 0
    assert answer.held_minor == 5_000


def offer_waiting_bank_transfers(bank):
    processor = bank.leader.pipeline.processor
    processor.risk = replace(processor.risk, fraud=None)
    bank.node.account("system", "KES/partner-hub", kind=AccountKind.LIQUIDITY, flags=0)
    bank.town.document("rails", terms.check_document("", PLAN.encode()), PLAN.encode())
    take_reports(bank.town, "wait_from_minor = 1\nwarns_of_scams = false")


async def test_a_report_never_shortens_a_wait(bank):
    processor = bank.leader.pipeline.processor
    processor.risk = replace(processor.risk, fraud=None)
    take_reports(bank.town, "wait_from_minor = 1\nwait_h = 48\nreport_hold_h = 1\nwarns_of_scams = false")
    for decisions in [], ["REJECTED"], ["spared"], ["UPHELD", "REJECTED"] * 2:
        bank.new_people()
        await bank.send(bank.me, bank.mule, 5_000)
        bank.town.fund([(bank.mule.account, 9_000)])
        bank.town.set_flags(bank.mule.account, AccountFlag.FROZEN)
        assert (await bank.report()).held_minor == 5_000
        for one in decisions:
            await (bank.judge(spared_accounts=[bank.mule.account]) if one == "spared" else bank.judge(one))
        for seconds, held_minor in (2 * DAY_S - 60, 5_000), (120, 0):
            bank.wait(seconds)
            assert bank.held(bank.mule) == [held_minor], decisions


async def test_renewing_a_hold_on_a_part_of_a_wait_does_not_free_the_rest(bank):
    processor = bank.leader.pipeline.processor
    processor.risk = replace(processor.risk, fraud=None)
    await bank.send(bank.me, bank.mule, 3_000)
    bank.town.fund([(bank.mule.account, 2_000)])
    take_reports(bank.town, "wait_from_minor = 1\nwarns_of_scams = false")
    await bank.send(bank.mule, bank.other, 5_000)
    await bank.report()
    assert ((await bank.judge()).held_minor, bank.held(bank.other)) == (3_000, [5_000])


async def test_a_reported_payment_is_not_released_from_review(bank):
    processor = bank.leader.pipeline.processor
    processor.risk = replace(processor.risk, fraud=Down(), unscored_allow_max_minor=100)
    release = {"payment_id": bank.new_id(), "verdict": "VERDICT_RELEASE"}
    assert (await bank.pay(payment_id=release["payment_id"])).status_name == "held_for_review"
    await bank.report()
    with pytest.raises(AbortedError, match="fraud report 1"):
        await bank.call("DecideHeldPayment", ANALYST, **release)
    await bank.judge("REJECTED")
    await bank.call("DecideHeldPayment", ANALYST, **release)
    assert bank.gained_minor(bank.friend) == 50_000


async def test_a_later_payee_is_held_only_for_what_it_received_however_many_report(bank):
    (second,) = bank.town.parties([AccountKind.CUSTOMER], shillings=1_000)
    for victim in bank.me, second:
        await bank.send(victim, bank.mule, 5_000)
    await bank.send(bank.mule, bank.friend, 6_000)
    bank.town.fund([(bank.mule.account, -4_000)])
    assert [(await bank.report(msisdn=one.phone)).held_minor for one in (bank.me, second)] == [5_000, 1_000]
    assert (await bank.judge(spared_accounts=[bank.friend.account])).held_minor == 0


async def test_a_full_report_takes_the_largest_payments(bank, monkeypatch):
    monkeypatch.setattr(cases, "PAYMENTS_MAX", 2)
    monkeypatch.setattr(holds, "HOLDS_MAX", 1)
    for minor in 2_000, 1_000, 3_000:
        await bank.send(bank.me, bank.mule, minor)
    first, rest = await bank.report(), await bank.report()
    assert (first.disputed_minor, first.held_minor, rest.disputed_minor) == (5_000, 2_000, 1_000)


async def test_the_caller_and_the_comment_are_encrypted_and_an_export_names_no_staff(bank):
    bank.node.encrypt()
    await bank.report(kind=TAKEOVER, from_msisdn=STRANGER)
    assert (await bank.judge(comment="Her nephew")).comment == "Her nephew"
    body = bank.store.stored_document(REPORT.name, "1").body.decode()
    assert not any(text in body for text in (STRANGER, "nephew"))
    exported = str(await bank.call("ExportCustomer", "operator/juma", person={"account_number": bank.me.account}))
    assert [text in exported for text in (STRANGER, "nephew", "amina")] == [True, False, False]


async def test_waiting_money_is_held_and_the_outside_payments_of_victim_and_mule_are_cancelled(bank):
    view = bank.leader.view
    await bank.send(bank.me, bank.mule, 60_000)
    offer_waiting_bank_transfers(bank)
    assert (await bank.pay(payee=bank.mule.phone, amount_minor=5_000)).wait_until_ns
    for payer in bank.me, bank.mule:
        assert (await bank.pay(payer, **BANK)).wait_until_ns
    answer = await bank.report(kind=TAKEOVER, payee=bank.mule.phone)
    assert (answer.cancelled_minor, answer.held_minor, bank.held(bank.me, bank.mule)) == (50_000, 65_000, [0, 65_000])
    assert waits.of_account(view.store, bank.mule.account) == []
    await bank.judge()
    await bank.pay_out()
    assert bank.town.balance(bank.mule.account) == 0


async def test_a_send_in_its_stop_window_is_stopped(bank):
    leader = bank.town.leader(tariffs=tariffs_with_stop(25))
    assert (
        await leader.pay(1, payer_msisdn=bank.me.phone, payee=bank.mule.phone)
    ).status_name == "may_still_be_stopped"
    assert ((await bank.report()).cancelled_minor, bank.gained_minor(bank.me)) == (50_000, 0)


async def test_nothing_is_taken_while_a_node_runs_an_older_release(bank, monkeypatch):
    monkeypatch.setattr(type(bank.store), "rules", ATOMIC_GROUPS - 1)
    assert (await bank.report(kind=TAKEOVER)).status_name == "reports_not_offered"
