"""A job's failure stops neither the node nor the job's other items, and operators can pause a job."""

import asyncio
from contextlib import closing
from types import SimpleNamespace
from unittest.mock import AsyncMock

import lmdb
import pytest
from kibubu.rails.v1 import rails_pb2

from node.ledger import ruleset
from node.ledger.columns import AccountKind
from node.ledger.history import BrokenHistoryError
from node.products.rails.jobs import engine
from node.products.rails.product import PRODUCT
from node.products.rails.records import outgoing
from node.products.savings import jobs
from node.service import sources, supervision
from node.service.accounts.sub_accounts import SubAccounts, opening
from node.service.daily_run import DailyRun
from node.service.supervision import SET_ASIDE_MAX, SET_ASIDE_S, Job, Jobs
from node.storage.archive.catalog import ArchiveError
from tests.service.leader import Leader
from tests.service.outputs.audit.bank import AMINA, Bank
from tests.service.products.overdraft.lending import Lending
from tests.service.products.rails.exchange import PRICE_MINOR, Exchange
from tests.service.products.savings.bank import Bank as SavingsBank
from tests.service.street import AbortedError
from tests.service.town import KES, Town

SEND = rails_pb2.ACTION_SEND


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now=1_000.0)
    monkeypatch.setattr(sources, "in_use", sources.Sources(monotonic=lambda: clock.now))
    return clock


def pause(node, name, is_paused=True):
    body = b"paused = true" if is_paused else b"paused = false"
    node.command(put_document={"kind": "job", "key": name, "body": body, "author": "amina"})


def metrics(jobs):
    return {(one.name, one.labels["name"]): one.value for family in jobs.collect() for one in family.samples}


@pytest.mark.parametrize("damage", [lmdb.CorruptedError, BrokenHistoryError])
async def test_failed_job_is_built_again_and_only_damaged_storage_ends_it(node, damage, monkeypatch, caplog):
    def build():
        error = errors.pop(0)

        async def look():
            raise error

        return Job(look, 0)

    monkeypatch.setattr(supervision, "RESTART_S", 0)
    errors, jobs = [ValueError("0712000001"), ArchiveError(), damage()], Jobs(node.store)
    with pytest.raises(damage):
        await jobs["savings"].run(build)
    assert metrics(jobs)["kibubu_job_failures_total", "savings"] == 2
    assert "ValueError" in caplog.text
    assert "0712000001" not in caplog.text


async def test_time_without_a_finished_step_grows_across_failures(node, clock, monkeypatch):
    async def look():
        clock.now += 10
        seen.append(metrics(jobs)["kibubu_job_step_seconds", "savings"])
        await step()

    monkeypatch.setattr(supervision, "RESTART_S", 0)
    jobs, seen, step = Jobs(node.store), [], AsyncMock(side_effect=[ValueError, None, BrokenHistoryError])
    with pytest.raises(BrokenHistoryError):
        await jobs["savings"].run(lambda: Job(look, 0))
    assert seen == [10, 20, 10]


async def test_paused_job_takes_no_step_until_it_is_resumed(node):
    jobs, steps = Jobs(node.store), asyncio.Queue()
    pause(node, "savings")
    running = asyncio.create_task(jobs["savings"].run(lambda: Job(lambda: steps.put(1), 0)))
    for _ in range(10):
        await asyncio.sleep(0)
    assert (steps.qsize(), metrics(jobs)["kibubu_job_paused", "savings"]) == (0, 1)
    pause(node, "savings", is_paused=False)
    await steps.get()
    running.cancel()


def test_oldest_item_is_forgotten_when_too_many_are_set_aside(node, clock, caplog):
    caplog.set_level("CRITICAL", "kibubu.service")
    job = Jobs(node.store)["savings"]
    for item in range(SET_ASIDE_MAX + 1):
        job.set_aside(str(item), ValueError())
    assert [job.attempt(item, int, 7) for item in "01"] == [7, None]


@pytest.mark.parametrize(
    ("rules", "key", "body", "message"),
    [
        (5, "saving", b"paused = true", "key: must be a job that can be paused: callbacks, .*overdraft"),
        (5, "operations", b"paused = true", "key: must be a job"),
        (5, "savings", b"paused = 1", "paused: must be true or false"),
        (5, "savings", b"", "paused: must be true or false"),
        (4, "savings", b"paused = true", "older release"),
    ],
)
async def test_pause_that_would_have_no_effect_is_refused(tmp_path, monkeypatch, rules, key, body, message):
    monkeypatch.setattr(ruleset, "NEWEST", rules)
    with closing(Bank(tmp_path)) as bank:
        with pytest.raises(Exception, match=message):
            await bank.call("PutDocument", AMINA, request_id=bank.new_id(), kind="job", key=key, body=body)
        assert bank.store.documents("job") == []


