"""Draws, fees and repayments, and what happens when a payment or an account is in trouble."""

from __future__ import annotations

import asyncio
import random
from unittest.mock import Mock

import pytest
from kibubu.business.v1 import operations_pb2
from kibubu.overdraft.v1 import overdraft_pb2 as pb
from kibubu.payments.v1 import payments_pb2 as p
from kibubu.raft.v1 import raft_pb2
from kibubu.screens.v1 import screens_pb2
from msgspec.structs import replace

from kibubu_client.overdrafts import agree_to_borrow
from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.statuses import FraudDecision
from node.products.overdraft import jobs, records, servicer
from node.products.reversals.orders import propose_reversal
from node.service.payments.pipeline import FAST_PATH_FROM
from node.service.payments.quotes import quote_of
from node.service.payments.stages.intake import order_of
from node.servicers.screens import Quotes
from node.storage.archive.catalog import ArchiveError
from tests.service.leader import tariffs_with_stop
from tests.service.one_node import PIN
from tests.service.operations.shop import pay, put_key
from tests.service.outputs.audit.bank import AMINA
from tests.service.payments.test_destinations import ShippedModel
from tests.service.products.overdraft.lending import DAY_S, Lending, terms_for
from tests.service.street import AbortedError
from tests.service.town import Party

SHORT = "insufficient_funds"


def send(to: Party) -> dict[str, object]:
    return {"kind": p.PAYMENT_KIND_SEND_MONEY, "payee": to.phone}


async def owed(world: Lending, party: Party) -> int:
    return int((await world.of(party)).owed_minor)


async def test_draw_covers_only_the_shortfall_and_a_retry_borrows_nothing_more(world, me):
    payment = world.confirmed(me, 50_000, **send(world.bank.friend))
    assert (payment.borrow_max_minor, payment.borrow_fee_max_minor) == (40_700, 407)  # The fee for sending is 7.00.
    first, again = await world.make(payment), await world.make(payment)
    assert (first.status_name, first.borrowed_minor, first.payer_available_minor) == ("ok", 40_700, 0)
    assert (again.duplicate, again.borrowed_minor, again.receipt) == (True, 40_700, first.receipt)
    assert (await owed(world, me), world.town.available(world.lender.account)) == (41_107, 10_000_000 - 40_700)
    drawn = world.events()[-1].overdraft
    assert (drawn.amount_minor, drawn.fee_minor, drawn.owed_minor, drawn.receipt) == (
        40_700,
        407,
        41_107,
        first.receipt,
    )


