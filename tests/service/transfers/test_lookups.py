"""A lookup shows accounts as they were between two entries, while the engine's thread goes on applying."""

import asyncio
import threading

import pytest
from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc

from node.ledger.records import TransferFlag
from tests.ledger.building import transfer, transfers_entry
from tests.service.books import open_books
from tests.service.one_node import START_NS

pytestmark = pytest.mark.timeout(300)  # the first test of a machine waits for the compiler


class WatchedLock:
    """Sets `wanted` when somebody has to wait."""

    def __init__(self):
        self.lock, self.wanted = threading.Lock(), threading.Event()

    def __enter__(self):
        if self.lock.locked():
            self.wanted.set()
        self.lock.acquire()

    def __exit__(self, *error):
        self.lock.release()


async def look_up(books, *numbers):
    async with books.stub(ledger_pb2_grpc.LedgerServiceStub, "amina") as stub:
        return (await stub.LookupAccounts(ledger_pb2.LookupAccountsRequest(account_numbers=numbers))).accounts


async def test_an_entry_is_not_seen_between_its_time_outs_and_its_transfers(tmp_path, monkeypatch):
    async with open_books(tmp_path) as books:
        store, payer, payee = books.node.store, books.people["wanjiku"], books.people["otieno"]
        reservation = transfer(1, payer, payee, 47, flags=TransferFlag.PENDING, timeout_s=1)
        books.node.write(transfers_entry([reservation], START_NS))
        lock, halfway, apply_transfers = WatchedLock(), threading.Event(), store._state._apply_transfers

        def after_the_reader(*arguments):
            halfway.set()
            lock.wanted.wait()
            apply_transfers(*arguments)

        monkeypatch.setattr(store, "_applying", lock)
        monkeypatch.setattr(store._state, "_apply_transfers", after_the_reader)
        entry = transfers_entry([transfer(2, payer, payee, 500)], START_NS + 2 * 10**9)
        engine = asyncio.create_task(asyncio.to_thread(books.node.write, entry))
        try:
            assert await asyncio.to_thread(halfway.wait, 200)
            (account,) = await look_up(books, payer)
        finally:
            lock.wanted.set()
            await engine
        assert (account.balance_minor, account.available_minor) == (999_500, 999_500)


async def test_all_accounts_of_a_lookup_are_of_one_moment(tmp_path, monkeypatch):
    async with open_books(tmp_path) as books:
        store, payer, payee = books.node.store, books.people["wanjiku"], books.people["otieno"]

        def paid_meanwhile(number):
            monkeypatch.undo()
            books.node.fund(payee, 500, payer)
            return store.profile(number)

        monkeypatch.setattr(store, "profile", paid_meanwhile)
        assert [one.balance_minor for one in await look_up(books, payer, payee)] == [1_000_000, 1_000_000]
        assert [one.balance_minor for one in await look_up(books, payer, payee)] == [999_500, 1_000_500]
        assert [one.account_number for one in await look_up(books, 0, 2**64 - 1)] == [0, 0]
