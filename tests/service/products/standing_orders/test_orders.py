"""Creating, paying and changing standing orders, on the real ledger."""

from __future__ import annotations

import asyncio
from datetime import date
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest
from kibubu.business.v1.operations_pb2 import Order
from kibubu.raft.v1 import raft_pb2
from kibubu.standing_orders.v1 import standing_orders_pb2 as pb

from kibubu_client.country_clock import date_of_day, day_of_date
from node.ledger import fraud_stops
from node.ledger.columns import AccountFlag, AccountKind
from node.ledger.statuses import FraudDecision
from node.payments.pin import verifier
from node.payments.tariffs import DatedTariffs, tariff_of
from node.products.overdraft.records import CONSENT, LIMIT, Consent, Limit
from node.products.savings.public import SAVE
from node.products.savings.records import savings_of
from node.products.standing_orders import api, jobs, orders
from node.products.standing_orders.jobs import PAGE_ORDERS_MAX
from node.products.standing_orders.records import ENDED_LISTED_MAX, RUN
from node.service.accounts.sub_accounts import opening
from node.service.limits import NAME_LOOKUPS_DAY_MAX
from tests.service.one_node import PIN, PIN_KEY, raw
from tests.service.operations.shop import AbortedError, Shop, SlowPayee, ending
from tests.service.products.overdraft.lending import terms_for
from tests.service.products.savings.bank import offer
from tests.service.products.standing_orders.cost import measure
from tests.service.products.standing_orders.customer import (
    ACTIVE,
    AMOUNT_MINOR,
    CANCELLED,
    KEY,
    PAUSED,
    SETTINGS,
    Customer,
)
from tests.service.taxed import TAXED, named, open_tax_accounts
from tests.service.town import KES


def command(shop: Shop, **action: object) -> None:
    shop.town.commands([raft_pb2.Command(**action)])  # type: ignore[arg-type]


def new_pin(customer: Customer) -> None:
    account = customer.account
    customer.shop.town.pass_time(customer.shop.leader, 1)
    command(
        customer.shop, set_pin_verifier={"account_number": account, "pin_verifier": verifier(PIN_KEY, account, PIN)}
    )


