"""Creates the accounts that a benchmark uses, and preloads the ledger with transfers.

Full batches, concurrent calls and packed transfers make this quick even for millions of them.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable

import numpy as np
import uvloop
from kibubu.ledger.v1 import ledger_pb2

from cluster.bench.load import Payers, TransferFeed
from cluster.bench.meters import FOOTPRINT_ACCOUNTS_MIN, account_line, current_footprint, footprint, settled_memory
from cluster.bench.population import Population, create_population
from cluster.bench.workloads import ACCOUNTS, API_ROWS, BULK, PAYMENTS, USSD, USSD_SESSIONS, Size, Workload
from cluster.clients import operator_client
from cluster.harness.customers import ACCOUNTS_IN_CALL, create_alike, customer
from cluster.harness.packed_transfers import IdSource, funding
from cluster.setup.demo import ISSUANCE, SeedError
from cluster.setup.initial_data import look_up
from kibubu_client import Client
from kibubu_shared.admin.calls import Caller, operator_caller
from kibubu_shared.admin.ids import counted_id
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.progress import Say
from kibubu_shared.admin.vocabulary import (
    COMMAND_EXISTS,
    COMMAND_OK,
    DEBITS_MUST_NOT_EXCEED_CREDITS,
    LEDGER_KES,
    AccountKind,
)

WALLET_OPENING_MINOR = 100_000_000
TRANSFERS_IN_CALL = 8_000
CALLS_IN_FLIGHT = 4
SAY_EVERY = 5_000_000
FILL_DEADLINE_S = 60.0
BUFFERED = 1_200_000  # More transfers than two checkpoints and the in-memory log hold.
TOWN_CUSTOMERS_MIN = 200  # The smallest population that the simulator supports.


class Wallets:
    """Funded accounts without PINs, for raw transfers. The calling thread must not have an event loop."""

    def __init__(self, layout: Layout, say: Say) -> None:
        self.layout, self.say = layout, say
        self.accounts: list[int] = []
        self._ids = IdSource()

    def grow_to(self, count: int) -> None:
        """Create and fund wallets until there are `count` of them. Raises SeedError."""
        first = len(self.accounts)
        if count <= first:
            return
        numbers = np.zeros(count - first, dtype=np.uint64)
        with operator_caller(self.layout, deadline_s=FILL_DEADLINE_S) as caller:
            issuance = look_up(caller, [("system", ISSUANCE)], LEDGER_KES)[0].account_number
        if not issuance:
            raise SeedError("there is no issuance account; `kibubu up` makes it")

        async def create(client: Client, at: int) -> None:
            until = min(at + ACCOUNTS_IN_CALL, len(numbers))
            request = ledger_pb2.CreateAccountsRequest(accounts=map(_wallet, range(first + at, first + until)))
            answer = await client.create_accounts(request)
            if wrong := {one.status_name for one in answer.results if one.status not in (COMMAND_OK, COMMAND_EXISTS)}:
                raise SeedError(f"wallets: {', '.join(sorted(wrong))}")
            numbers[at:until] = [one.account_number for one in answer.results]

        async def fund(client: Client, at: int) -> None:
            credit = numbers[at : at + TRANSFERS_IN_CALL]
            await _all_ok(client, funding(self._ids, issuance, credit, WALLET_OPENING_MINOR).tobytes())

        self._spread(create, len(numbers), ACCOUNTS_IN_CALL, "accounts created")
        self._spread(fund, len(numbers), TRANSFERS_IN_CALL, "accounts funded")
        self.accounts += numbers.tolist()

    def store(self, count: int) -> None:
        """Store `count` random transfers, rounded up to whole calls. Raises SeedError if one is refused."""
        feed = TransferFeed(self.accounts, TRANSFERS_IN_CALL, seed=2, ids=self._ids)
        self._spread(lambda client, _: _all_ok(client, feed.take()), count, TRANSFERS_IN_CALL, "transfers stored")

    def _spread(self, work: Callable[[Client, int], Awaitable[None]], count: int, size: int, what: str) -> None:
        """Run `work` for every `size` of `count` items, on a few workers. The first failure cancels them all."""
        remaining, finished = iter(range(0, count, size)), 0

        async def worker(client: Client) -> None:
            nonlocal finished
            for at in remaining:
                await work(client, at)
                before, finished = finished, finished + size
                if finished // SAY_EVERY > before // SAY_EVERY:
                    self.say(f"{finished:,} {what}")

        async def workers(client: Client) -> None:
            async with asyncio.TaskGroup() as group:
                for _ in range(CALLS_IN_FLIGHT):
                    group.create_task(worker(client))

        run_with_client(self.layout, workers)


def _wallet(number: int) -> ledger_pb2.NewAccount:
    return ledger_pb2.NewAccount(
        request_id=counted_id(number),
        ledger=LEDGER_KES,
        kind=int(AccountKind.CUSTOMER),
        flags=DEBITS_MUST_NOT_EXCEED_CREDITS,
        name=f"Wallet {number}",
        handles=[ledger_pb2.Handle(key="walletid", value=f"bench-{number}")],
    )


async def _all_ok(client: Client, packed: bytes) -> None:
    replies = await client.create_transfers(packed)
    if replies["status"].any():
        raise SeedError(f"{int(np.count_nonzero(replies['status']))} transfers that fill the ledger were refused")


class BenchAccounts(Wallets):
    """The accounts that the workloads need for a small ledger. `grow` adds more."""

    def __init__(self, layout: Layout, caller: Caller, wanted: list[Workload], size: Size, say: Say) -> None:
        super().__init__(layout, say)
        self.caller = caller
        self.stored = 0
        # With no accounts, a tenth of them, and all.
        self.memory = [current_footprint(layout, 0, 0)]
        pays = any(one.what in (PAYMENTS, USSD, USSD_SESSIONS, BULK, *API_ROWS) and not one.of_town for one in wanted)
        # All payment workloads share the payers, so that the rotation continues.
        self.payers = Payers(make_customers(caller, size.customers if pays else 0))
        self.town: Population | None = None
        if any(setting.of_town for setting in wanted):
            self.town = create_population(caller, max(size.customers // 2, TOWN_CUSTOMERS_MIN))
        self.grow_to(min(size.accounts, ACCOUNTS))

    def grow(self, accounts: int) -> None:
        """Grow the ledger to a tenth of `accounts` and then to all, and report the memory that each account costs."""
        for many in (accounts // 10, accounts):
            started_s, missing = time.monotonic(), many - len(self.accounts)
            if missing > 0:
                self.grow_to(many)
                self.say(f"{missing:,} accounts created and funded in {time.monotonic() - started_s:,.0f} s")
            if accounts >= FOOTPRINT_ACCOUNTS_MIN:
                self.store(BUFFERED)  # The log and checkpoint buffers grow to their full size, which they then keep.
                self.memory.append(footprint(settled_memory(self.layout), len(self.accounts), self.stored))
        if accounts >= FOOTPRINT_ACCOUNTS_MIN:
            self.say(account_line(self.memory[0], *self.memory[-2:]))

    def fill(self, stored: int) -> None:
        """Preload transfers until there are `stored` of them, not counting those made by earlier measurements."""
        if stored > self.stored:
            self.store(stored - self.stored)
            self.stored = stored


def run_with_client[Answer](layout: Layout, work: Callable[[Client], Awaitable[Answer]]) -> Answer:
    async def whole() -> Answer:
        async with operator_client(layout, deadline_s=FILL_DEADLINE_S) as client:
            return await work(client)

    return uvloop.run(whole())


def make_customers(caller: Caller, count: int) -> list[str]:
    """Create funded customers with a phone number and a PIN, and return their phone numbers."""
    msisdns = [f"2547110{number:05d}" for number in range(count)]
    create_alike(caller, customer("Customer", WALLET_OPENING_MINOR), msisdns, digits=5)
    return msisdns