@pytest.mark.parametrize(
    "spoil",
    [
        lambda page: b"\x09" + jobs.PAGE.encode(page)[1:],
        lambda page: jobs.PAGE.encode(page._replace(accounts=page.accounts[::-1])),
    ],
    ids=["unreadable", "of other accounts"],
)
async def test_bad_savings_page_delays_no_other_and_loses_no_interest(tmp_path, monkeypatch, clock, spoil):
    async def balances_after(days):
        bank.go_to(bank.today + days, hour=23)
        await bank.daily.poll()
        return [store.newest_move(one)[0] for one in accounts]

    monkeypatch.setattr(jobs, "PAGE_ACCOUNTS", 2)
    bank = SavingsBank(town := Town(tmp_path))
    with closing(bank.store) as store:
        savers = town.parties([AccountKind.CUSTOMER] * 4)
        town.commands([opening(store, one.account, AccountKind.SAVINGS, "Savings") for one in savers])
        accounts = SubAccounts(store).all_of(AccountKind.SAVINGS, KES).tolist()
        town.fund([(one, 10**8) for one in accounts])
        await balances_after(0)
        before, page = await balances_after(1), jobs.PAGE.read(store, "KES/0")
        town.document(jobs.PAGE.name, "KES/0", spoil(page))
        during = await balances_after(3)
        assert before[:2] == during[:2] < during[2:]
        assert bank.daily.job.described().set_aside == ["page KES/0"]
        town.document(jobs.PAGE.name, "KES/0", jobs.PAGE.encode(page))
        assert await balances_after(0) == during
        clock.now += SET_ASIDE_S
        assert await balances_after(0) == during[2:] * 2
        assert bank.daily.last_day("KES") == bank.today - 1


async def test_accounts_that_open_during_the_scan_do_not_spoil_a_page(tmp_path, monkeypatch):
    def all_of(index, kind, ledger, scan=SubAccounts.all_of):
        found = scan(index, kind, ledger)
        if not len(found):
            town.commands([opening(store, saver.account, one, "Own") for one in (kind, AccountKind.LOCKED_SAVINGS)])
        return found

    bank = SavingsBank(town := Town(tmp_path))
    monkeypatch.setattr(SubAccounts, "all_of", all_of)
    with closing(bank.store) as store:
        (saver,) = town.parties([AccountKind.CUSTOMER])
        await bank.daily.poll()
        bank.go_to(bank.today + 2)
        await bank.daily.poll()
        assert (bank.daily.job.failures, len(jobs.PAGE.read(store, "KES/0").accounts)) == (0, 2)


async def test_item_that_keeps_failing_repeats_only_its_first_day_and_a_pause_ends_the_run(node, clock):
    async def work(currency, day):
        days.append(day - run.last_day(currency))
        run.set_aside.add("bad")
        if days[-1] == 5:
            pause(node, "savings")

    leader, days = Leader(node), []
    run = DailyRun("savings", leader.view, leader.admission, lambda: ["KES"], work)
    for _ in range(3):
        await run.poll()
        leader.now_ns += 3 * 86_400 * 10**9
        clock.now += SET_ASIDE_S
    assert days == [1, 2, 3, 1, 4, 5]


async def test_unreadable_partner_payment_delays_no_other(node, monkeypatch, clock):
    def standing_of(store, payment, read=outgoing.standing_of):
        if payment.payment_id in unreadable:
            raise ValueError
        return read(store, payment)

    exchange, unreadable = Exchange(node), {1}
    monkeypatch.setattr(outgoing, "standing_of", standing_of)
    monkeypatch.setattr(outgoing, "new_standings", lambda store, batch: [standing_of(store, one) for one in batch])
    for number in (1, 2):
        await exchange.buy(number)
    assert await exchange.claim() == [(2, SEND)]
    unreadable.clear()
    clock.now += SET_ASIDE_S
    assert await exchange.claim() == [(1, SEND)]