def swap_sim(customer: Customer) -> None:
    swap = {"account_number": customer.account, "swapped_s": customer.shop.town.now_ns // 10**9}
    command(customer.shop, set_sim_swap_time=swap)


async def test_without_configuration_no_order_can_be_created(shop: Shop) -> None:
    assert (await Customer(shop).create()).status_name == "tariff_missing"


async def test_orders_pay_a_person_a_till_and_a_bill_once_from_the_pay_hour(customer: Customer, shop: Shop) -> None:
    await customer.create()
    await customer.create(kind=2, payee=shop.till.number, every_days=7)
    await customer.create(kind=3, payee=shop.paybill.number, reference="flat-7", every_days=0)
    customer.move_to(customer.today + 1, hour=7)
    await customer.run()
    assert shop.gained(shop.customer) == 0
    customer.move_to(customer.today, hour=8)
    for _ in range(2):
        await customer.run()
    assert [await customer.results(index) for index in range(3)] == [["ok"]] * 3
    (day, *_) = (await customer.call("ListRuns", "operator", currency="KES")).runs
    assert (day.paid, day.paid_minor + day.fees_minor) == (3, -shop.gained(shop.customer))
    for _ in range(7):
        await customer.next_day()
    assert [len(await customer.results(index)) for index in range(3)] == [8, 2, 1]
    assert (shop.gained(shop.friend), (await customer.orders())[2].state) == (8 * AMOUNT_MINOR, pb.ORDER_STATE_ENDED)


async def test_the_31st_is_paid_on_a_shorter_months_last_day_after_a_reminder(customer: Customer) -> None:
    await customer.create(every_days=0, every_months=1, first_day=day_of_date(date(2027, 1, 31)))
    await customer.next_day(day_of_date(date(2027, 1, 29)) - customer.today)
    customer.new_texts()
    await customer.next_day()
    (reminder,) = customer.new_texts()
    assert ("Standing order 101: Ksh150.00" in reminder, "is due on 31/1/27" in reminder) == (True, True)
    for _ in range(21):
        await customer.next_day(3)
    assert await customer.paid_dates() == [date(2027, 1, 31), date(2027, 2, 28), date(2027, 3, 31)]


async def test_a_retried_creation_returns_the_same_order_and_needs_the_pin(customer: Customer) -> None:
    first, again = [await customer.create(request_id=raw(1)) for _ in range(2)]
    wrong = await customer.create(pin="1111", request_id=raw(1))
    other = await customer.create(request_id=raw(1), amount_minor=16_000)
    assert (first, wrong.status_name, wrong.pin_tries_left) == (again, "pin_wrong", 2)
    assert (other.status_name, len(await customer.orders())) == ("payment_id_used_for_another_payment", 1)


async def test_terms_that_cannot_be_paid_or_were_not_shown_create_nothing(customer: Customer, shop: Shop) -> None:
    for changes, status in (
        ({"amount_minor": -1}, "amount_must_be_positive"), ({"payee": "254799999999"}, "payee_not_found"),
        ({"payee": customer.phone}, "payer_is_payee"), ({"kind": 8, "payee": shop.agent.number}, "kind_unknown"),
        ({"kind": 3, "payee": shop.paybill.number}, "reference_malformed"),
    ):  # fmt: skip
        assert (await customer.create(**changes)).status_name == status
    unseen = {"request_id": raw(1), "msisdn": customer.phone, "terms": customer.terms(), "pin": PIN, "quote_digest": 1}
    assert (await customer.call("CreateStandingOrder", **unseen)).status_name == "price_has_changed"
    with pytest.raises(AbortedError, match=r"terms\.first_day: must be tomorrow"):
        await customer.create(first_day=customer.today)
    assert await customer.orders() == []


async def test_a_customer_has_at_most_the_configured_number_of_orders(customer: Customer, shop: Shop) -> None:
    shop.town.document("standing_orders", KEY, SETTINGS + b"orders_max = 2\n")
    assert [(await customer.create()).status_name for _ in range(3)] == ["ok", "ok", "too_many_orders"]
    await customer.change(CANCELLED)
    assert (await customer.create()).order.number == 103


async def test_short_funds_cost_nothing_send_one_sms_and_are_not_retried(customer: Customer, shop: Shop) -> None:
    await customer.create(amount_minor=1_000_000)
    customer.new_texts()
    await customer.next_day()
    assert (shop.gained(shop.customer), len(customer.new_texts())) == (0, 1)
    shop.town.fund([(customer.account, 100_000)], KES)
    await customer.run()
    assert await customer.results() == ["insufficient_funds"]
    await customer.next_day()
    assert await customer.results() == ["insufficient_funds", "ok"]


async def test_after_downtime_three_missed_days_are_paid_and_older_ones_reported(customer: Customer) -> None:
    await customer.create()
    await customer.next_day(6)
    assert await customer.results() == ["request_expired"] * 2 + ["ok"] * 4
    assert sum("Our service was down" in text for text in customer.new_texts()) == 2


@pytest.mark.parametrize("was_applied", [False, True])
async def test_a_new_leader_pays_and_reminds_exactly_once(customer: Customer, shop: Shop, was_applied: bool) -> None:
    await customer.create()
    await customer.create(every_days=7, first_day=customer.today + 2)
    customer.new_texts()
    customer.move_to(customer.today + 1)
    for entries_applied in (0, 1):  # The first leader loses the payment's entry, and the second a later one.
        shop.node.immediate = False
        running = asyncio.create_task(customer.run())
        for _ in range(entries_applied):
            await shop.node.until_waiting()
            shop.node.apply_next()
        await shop.node.until_waiting()
        shop.node.term += 1
        shop.node.lose_next(but_apply=was_applied)
        await running
        shop.node.immediate = True
        shop.elect()
    await customer.run()
    assert (shop.gained(shop.friend), len(customer.new_texts())) == (AMOUNT_MINOR, 2)
    assert RUN.read_or_empty(shop.store, "KES").paid == 1


async def test_a_new_leader_continues_from_the_cursor(customer: Customer, shop: Shop, monkeypatch) -> None:
    monkeypatch.setattr(jobs, "SEGMENT_ORDERS", 1)
    monkeypatch.setattr(jobs, "PAGE_ORDERS_MAX", 1)
    await customer.create(kind=2, payee=shop.till.number, every_days=7)
    for every_days in (7, 1, 1):
        await customer.create(every_days=every_days)
    shop.leader.pipeline.payee_check, tried, attempt = SlowPayee(shop.till), [], jobs.OrderRun._attempt

    async def losing_the_term(self, keys, *arguments):
        tried.extend(key[-3:] for key in keys)
        shop.node.term += len(tried) == 3
        return await attempt(self, keys, *arguments)

    monkeypatch.setattr(jobs.OrderRun, "_attempt", losing_the_term)
    await customer.next_day()
    shop.elect()
    await customer.run()
    assert tried == ["102", "103", "104", "104", "101"]
    assert (RUN.read_or_empty(shop.store, "KES").paid, shop.gained(shop.friend)) == (4, 3 * AMOUNT_MINOR)


async def test_a_paused_order_skips_its_days_and_resumes_only_with_the_pin(customer: Customer, shop: Shop) -> None:
    await customer.create()
    assert await customer.change(PAUSED, pin="") == "ok"
    await customer.next_day()
    customer.move_to(customer.today + 1, hour=1)
    assert [await customer.change(ACTIVE, pin=pin) for pin in ("1111", PIN)] == ["pin_wrong", "ok"]
    customer.move_to(customer.today)
    await customer.run()
    assert shop.gained(shop.friend) == 0
    await customer.next_day()
    assert [await customer.change(state) for state in (CANCELLED, CANCELLED, ACTIVE)] == ["ok", "ok", "request_expired"]
    await customer.next_day()
    assert shop.gained(shop.friend) == AMOUNT_MINOR


async def test_a_cancellation_is_refused_while_the_instalment_is_being_paid(customer: Customer, shop: Shop) -> None:
    await customer.create(kind=2, payee=shop.till.number)
    shop.leader.pipeline.payee_check = payee = SlowPayee(shop.till)
    running = asyncio.create_task(customer.next_day())
    await payee.until_asked(1)
    with pytest.raises(AbortedError, match="is being paid"):
        await customer.change(CANCELLED)
    payee.may_answer.set()
    await running
    assert await customer.change(CANCELLED) == "ok"
    await customer.next_day()
    assert await customer.results() == ["ok"]


async def test_an_instalment_waits_for_a_cancellation_that_is_not_applied_yet(customer: Customer, shop: Shop) -> None:
    await customer.create()
    customer.move_to(customer.today + 1)
    shop.node.immediate = False
    cancelling = asyncio.create_task(customer.change(CANCELLED))
    await shop.node.until_waiting()
    running = asyncio.create_task(customer.run())
    for _ in range(100):
        await asyncio.sleep(0)
    shop.node.immediate = True
    shop.node.apply_next()
    await running
    assert (await cancelling, await customer.results()) == ("ok", [])


async def test_the_new_owner_of_the_payees_number_is_never_paid(customer: Customer, shop: Shop) -> None:
    await customer.create()
    handle = {"key": "msisdn", "value": shop.friend.phone}
    command(shop, remove_handle={"account_number": shop.friend.account, "handle": handle})
    await customer.next_day()
    (stranger,) = shop.town.parties([AccountKind.CUSTOMER], KES, shillings=10_000)
    command(shop, remove_handle={"account_number": stranger.account, "handle": handle | {"value": stranger.phone}})
    command(shop, add_handle={"account_number": stranger.account, "handle": handle})
    await customer.next_day()
    assert await customer.results() == ["payee_not_found", "quote_has_expired"]
    assert "new owner" in customer.new_texts()[-1]
    assert (await customer.change(ACTIVE), shop.gained(shop.customer)) == ("payee_not_found", 0)


@pytest.mark.parametrize(
    ("flag", "status"), [(AccountFlag.FROZEN, "payer_frozen"), (AccountFlag.PIN_LOCKED, "pin_locked")]
)
async def test_a_frozen_or_blocked_payer_pays_nothing(customer: Customer, shop: Shop, flag: int, status: str) -> None:
    await customer.create()
    command(shop, change_flags={"account_number": customer.account, "add": flag})
    await customer.next_day()
    assert (await customer.results(), shop.gained(shop.customer)) == ([status], 0)
    assert "was NOT paid" in customer.new_texts()[-1]


async def test_closing_the_account_ends_its_orders(customer: Customer, shop: Shop) -> None:
    (empty,) = shop.town.parties([AccountKind.CUSTOMER], KES, shillings=0)
    customer.account, customer.phone = empty.account, empty.phone
    await customer.create()
    command(shop, change_flags={"account_number": empty.account, "add": AccountFlag.CLOSED})
    await customer.next_day()
    assert ((await customer.orders())[0].state, await customer.results()) == (pb.ORDER_STATE_ENDED, [])


@pytest.mark.parametrize("is_sim", [False, True])
async def test_a_new_pin_or_sim_stops_an_order_until_it_is_resumed(customer: Customer, is_sim: bool) -> None:
    await customer.create()
    (swap_sim if is_sim else new_pin)(customer)
    await customer.next_day()
    assert "Resume it with your PIN" in customer.new_texts()[-1]
    assert (await customer.orders())[0].state == pb.ORDER_STATE_NEEDS_PIN
    assert await customer.change(ACTIVE) == "ok"
    await customer.next_day()
    assert await customer.results() == ["pin_not_set", "ok"]


async def test_an_order_that_is_resumed_on_its_due_day_pays_on_the_day_shown(customer: Customer) -> None:
    await customer.create(every_days=0, every_months=1)
    await customer.run()
    new_pin(customer)
    customer.move_to(customer.today + 1, hour=1)
    assert (await customer.orders())[0].next_day == customer.today
    assert await customer.change(ACTIVE) == "ok"
    await customer.next_day(0)
    assert await customer.results() == ["ok"]


async def test_the_sms_of_a_resumed_order_names_its_next_due_day(customer: Customer) -> None:
    await customer.create(every_days=0, every_months=1)
    await customer.next_day()
    new_pin(customer)
    due = date_of_day((await customer.orders())[0].next_day)
    assert await customer.change(ACTIVE) == "ok"
    assert f"is due on {due.day}/{due.month}/" in customer.new_texts()[-1]


async def test_the_pin_does_not_resume_an_order_from_another_day_than_was_shown(customer: Customer) -> None:
    await customer.create(every_days=0, every_months=1)
    await customer.change(PAUSED)
    (shown,) = await customer.orders()
    customer.move_to(shown.next_day, hour=0)
    response = await customer.call(
        "ChangeStandingOrder", msisdn=customer.phone, currency="KES", number=101, state=ACTIVE, pin=PIN,
        request_id=raw(1), quote_digest=shown.quote_digest,
    )  # fmt: skip
    assert response.status_name == "price_has_changed"


async def test_a_higher_fee_is_paid_only_after_the_customer_has_accepted_it(customer: Customer, shop: Shop) -> None:
    biller = f"KES/paybill/{shop.paybill.number}"
    shop.town.document("biller", biller, b'bearer = "business"')
    await customer.create(kind=3, payee=shop.paybill.number, reference="flat-7", amount_minor=100_000)
    shown_minor = (await customer.orders())[0].fee_minor
    shop.town.document("biller", biller, b'bearer = "customer"')
    assert (await customer.orders())[0].fee_minor > shown_minor
    await customer.next_day()
    assert await customer.change(ACTIVE) == "ok"
    await customer.next_day()
    assert await customer.results() == ["price_has_changed", "ok"]


async def test_a_new_tax_is_paid_only_after_the_customer_has_accepted_it(customer: Customer, shop: Shop) -> None:
    await customer.create(amount_minor=40_000)
    open_tax_accounts(shop.town.node)
    shop.leader.view.tariffs = DatedTariffs.of([tariff_of(TAXED.replace('"1.5"', "2").encode(), "taxed")])
    assert named((await customer.orders())[0].taxes) == [("Levy", 800)]
    await customer.next_day()
    assert await customer.change(ACTIVE) == "ok"
    await customer.next_day()
    assert await customer.results() == ["price_has_changed", "ok"]


async def test_an_order_made_after_a_sim_swap_is_subject_to_the_cool_down(customer: Customer, shop: Shop) -> None:
    customer.move_to(customer.today, hour=23)
    swap_sim(customer)
    await customer.create(amount_minor=500_000)
    await customer.next_day()
    assert (await customer.results(), shop.gained(shop.friend)) == (["refused_by_fraud_check"], 0)


@pytest.mark.parametrize(
    ("decision", "would_ask", "status"),
    [
        (FraudDecision.HOLD, False, "held_for_review"), (FraudDecision.REFUSE, False, "refused_by_fraud_check"),
        (FraudDecision.ALLOW, True, "held_for_review"),
    ],
)  # fmt: skip
async def test_each_instalment_is_scored(
    customer: Customer, shop: Shop, decision: FraudDecision, would_ask: bool, status: str
) -> None:
    await customer.create()
    shop.town.check.decision, shop.town.check.would_ask = decision, would_ask
    await customer.next_day()
    assert (await customer.results(), shop.gained(shop.friend)) == ([status], 0)


async def test_one_bad_order_does_not_stop_the_others(customer: Customer, monkeypatch: pytest.MonkeyPatch) -> None:
    for _ in range(2):
        await customer.create()
    real = orders.instalment
    monkeypatch.setattr(
        orders, "instalment", lambda view, one, day, **more: real(view, one, day // (one.number - 101), **more)
    )
    await customer.next_day()
    assert [await customer.results(index) for index in range(2)] == [[], ["ok"]]


async def test_one_bad_order_does_not_stop_the_reminders(customer: Customer, monkeypatch: pytest.MonkeyPatch) -> None:
    for _ in range(2):
        await customer.create(every_days=7, first_day=customer.today + 2)
    customer.new_texts()
    real = orders.event_of

    def event_of(view: Any, stored: pb.StoredOrder, *more: Any) -> pb.StandingOrderEvent:
        if stored.number == 101:
            raise ValueError("a bad order")
        return real(view, stored, *more)

    monkeypatch.setattr(orders, "event_of", event_of)
    await customer.next_day()
    assert [text[:18] for text in customer.new_texts()] == ["Standing order 102"]


async def test_a_business_that_validates_slowly_delays_no_other_order(customer: Customer, shop: Shop) -> None:
    await customer.create(kind=2, payee=shop.till.number, every_days=7)
    await customer.create()
    shop.leader.pipeline.payee_check = payee = SlowPayee(shop.till)
    with mock.patch.object(jobs, "SLICES_IN_FLIGHT_MAX", 1):
        running = asyncio.create_task(customer.next_day())
        await payee.until_asked(1)
        gained_minor = shop.gained(shop.friend)
        payee.may_answer.set()
        await running
    assert (gained_minor, await customer.results()) == (AMOUNT_MINOR, ["ok"])


async def test_a_late_retry_of_a_resumption_does_not_undo_a_pause(customer: Customer) -> None:
    await customer.create()
    for _ in range(2):
        await customer.change(PAUSED)
        assert await customer.change(ACTIVE, request_id=raw(1)) == "ok"
    await customer.next_day()
    assert ((await customer.orders())[0].state, await customer.results()) == (PAUSED, [])


async def test_an_instalment_neither_borrows_nor_spends_what_is_owed(customer: Customer, shop: Shop) -> None:
    offer(shop.node)
    wallet, lender = customer.account, shop.paybill
    shop.town.document("overdraft", *terms_for(lender.number))
    shop.node.account("system", "KES/overdrafts", kind=AccountKind.DEBT, flags=0)
    shop.town.commands([
        *(opening(shop.store, wallet, kind, "Own") for kind in (AccountKind.DEBT, AccountKind.SAVINGS)),
        CONSENT.put(wallet, Consent(lender=lender.account, has_opted_in=True)),
        LIMIT.put(wallet, Limit(lender=lender.account, limit_minor=500_000)),
    ])  # fmt: skip
    shop.town.fund([(wallet, -990_000)], KES)
    for changes in ({}, {"kind": 2, "payee": shop.till.number}, {"kind": SAVE.kind, "payee": ""}):
        await customer.create(**changes)
    await customer.next_day()
    assert shop.gained(lender) == 0
    by_phone = {"payer_msisdn": customer.phone, "payee": shop.friend.phone, "amount_minor": AMOUNT_MINOR}
    paid = await shop.leader.pay(1, **by_phone, borrow_max_minor=50_000, borrow_fee_max_minor=500)
    assert paid.borrowed_minor == 5_700, "the same payment borrows with the PIN"
    shop.town.fund([(wallet, 20_000)], KES)
    await customer.next_day()
    assert [await customer.results(index) for index in range(3)] == [["insufficient_funds"] * 2] * 3


async def test_no_sms_about_an_order_shows_the_end_of_the_payees_number(customer: Customer, shop: Shop) -> None:
    with mock.patch.object(orders, "payee_name", return_value=""):
        await customer.create()
        (text,) = customer.new_texts()
    assert f"to 0{shop.friend.phone[3:-3]}*** is due" in text


def asking(customer: Customer, name: str, payee: str = "") -> Order:
    terms = customer.terms(kind=2, payee=payee or customer.shop.till.number)
    return Order(ask_standing_order=pb.AskStandingOrder(msisdn=customer.phone, terms=terms, name=name))


async def test_a_business_is_paid_only_after_the_customer_approves(customer: Customer, shop: Shop) -> None:
    approved, declined = [await shop.run(asking(customer, name)) for name in "ab"]
    assert "asks for a standing order" in customer.new_texts()[-1]
    for order, reason in (
        (asking(customer, "a"), "duplicate"), (asking(customer, "c"), "payer_busy"),
        (asking(customer, "c", shop.rival.number), "forbidden"),
    ):  # fmt: skip
        assert ending(await shop.submit(order)) == reason
    assert [await customer.change(ACTIVE, 101), await customer.change(CANCELLED, 102)] == ["ok", "ok"]
    ignored = await shop.run(asking(customer, "c"))
    assert await customer.change(PAUSED, 103) == "request_not_found"
    ends = [ending(await shop.later(one, api.ANSWER_S)) for one in (approved, declined, ignored)]
    assert (ends, await customer.change(ACTIVE, 103)) == (["completed", "declined", "expired"], "request_expired")
    await customer.next_day()
    assert [await customer.results(index) for index in range(3)] == [["ok"], [], []]


async def test_an_order_pays_into_the_customers_own_savings(customer: Customer, shop: Shop) -> None:
    offer(shop.node)
    assert (await customer.create(kind=SAVE.kind, payee="")).status_name == "payee_not_found"
    shop.town.commands([opening(shop.store, customer.account, AccountKind.SAVINGS, "Savings")])
    await customer.create(kind=SAVE.kind, payee="")
    assert "to my savings" in customer.new_texts()[-1]
    await customer.next_day()
    saved_minor = savings_of(shop.leader.view, customer.account).balance_minor
    assert (saved_minor, shop.gained(shop.customer)) == (AMOUNT_MINOR, -AMOUNT_MINOR)


@pytest.mark.parametrize(
    ("changes", "words"), [({}, "insufficient balance"), ({"kind": SAVE.kind, "payee": ""}, "my savings was NOT paid")]
)
async def test_a_refused_instalment_gets_one_sms(customer: Customer, shop: Shop, changes: dict, words: str) -> None:
    offer(shop.node)
    shop.town.commands([opening(shop.store, customer.account, AccountKind.SAVINGS, "Savings")])
    await customer.create(**changes)
    shop.town.fund([(customer.account, -shop.town.available(customer.account))], KES)
    customer.new_texts()
    await customer.next_day()
    (text,) = customer.new_texts()
    assert words in text


@pytest.mark.parametrize(
    ("days_later", "status"), [(-30, "refused_by_fraud_check"), (6, "refused_by_fraud_check"), (8, "ok")]
)
async def test_an_order_does_not_avoid_a_proof_that_was_left_unanswered(
    customer: Customer, shop: Shop, monkeypatch: pytest.MonkeyPatch, days_later: int, status: str
) -> None:
    await customer.create(every_days=0, first_day=customer.today + 20)
    asked_ns, states = shop.town.now_ns + days_later * 86_400 * 10**9, fraud_stops.ChallengeState
    overdue = SimpleNamespace(standing=lambda *_: states.OVERDUE, changed_ns=lambda _: asked_ns, ChallengeState=states)
    monkeypatch.setattr(orders, "fraud_stops", overdue)
    await customer.next_day(20)
    assert await customer.results() == [status]


async def test_orders_reveal_no_more_names_than_quotes(customer: Customer, shop: Shop) -> None:
    names = []
    for person in shop.town.parties([AccountKind.CUSTOMER] * (NAME_LOOKUPS_DAY_MAX + ENDED_LISTED_MAX), KES):
        order = (await customer.create(payee=person.phone)).order
        names.append(bool(order.payee_name))
        await customer.change(CANCELLED, order.number)
    assert (names[0], names[-1], len(await customer.orders())) == (True, False, ENDED_LISTED_MAX + 1)


async def test_orders_beyond_one_page_are_all_paid(shop: Shop) -> None:
    assert (await measure(shop, PAGE_ORDERS_MAX + 1, usual_s=0.05)).paid == PAGE_ORDERS_MAX + 1


async def test_retries_after_a_change_of_number_get_the_first_results(customer: Customer, shop: Shop) -> None:
    terms = customer.terms()
    digest = (await customer.call("QuoteStandingOrder", msisdn=customer.phone, terms=terms)).order.quote_digest
    await customer.create(request_id=b"1" * 16)
    await customer.next_day()
    for action, value in ("add_handle", "254799000077"), ("remove_handle", customer.phone):
        command(shop, **{action: {"account_number": customer.account, "handle": {"key": "msisdn", "value": value}}})
    retry = await customer.call(
        "CreateStandingOrder", request_id=b"1" * 16, pin=PIN, msisdn=customer.phone, terms=terms, quote_digest=digest
    )
    assert retry.order.number == 101
    command(shop, put_document=RUN.put("KES", pb.Run(day=customer.today - 1)).put_document)
    await customer.run()
    assert (RUN.read(shop.node.store, "KES").paid, shop.gained(shop.friend)) == (1, AMOUNT_MINOR)
