"""The follower behind one node, over gRPC and with the console's own role."""

import asyncio
import sqlite3
from contextlib import asynccontextmanager, closing

import pytest
from kibubu.feed.v1 import feed_pb2
from kibubu.ledger.v1 import ledger_pb2
from kibubu.raft.v1 import raft_pb2

from console.index import follower, queries, search_index, writer
from console.index.search_index import SearchIndex
from kibubu_client import TlsFiles
from kibubu_client.leader import LeaderCaller
from node.outputs.feed import events, servicer
from tests.service.books import open_books
from tests.service.one_node import START_NS

pytestmark = pytest.mark.timeout(400)  # the first payment of a machine waits for the compiler
NOW_NS = START_NS + 10**12


@pytest.fixture
async def books(tmp_path, monkeypatch):
    monkeypatch.setattr(follower, "RETRY_S", 0)
    monkeypatch.setattr(follower, "POLL_EVERY_S", 0)
    monkeypatch.setattr(servicer, "FEED_HEARTBEAT_S", 0.02)
    async with open_books(tmp_path) as made:
        yield made


@asynccontextmanager
async def following(books, index):
    tls = books.authority.issue("review", "console")
    leader = LeaderCaller([books.address], TlsFiles(tls.ca, tls.cert, tls.key))
    task = asyncio.create_task(follower.Follower(index, leader, lambda: NOW_NS).run())
    try:
        yield
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
        await leader.close()


def rows(index, asked):
    with index.reading() as db:
        return [tuple(row) for row in db.exec_driver_sql(asked)]


def named(index, word):
    with index.reading() as db:
        return [row["number"] for row in queries.accounts_named(db, [word])]


async def until(condition):
    while not condition():
        await asyncio.sleep(0.005)


async def caught_up(books, index):
    end = [(books.node.store.applied_position + 1,)]
    await until(lambda: rows(index, "SELECT position FROM cursor") == end and index.as_of_ns == NOW_NS)


def paid(index):
    return rows(index, "SELECT payments, amount_minor, fee_minor + duty_minor FROM revenue")


async def test_it_follows_payments_new_accounts_and_new_names_and_goes_on_after_a_stop(books, index, place):
    await books.pay(1)
    async with following(books, index):
        await caught_up(books, index)
        new = books.node.account("msisdn", "254712000009", name="Zawadi")
        books.node.command(set_name=raft_pb2.SetName(account_number=books.people["otieno"], name="Baraka"))
        await until(lambda: named(index, "baraka") and named(index, "zawadi"))
        assert (named(index, "zawadi"), named(index, "otieno")) == ([new], [])
    await books.pay(2)
    async with following(books, index):
        await caught_up(books, index)
    assert paid(index) == [(2, 100_000, 1_400)]
    await books.pay(3)
    with index.writing() as db:
        db.exec_driver_sql("UPDATE cursor SET key_fingerprint = ''")
    with closing(SearchIndex(place, b"another key")) as rekeyed:
        async with following(books, rekeyed):
            await caught_up(books, rekeyed)
        assert (paid(rekeyed), named(rekeyed, "zawadi")) == ([(3, 150_000, 2_100)], [new])


async def test_a_failure_in_the_middle_of_a_page_counts_nothing_twice(books, index, monkeypatch, caplog):
    monkeypatch.setattr(events, "FEED_EVENTS_IN_PAGE_MAX", 3)
    monkeypatch.setattr(follower, "PAGES_AT_ONCE_MAX", 1)
    damage = sqlite3.DatabaseError("malformed")
    damage.sqlite_errorcode = sqlite3.SQLITE_CORRUPT_VTAB
    failures, write = (
        [KeyError("odd"), None, None, OSError("full"), OSError("full"), None, damage],
        writer.Batch.write,
    )

    def failing(*args):
        write(*args)
        if failures and (failure := failures.pop(0)):
            raise failure

    monkeypatch.setattr(writer.Batch, "write", failing)
    for number in (1, 2, 3):
        await books.pay(number)
    async with following(books, index):
        await until(lambda: not failures)
        await caught_up(books, index)
    assert paid(index) == [(3, 150_000, 2_100)]
    told = [one.args[0] for one in caplog.records if one.name == "kibubu.console"]
    assert told == ["KeyError: 'odd'", "OSError: full", "DatabaseError: malformed"]