async def test_borrowed_money_counts_against_the_cooling_off_allowance(world, me):
    terms = b'currency = "KES"\neffective = 2020-01-01T00:00:00Z\nswap_allowance_minor = 10_000\ncooling_growth = 3'
    world.town.document("protection", "KES/2020-01-01T00:00:00Z", terms)
    swap = {"account_number": me.account, "swapped_s": world.town.now_ns // 10**9 - DAY_S - 1}
    world.town.commands([raft_pb2.Command(set_sim_swap_time=swap)])
    assert (await world.pay(me, 20_000)).borrowed_minor
    assert (await world.pay(me, 10_100)).status_name == "cooling_off_limit_exceeded"
    assert world.town.available(me.account) == 0


async def test_nothing_is_borrowed_beyond_what_the_payer_confirmed_with_the_pin(world, me):
    unconfirmed, stale, by_key = (world.confirmed(me, 50_000) for _ in range(3))
    unconfirmed.borrow_max_minor = 0
    assert (await world.make(unconfirmed)).status_name == SHORT
    assert (await world.make(world.confirmed(me, 50_000), "1357")).status_name == "pin_wrong"
    order = order_of(world.view, 77, by_key)
    order = replace(order, signing=replace(order.signing, is_authorised=True))
    assert (await world.bank.leader.pipeline.decide(order, "")).status_name == SHORT
    world.town.fund([(me.account, -1)])
    assert (await world.make(stale)).status_name == "price_has_changed"
    dearer = world.confirmed(me, 50_000)
    world.put_terms(("access_fee_bps = 100", "access_fee_bps = 101"))
    assert (await world.make(dearer)).status_name == "price_has_changed"
    assert await owed(world, me) == 0


async def test_draws_need_consent_a_listed_kind_and_room_under_the_limit(world, me):
    assert (await world.pay(me, 210_100)).status_name == SHORT
    assert (await world.pay(me, 50_000, kind=p.PAYMENT_KIND_BUY_AIRTIME, payee=me.phone)).status_name == SHORT
    to_lender = {"kind": p.PAYMENT_KIND_PAY_BILL, "payee": world.lender.number, "reference": "1"}
    assert (await world.pay(me, 50_000, **to_lender)).status_name == SHORT
    assert (await world.pay(me, 110_000)).borrowed_minor == 100_000
    assert (await world.pay(me, 99_100)).status_name == SHORT
    confirmed, opt_in = world.confirmed(me, 99_000), world.bank.new_id()
    for action in (pb.ACTION_OPT_OUT, pb.ACTION_OPT_IN, pb.ACTION_OPT_OUT, pb.ACTION_OPT_IN):
        await world.manage(me, action, request_id=opt_in if action == pb.ACTION_OPT_IN else b"")
    assert (await world.make(confirmed)).status_name == SHORT, "a late retry must not opt in again"
    assert (await world.manage(me, pb.ACTION_OPT_IN, "1357")).status_name == "pin_wrong"
    assert (await world.manage(world.bank.shop, pb.ACTION_OPT_IN)).status_name == "tariff_missing"
    await world.manage(me, pb.ACTION_OPT_IN)
    assert (await world.pay(me, 99_000)).status_name == "ok"


async def test_incoming_money_repays_first_and_cannot_be_spent_on_either_path(world, me):
    await world.pay(me, 60_000)
    world.town.fund([(me.account, 70_000)])
    others = world.town.parties([AccountKind.CUSTOMER] * FAST_PATH_FROM, shillings=1_000)
    payments = [{"payment": world.confirmed(one, 20_000), "pin": PIN} for one in (me, *others)]
    items = (await world.bank.call("MakePayments", payments=payments)).items
    assert [one.outcome.status_name for one in items] == [SHORT] + ["ok"] * FAST_PATH_FROM
    assert (await world.pay(me, 10_000)).status_name == "ok"
    active = world.bank.store.columns[me.account, Column.FEATURES :].tolist()
    await world.collect()
    assert (await owed(world, me), world.town.available(me.account)) == (0, 9_500)
    assert world.town.available(world.lender.account) == 10_000_500
    assert world.bank.store.columns[me.account, Column.FEATURES :].tolist() == active
    repaid = world.events()[-1].overdraft
    assert (repaid.amount_minor, repaid.owed_minor, repaid.wallet_available_minor) == (50_500, 0, 9_500)
    lines = (await world.bank.call("GetCustomerStatement", AMINA, account_number=me.account)).lines
    shown = {one.description: (one.in_minor, one.out_minor, one.receipt) for one in lines}
    assert (shown["Overdraft used"], shown["Overdraft repaid"]) == ((50_000, 0, ""), (0, 50_500, repaid.receipt))


async def test_followers_quote_shows_the_draw_only_after_opting_in(world, me):
    (other,) = world.town.parties([AccountKind.CUSTOMER], shillings=100)
    response = screens_pb2.ReadResponse()
    Quotes(world.view).answer([world.confirmed(one, 60_000) for one in (me, other)], response)
    shown = [(one.status_name, one.borrow_minor, one.borrow_daily_fee_minor) for one in response.quotes]
    assert shown == [("ok", 50_000, 600), ("ok", 0, 0)]


async def test_daily_fees_follow_the_bands_and_end_at_the_cap(world, me):
    await world.pay(me, 40_000)
    await world.days_pass(3)
    assert await owed(world, me) == 30_300
    await world.days_pass(27)
    assert (await owed(world, me), (await world.of(me)).is_overdue) == (30_300 + 27 * 300, False)
    await world.days_pass(1)
    assert ((await world.of(me)).is_overdue, (await world.pay(me, 1_000)).status_name) == (True, SHORT)
    await world.days_pass(40)
    assert await owed(world, me) == 45_000
    world.town.fund([(me.account, 45_000)])
    await world.collect()
    assert (await world.pay(me, 1_000)).borrowed_minor == 1_000


@pytest.mark.parametrize("decision", [FraudDecision.HOLD, FraudDecision.REFUSE])
async def test_payment_that_the_fraud_check_stops_borrows_nothing(world, me, decision):
    world.town.check.decision = decision
    assert (await world.pay(me, 50_000, **send(world.bank.friend))).status_name == "refused_by_fraud_check"
    assert (await owed(world, me), world.town.available(me.account), len(world.events())) == (0, 10_000, 1)


async def test_challenged_payment_borrows_only_after_the_answer(world, me):
    world.town.check.decision, world.town.check.would_ask = FraudDecision.CHALLENGE, True
    payment = world.confirmed(me, 50_000, **send(world.bank.friend))
    asked = await world.make(payment)
    assert (asked.status_name, await owed(world, me)) == ("payment_challenged", 0)
    answer = world.bank.friend.phone[-3:] if asked.question == p.QUESTION_RECEIVER_DIGITS else "2"
    for _ in range(2):
        paid = await world.make(payment, "", answer)
        assert (paid.status_name, paid.borrowed_minor, await owed(world, me)) == ("ok", 40_700, 41_107)
    assert world.events()[-1].overdraft.receipt == paid.receipt


async def test_stopped_payment_repays_its_draw_and_the_access_fee_stays(world, me):
    world.view.tariffs = tariffs_with_stop(25)
    paid = await world.pay(me, 50_000, **send(world.bank.friend))
    await world.collect()
    assert (paid.status_name, await owed(world, me)) == ("may_still_be_stopped", 41_107)
    await world.bank.call("StopPayment", payer_msisdn=me.phone, currency="KES", receipt=paid.receipt)
    await world.collect()
    assert (await owed(world, me), world.town.available(me.account)) == (0, 10_000 - 407)


async def give_back(world: Lending, receiver: Party, receipt: str) -> str:
    return str(
        (await world.pay(receiver, 0, kind=p.PAYMENT_KIND_REVERSAL, payee="", original_receipt=receipt)).status_name
    )


async def test_reversed_payment_repays_its_draw(world, me):
    paid = await world.pay(me, 50_000, **send(world.bank.friend))
    assert await give_back(world, world.bank.friend, paid.receipt) == "ok"
    await world.collect()
    assert (await owed(world, me), world.town.available(me.account)) == (0, 10_000 - 700 - 407)


async def test_debtor_and_accomplice_cannot_move_incoming_money_out_by_reversing_an_old_payment(world, me):
    friend = world.bank.friend
    old = await world.pay(friend, 30_000, **send(me))
    await world.pay(me, 90_000)
    world.town.fund([(me.account, 50_000)])
    assert [await give_back(world, who, old.receipt) for who in (me, friend)] == ["receiver_has_not_the_money"] * 2
    world.town.fund([(me.account, 30_500)])
    assert await give_back(world, me, old.receipt) == "ok"
    await world.collect()
    assert await owed(world, me) == 0


@pytest.mark.parametrize("is_by_staff", [False, True])
async def test_reversal_by_staff_or_from_a_frozen_wallet_comes_before_the_debt(world, me, is_by_staff):
    await world.pay(me, 60_000)
    payment = world.confirmed(world.bank.friend, 20_000, **send(me))
    receipt = (await world.make(payment)).receipt
    if is_by_staff:
        order = propose_reversal(world.view, 77, int.from_bytes(payment.payment_id), 0, b"amina", return_fee=False)
        status = (await world.bank.leader.pipeline.decide(order, "")).status_name
    else:
        world.town.set_flags(me.account, AccountFlag.FROZEN)
        status = await give_back(world, world.bank.friend, receipt)
    assert status == "reversal_is_reserved"


async def test_reversal_never_undoes_a_repayment_or_borrows(world, me):
    await world.pay(me, 60_000)
    mistake = await world.pay(world.bank.friend, 30_000, **send(me))
    await world.collect()
    assert (await give_back(world, me, mistake.receipt), await owed(world, me)) == (
        "receiver_has_not_the_money",
        20_500,
    )


async def test_frozen_debtor_neither_borrows_nor_repays_and_cannot_be_closed(world, me):
    await world.pay(me, 130_000)
    close = raft_pb2.Command(request_id=world.bank.new_id(), set_flags={"account_number": me.account, "flags": 5})
    assert (await world.bank.leader.admission.submit(commands=[close])).commands[0].status.name == "ACCOUNT_HAS_BALANCE"
    world.town.fund([(me.account, 1_000)])
    world.town.set_flags(me.account, AccountFlag.FROZEN)
    assert (await world.pay(me, 5_000)).status_name == "payer_frozen"
    await world.days_pass(1)
    assert await owed(world, me) == 121_200 + 2_160
    world.town.set_flags(me.account, AccountFlag.PIN_LOCKED)
    await world.collect()
    assert await owed(world, me) == 121_200 + 2_160 - 1_000


async def test_operator_corrects_a_debt_by_a_transfer_to_the_control_account(world, me):
    await world.pay(me, 60_000)
    sides = {"debit_account": (await world.of(me)).debt_account_number}
    await world.bank.debit(amount_minor=50_500, credit_account=world.view.parties.system(404, "overdrafts"), **sides)
    await world.days_pass(5)
    assert await owed(world, me) == 0
    world.town.set_flags(me.account, AccountFlag.CLOSED)


async def test_one_frozen_debt_or_lender_stops_no_other_work_and_logs_no_refusals(world, me):
    other = await world.borrower()
    for one in (me, other):
        await world.pay(one, 130_000)
    world.town.set_flags((await world.of(me)).debt_account_number, AccountFlag.FROZEN)
    await world.days_pass(1)
    assert [await owed(world, one) for one in (me, other)] == [121_200, 123_360]
    world.town.set_flags(world.lender.account, AccountFlag.FROZEN)
    world.town.fund([(me.account, 100), (other.account, 100)])
    position = world.bank.store.applied_position
    await world.collect()
    assert world.bank.store.applied_position == position


async def test_lender_that_cannot_be_repaid_earns_no_daily_fees(world, me, monkeypatch):
    await world.pay(me, 130_000)
    world.town.set_flags(world.lender.account, AccountFlag.FROZEN)
    world.town.fund([(me.account, 121_200)])
    await world.days_pass(2)
    with monkeypatch.context() as patch:
        patch.setattr(jobs, "read_debt", spy := Mock(wraps=jobs.read_debt))
        await world.collect()
    assert spy.call_count == 0, "a waiting debt must not be read in every round"
    world.town.set_flags(world.lender.account)
    await world.days_pass(0.001)
    assert (await owed(world, me), world.town.available(world.lender.account)) == (0, 10_001_200)


@pytest.mark.parametrize("reference", [0, 1, 1 << 63])
async def test_debt_that_an_operator_restores_is_repaid_to_the_lender(world, me, reference):
    sides = {"debit_account": world.view.parties.system(404, "overdrafts"), "reference": reference}
    await world.bank.debit(amount_minor=4_000, credit_account=(await world.of(me)).debt_account_number, **sides)
    assert await owed(world, me) == 4_000
    await world.collect()
    assert (await owed(world, me), world.town.available(world.lender.account)) == (0, 10_004_000)


async def test_debt_in_an_unreadable_archive_stops_no_other_debt_or_payment(world, me, monkeypatch):
    other = await world.borrower()
    for one in (me, other):
        await world.pay(one, 130_000)
    payments = [world.confirmed(one, 10_000) for one in (me, other)]
    lost, moves = (await world.of(me)).debt_account_number, world.bank.store.moves

    def readable_moves(account: int, *bounds):
        if account == lost:
            raise ArchiveError("the archive is not mounted")
        return moves(account, *bounds)

    monkeypatch.setattr(world.bank.store, "moves", readable_moves)
    assert [one.status_name for one in await asyncio.gather(*map(world.make, payments))] == [SHORT, "ok"]
    world.town.fund([(me.account, 100), (other.account, 1_300)])
    await world.days_pass(1)
    assert await owed(world, other) == 130_000 + 2_160


async def test_many_small_draws_and_repayments_do_not_grow_a_history_without_bound(world, me, monkeypatch):
    monkeypatch.setattr(records, "ENTRIES_MAX", 6)
    draws = [(await world.pay(me, minor)).status_name for minor in (20_000, 1_000, 1_100, 1_200)]
    assert draws == ["ok"] * 3 + [SHORT]
    for _ in range(3):
        world.town.fund([(me.account, 100)])
        await world.days_pass(0.001)
    assert (await owed(world, me), (await world.pay(me, 100)).status_name) == (12_221 - 100, SHORT)
    await world.days_pass(1)
    assert await owed(world, me) == 12_221 - 300
    world.town.fund([(me.account, 20_000)])
    await world.days_pass(0.001)
    assert (await owed(world, me), (await world.of(me)).available_minor) == (0, 200_000)


async def test_lender_without_funds_lends_nothing_even_when_two_draws_race(world, me):
    other = await world.borrower()
    world.town.fund([(world.lender.account, 60_000 - 10_000_000)])
    assert world.confirmed(me, 80_000).borrow_max_minor == 0
    payments = [world.confirmed(one, 60_000) for one in (me, other)]
    outcomes = await asyncio.gather(*map(world.make, payments))
    assert [(one.status_name, one.borrowed_minor) for one in outcomes] == [("ok", 50_000), ("refused_by_ledger", 0)]
    assert (await owed(world, other), world.town.available(other.account)) == (0, 10_000)
    assert [one.overdraft.change for one in world.events()].count(pb.CHANGE_DRAWN) == 1


async def test_new_lender_gets_no_consent_limit_or_repayment_of_the_old_one(world, me):
    await world.pay(me, 60_000)
    (rival,) = world.town.parties([AccountKind.PAYBILL], shillings=1_000)
    world.put_terms(lender=rival)
    world.town.fund([(me.account, 50_500)])
    await world.collect()
    own = await world.of(me)
    assert (own.owed_minor, own.has_opted_in, own.limit_minor, world.town.available(rival.account)) == (
        0,
        False,
        0,
        100_000,
    )


@pytest.mark.parametrize("event", ["pin", "sim"])
async def test_opting_in_does_not_end_the_cool_down(world, me, event):
    world.put_terms(("cool_down_hours = 0", ""))
    await world.days_pass(2)
    assert (await world.of(me)).available_minor == 200_000
    if event == "pin":
        change = {"request_id": world.bank.new_id(), "msisdn": me.phone, "currency": "KES"}
        for old, new in ((PIN, "7391"), ("7391", PIN)):
            change["request_id"] = world.bank.new_id()
            assert not (await world.bank.call("ChangePin", pin=old, new_pin=new, **change)).status
    else:
        world.town.commands(
            [
                raft_pb2.Command(
                    set_sim_swap_time={"account_number": me.account, "swapped_s": world.town.now_ns // 10**9}
                )
            ]
        )
    for action in (pb.ACTION_OPT_OUT, pb.ACTION_OPT_IN):
        await world.manage(me, action)
    assert (await world.pay(me, 20_000)).status_name == SHORT
    await world.days_pass(2)
    assert (await world.pay(me, 20_000)).status_name == "ok"


@pytest.mark.parametrize("has_shillings", [0, 100])
async def test_shipped_model_passes_a_small_draw_and_checks_the_whole_limit_to_a_stranger(world, has_shillings):
    me, friend = await world.borrower(0, 2_000_000), world.bank.friend
    for day in range(60):
        world.town.fund([(me.account, 60_000 + day % 7 * 10_000 - world.town.available(me.account))])
        await world.pay(me, 20_000 + day % 5 * 5_000, **(send(friend) if day % 3 == 0 else {}))
        world.town.pass_time(world.bank.leader, DAY_S)
    world.town.fund([(me.account, has_shillings * 100 - world.town.available(me.account))])
    world.town.check.score = ShippedModel().score
    (stranger,) = world.town.parties([AccountKind.CUSTOMER])
    world.town.pass_time(world.bank.leader, DAY_S)
    for to in ({}, send(friend)):
        assert (await world.pay(me, 30_000, **to)).status_name == "ok"
        world.town.pass_time(world.bank.leader, 3_600)
    stolen = await world.pay(me, 1_900_000, **send(stranger))
    assert stolen.status_name in ("payment_challenged", "refused_by_fraud_check"), stolen.score_ppm


@pytest.mark.parametrize(
    ("old", "new", "field"),
    [
        ("cost_max_bps = 5_000", "cost_max_bps = 99", "access_fee_bps"),
        ("up_to_minor = 50_000", "up_to_minor = 10_000", "daily_fees"),
        ('"pay_bill"', '"remittance"', "kinds"),
        ("due_days = 30", "due_days = 31", "effective"),
        ('lender = "', 'lender = "9', "lender"),
    ],
)
async def test_invalid_or_backdated_terms_are_refused(world, old, new, field):
    body = terms_for(world.lender.number)[1].replace(old.encode(), new.encode())
    with pytest.raises(AbortedError, match=field):
        await world.bank.call("PutDocument", AMINA, request_id=world.bank.new_id(), kind="overdraft", body=body)


async def test_limits_do_not_get_around_maker_checker(world, me):
    credential = put_key(world.town.node, "credit", [world.lender.account], approval_above_minor=100_000)
    world.town.document("two_persons", "all", b'documents = ["tariff"]')
    assert "maker-checker" in (await world.set_limits((me.phone, 1))).refusal.sentence
    for limit_minor, problems in ((100_001, 1), (100_000, 0)):
        assert (
            len((await world.set_limits((me.phone, limit_minor), who="api/x", credential=credential)).problems)
            == problems
        )
    assert (await world.set_limits((me.phone, 1), who="api/x")).HasField("refusal")
    assert (await world.of(me)).limit_minor == 100_000
    with pytest.raises(AbortedError, match="limits"):
        await world.set_limits(*[(me.phone, 1)] * 1_001)


async def test_pages_and_rounds_reach_every_debtor(world, monkeypatch):
    monkeypatch.setattr(servicer, "ACCOUNTS_IN_PAGE_MAX", 2)
    monkeypatch.setattr(jobs, "ACCOUNTS_IN_POLL_MAX", 2)
    debtors = [await world.borrower() for _ in range(3)]
    for one in debtors:
        await world.pay(one, 20_000)
    first = await world.bank.call("ListOverdrafts", "finance/juma", currency="KES")
    last = await world.bank.call(
        "ListOverdrafts", AMINA, currency="KES", after_account_number=first.next_after_account_number
    )
    assert [one.account_number for one in (*first.overdrafts, *last.overdrafts)] == [one.account for one in debtors]
    world.town.fund([(one.account, 10_100) for one in debtors])
    for left in ([0, 0, 10_100], [0, 0, 0]):
        await world.collect()
        assert [await owed(world, one) for one in debtors] == left


@pytest.mark.parametrize("seed", [1, 2])
async def test_ring_of_borrowers_gains_nothing_and_the_lender_loses_nothing(world, seed):
    rng, ring, paid = random.Random(seed), [await world.borrower() for _ in range(3)], []
    for _ in range(60):
        (payer, payee), move = rng.sample(ring, 2), rng.choice("ppppsrrcdo")
        if move == "p":
            world.view.tariffs = tariffs_with_stop(rng.choice((0, 0, 25)))
            paid.append((payer, payee, (await world.pay(payer, rng.randint(1, 900) * 100, **send(payee))).receipt))
        elif move == "s" and paid and paid[-1][2]:
            await world.bank.call("StopPayment", payer_msisdn=paid[-1][0].phone, currency="KES", receipt=paid[-1][2])
        elif move == "r" and paid:
            await give_back(world, *rng.choice(paid)[1:])
        elif move == "o":
            await world.manage(payer, rng.choice((pb.ACTION_OPT_IN, pb.ACTION_OPT_IN, pb.ACTION_OPT_OUT)))
        else:
            await world.days_pass(int(move == "d"))
        debts_minor = sum([await owed(world, one) for one in ring])
        assert sum(world.town.balance(one.account) for one in ring) - debts_minor <= 30_000
        assert world.town.balance(world.lender.account) + debts_minor >= 10_000_000
    assert {pb.CHANGE_DRAWN, pb.CHANGE_REPAID} <= {one.overdraft.change for one in world.events()}


@pytest.mark.parametrize("payee", ["shop", "friend", "agent"])
async def test_a_businesss_request_never_borrows_whoever_it_pays(world, me, payee):
    bank, is_withdrawal = world.bank, payee == "agent"
    world.put_terms(('"pay_bill"]', '"pay_bill", "cash_out"]'))
    key = put_key(bank.node, "duka", [(bank.agent if is_withdrawal else bank.shop).account])
    purpose = {"purpose": operations_pb2.PURPOSE_WITHDRAWAL} if is_withdrawal else {}
    order = pay(me, getattr(bank, payee), 50_000, **purpose)
    submission = operations_pb2.Submission(credential=key, idempotency_key="1", order=order)
    (answer,) = await bank.business.operations.submit_all([submission])
    payment = p.Payment(
        payment_id=bank.new_id(), kind=p.PAYMENT_KIND_PAY_REQUEST, payer_msisdn=me.phone, currency="KES",
        original_payment_id=answer.operation.operation_id,
    )  # fmt: skip
    agree_to_borrow(payment, quote := quote_of(world.view, payment))
    payment.borrow_max_minor, payment.borrow_fee_max_minor = 100_000, 100_000
    outcome = await world.make(payment)
    await bank.business.operations.writer.settle()
    assert (quote.borrow_minor, outcome.status_name, outcome.borrowed_minor) == (0, "insufficient_funds", 0)