async def test_partner_payment_whose_intent_fails_is_set_aside_and_later_sent_once(node, monkeypatch, clock):
    def advanced(standing, progress, advance=outgoing.advanced):
        if standing.payment.payment_id in faulty:
            raise ValueError
        return advance(standing, progress)

    exchange, faulty = Exchange(node), {2}
    monkeypatch.setattr(outgoing, "advanced", advanced)
    for number in (1, 2, 3):
        await exchange.buy(number)
    assert await exchange.claim() == [(1, SEND), (3, SEND)]
    assert exchange.leader.view.cached(Jobs)["partner-payments"].described().set_aside == [f"payment {2:032x}"]
    faulty.clear()
    assert await exchange.claim() == []
    clock.now += SET_ASIDE_S
    assert [await exchange.claim(), await exchange.claim()] == [[(2, SEND)], []]


async def test_broken_history_in_a_batch_of_intents_fails_the_claim_and_drops_no_payment(node, monkeypatch):
    def fail_once(*_, advance=outgoing.advanced):
        monkeypatch.setattr(outgoing, "advanced", advance)
        raise BrokenHistoryError

    exchange = Exchange(node)
    await exchange.buy(1)
    monkeypatch.setattr(outgoing, "advanced", fail_once)
    with pytest.raises(AbortedError, match="internal error"):
        await exchange.claim()
    assert [await exchange.claim(), await exchange.claim()] == [[(1, SEND)], []]


@pytest.mark.parametrize("is_logged", [False, True])
async def test_failed_batch_of_intents_is_sent_once_unless_it_was_logged(node, monkeypatch, clock, is_logged):
    async def fail_once(*arguments, submit=engine.submit_each, **options):
        monkeypatch.setattr(engine, "submit_each", submit)
        if is_logged:
            await submit(*arguments, **options)
        raise ValueError

    exchange = Exchange(node)
    for number in (1, 2):
        await exchange.buy(number)
    monkeypatch.setattr(engine, "submit_each", fail_once)
    claims = await asyncio.gather(exchange.claim(), exchange.claim())
    clock.now += SET_ASIDE_S
    assert sorted([*claims[0], *claims[1], *await exchange.claim()]) == ([] if is_logged else [(1, SEND), (2, SEND)])


async def test_paused_partner_payments_are_not_sent_but_answers_are_booked(node):
    exchange = Exchange(node)
    for number in (1, 2):
        await exchange.buy(number)
    assert await exchange.claim(count=1) == [(1, SEND)]
    pause(node, "partner-payments")
    exchange.new_leader()
    assert await exchange.claim() == []
    assert await exchange.report(1, rails_pb2.OUTCOME_SETTLED) == rails_pb2.STATE_SETTLED
    pause(node, "partner-payments", is_paused=False)
    assert await exchange.claim() == [(2, SEND)]


async def test_paused_partner_payments_book_a_resolution_but_do_not_time_out(node):
    exchange = Exchange(node)
    await exchange.buy(1)
    await exchange.claim()
    await exchange.wait(901)
    await exchange.buy(2)
    pause(node, "partner-payments")
    engine = AsyncMock()
    job = PRODUCT.jobs["partner-payments"](SimpleNamespace(shared=lambda _: engine))
    running = asyncio.create_task(Jobs(node.store)["partner-payments"].run(lambda: job))
    await asyncio.sleep(0)
    running.cancel()
    engine.poll.assert_awaited_once()
    await exchange.approve(await exchange.propose(1, rails_pb2.RESOLUTION_REFUND))
    await exchange.wait(901)
    assert exchange.money() == (PRICE_MINOR, 0)


async def test_debts_are_charged_and_repaid_across_pages_of_the_index(tmp_path, monkeypatch):
    monkeypatch.setattr("node.service.accounts.sub_accounts.SCANNED_MAX", 4)
    monkeypatch.setattr("node.products.overdraft.jobs.ACCOUNTS_IN_POLL_MAX", 1)
    lending = Lending.begin(tmp_path)
    with closing(lending.bank):
        debtors = [await lending.borrower() for _ in range(5)]
        for one in debtors:
            await lending.pay(one, 160_000)
        before_minor = (await lending.of(debtors[0])).owed_minor
        await lending.days_pass(5)
        (owed_minor,) = {(await lending.of(one)).owed_minor for one in debtors}
        assert owed_minor > before_minor
        lending.town.fund([(one.account, owed_minor) for one in debtors])
        for _ in range(lending.bank.store.accounts_total):
            await lending.collect()
        assert {(await lending.of(one)).owed_minor for one in debtors} == {0}