async def test_what_a_restore_has_taken_back_leaves_the_index(books, index):
    await books.pay(1)
    with index.writing() as db:
        db.exec_driver_sql(f"UPDATE cursor SET position = {books.node.store.applied_position + 5}")
        db.exec_driver_sql("INSERT INTO revenue VALUES (404, 1, 1, 9, 9, 9, 9, 9)")
    books.restored()
    await books.pay(2)
    async with following(books, index):
        await caught_up(books, index)
    assert paid(index) == [(2, 100_000, 1_400)]


async def test_accounts_that_a_restore_has_taken_ahead_of_the_cursor_are_forgotten(books, index, monkeypatch):
    monkeypatch.setattr(follower, "_REREAD", 0)
    last = books.node.store.accounts_total
    with index.writing() as db:
        writer.take_accounts(db, [ledger_pb2.Account(account_number=last + at, name="Lost") for at in (1, 2)])
    books.restored()
    new = books.node.account("msisdn", "254712000009", name="Zawadi")
    async with following(books, index):
        await caught_up(books, index)
    assert (named(index, "lost"), named(index, "zawadi")) == ([], [new])


async def test_names_from_a_follower_that_lags_are_not_stored(books, index, monkeypatch):
    async def lagging(*_):
        stale = ledger_pb2.Account(account_number=books.people["otieno"], name="Erased")
        return ledger_pb2.LookupAccountsResponse(accounts=[stale], as_of_position=1)

    monkeypatch.setattr(follower.FollowerCaller, "call", lagging)
    async with following(books, index):
        await caught_up(books, index)
        books.node.command(set_name=raft_pb2.SetName(account_number=books.people["otieno"], name="Baraka"))
        await until(lambda: named(index, "baraka") or named(index, "erased"))
    assert not named(index, "erased")


async def test_behind_a_node_that_lags_it_does_not_call_itself_fresh(books, index, monkeypatch):
    async def lagging(request):
        yield feed_pb2.FollowResponse(next_position=3, applied_position=2, applied_timestamp_ns=START_NS)
        await asyncio.Event().wait()

    monkeypatch.setattr(books.feed, "_pages", lagging)
    async with following(books, index):
        await until(lambda: index.as_of_ns)
    assert index.as_of_ns == START_NS - 1


async def test_a_rebuild_that_another_console_asks_for_is_carried_out(books, index, place):
    await books.pay(1)
    async with following(books, index):
        await caught_up(books, index)
        with index.writing() as db:
            db.exec_driver_sql("UPDATE revenue SET payments = 9")
        with closing(SearchIndex(place, b"key")) as other:
            other.request_rebuild()
        await until(lambda: paid(index) == [(1, 50_000, 700)])
    assert rows(index, "SELECT count(*) FROM payments") == [(1,)]


async def test_an_index_that_waits_for_its_rebuild_says_so_and_keeps_its_age_for_the_alert(books, index):
    await books.pay(1)
    async with following(books, index):
        await caught_up(books, index)
    assert not index.awaits_rebuild
    index.request_rebuild()
    assert index.awaits_rebuild
    assert index.as_of_ns


async def test_consoles_that_keep_taking_the_lease_from_each_other_count_nothing_twice(
    books, postgres_place, monkeypatch
):
    monkeypatch.setattr(search_index, "INDEX_LEASE_S", 0.01)
    monkeypatch.setattr(follower, "POLL_EVERY_S", 0.2)
    with closing(SearchIndex(postgres_place, b"key")) as first, closing(SearchIndex(postgres_place, b"key")) as second:
        async with following(books, first), following(books, second):
            followers, number = set(), 0
            while len(followers) < 2 or number < 8:
                await books.pay(number := number + 1, amount_minor=100)
                await asyncio.sleep(0.1)
                followers.update(set(rows(first, "SELECT follower FROM cursor")) - {("",)})
            monkeypatch.setattr(search_index, "INDEX_LEASE_S", 60)
            await caught_up(books, first)
        assert rows(first, "SELECT count(*), sum(amount_minor) FROM payments") == [(number, 100 * number)]
        assert rows(first, "SELECT sum(payments) FROM revenue") == [(number,)]
