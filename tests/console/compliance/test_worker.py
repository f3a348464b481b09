"""The compliance worker behind one node, over gRPC and with the console's own role."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import sqlalchemy as sa

from console.compliance import worker
from console.compliance.worker import Check, Worker
from console.compliance_supervisor import checked_until_ns
from console.database.tables.compliance import compliance_cursor
from console.feed_reading import ReadAhead
from console.feed_rows import payments_in
from kibubu_client import AheadOfLogError, TlsFiles
from kibubu_client.leader import LeaderCaller
from node.outputs.feed import servicer
from tests.service.books import open_books
from tests.service.one_node import START_NS

pytestmark = pytest.mark.timeout(400)  # the first payment of a machine waits for the compiler
NOW_NS = START_NS + 10**12


@pytest.fixture
async def books(tmp_path, monkeypatch):
    for name, seconds in (("RETRY_S", 0), ("COMMIT_EVERY_S", 0), ("RENEW_EVERY_S", 0.05), ("MARK_EVERY_S", 0.05)):
        monkeypatch.setattr(worker, name, seconds)
    monkeypatch.setattr(servicer, "FEED_HEARTBEAT_S", 0.02)
    async with open_books(tmp_path) as made:
        yield made


@asynccontextmanager
async def working(books, records, *checks):
    tls = books.authority.issue("review", "console")
    leader = LeaderCaller([books.address], TlsFiles(tls.ca, tls.cert, tls.key))
    task = asyncio.create_task(Worker(records, leader, checks, time_ns=lambda: NOW_NS).run())
    try:
        yield
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
        await leader.close()


async def until(condition):
    while not condition():
        await asyncio.sleep(0.005)


def cursor_of(records):
    with records.reading() as db:
        return db.execute(compliance_cursor.select()).first()


async def caught_up(books, records):
    end = books.node.store.applied_position + 1
    await until(lambda: checked_until_ns(records) == NOW_NS and cursor_of(records).position == end)


class Copying(Check):
    """Writes the position and amount of each payment into a table."""

    async def prepare(self, pages):
        rows = [{"at": one.position, "amount": one.amount_minor} for one in payments_in(pages)]
        return (lambda db: self.write(db, rows)) if rows else None

    def write(self, db, rows):
        db.execute(sa.text("INSERT INTO copied VALUES (:at, :amount)"), rows)

    def forget_from(self, db, position):
        db.execute(sa.text("DELETE FROM copied WHERE at >= :position"), {"position": position})


@pytest.fixture
def copied(records):
    def amounts():
        with records.reading() as db:
            return db.exec_driver_sql("SELECT amount FROM copied ORDER BY amount").scalars().all()

    with records.transaction() as db:
        db.exec_driver_sql("CREATE TABLE copied (at BIGINT, amount BIGINT)")
    return amounts


async def test_a_failed_commit_loses_and_repeats_nothing_and_its_message_is_not_logged(books, records, copied, caplog):
    failures = [KeyError("case 17"), KeyError("case 18")]

    class Failing(Copying):
        def write(self, db, rows):
            super().write(db, rows)
            if failures:
                raise failures.pop()

    await books.pay(1, amount_minor=100)
    async with working(books, records, Failing):
        await caught_up(books, records)
    await books.pay(2, amount_minor=200)
    async with working(books, records, Failing):
        await caught_up(books, records)
    assert (copied(), failures) == ([100, 200], [])
    assert caplog.text.count("interrupted: KeyError") == 1
    assert "case 1" not in caplog.text


async def test_a_second_worker_stands_by_and_takes_over_when_the_first_stops(books, records, copied):
    started = []

    class Noted(Copying):
        async def start(self):
            started.append(self.worker)

    async with AsyncExitStack() as second:
        async with working(books, records, Noted):
            await until(lambda: started)
            await second.enter_async_context(working(books, records, Noted))
            await books.pay(1, amount_minor=100)
            await caught_up(books, records)
            assert len(started) == 1
        await books.pay(2, amount_minor=200)
        await caught_up(books, records)
    assert (copied(), len(set(started))) == ([100, 200], 2)


async def test_after_a_restore_the_checks_forget_the_lost_payments_and_continue(books, records, copied):
    await books.pay(1, amount_minor=100)
    async with working(books, records, Copying):
        await caught_up(books, records)
    with records.transaction() as db:
        lost = books.node.store.applied_position + 3
        db.execute(compliance_cursor.update().values(position=lost + 1))
        Copying(None).write(db, [{"at": lost, "amount": 999}])
    books.restored()
    await books.pay(2, amount_minor=200)
    async with working(books, records, Copying):
        await until(lambda: copied() == [100, 200])


async def test_a_restore_does_not_skip_the_pages_that_were_read_but_not_yet_checked(
    books, records, copied, monkeypatch
):
    await books.pay(1, amount_minor=100)
    errors = [AheadOfLogError("restored", books.node.store.applied_position + 1)]

    async def take(ahead, real=ReadAhead.take):
        pages = await real(ahead)
        if errors:  # An error that has arrived behind waiting pages is raised in their place.
            raise errors.pop()
        return pages

    monkeypatch.setattr(ReadAhead, "take", take)
    async with working(books, records, Copying):
        await until(lambda: not errors)
        await books.pay(2, amount_minor=200)
        await caught_up(books, records)
    assert copied() == [100, 200]


async def test_background_work_that_fails_is_rerun_and_does_not_stop_the_feed(books, records, copied):
    runs = []

    class Background(Copying):
        async def run(self):
            runs.append(self)
            if not copied():
                await asyncio.sleep(0.01)
                raise OSError

    async with working(books, records, Background):
        await until(lambda: len(runs) > 1)
        await books.pay(1, amount_minor=100)
        await caught_up(books, records)
    assert (copied(), len(set(runs))) == ([100], 1)
