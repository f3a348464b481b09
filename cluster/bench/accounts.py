"""Creates the accounts that a benchmark uses, and preloads the ledger with transfers.

Full batches, concurrent calls and packed transfers make this quick even for millions of them.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass, field
from typing import TypeVar

import numpy as np
import uvloop
from kibubu.ledger.v1 import ledger_pb2

from cluster.bench.load import Payers, TransferFeed
from cluster.bench.meters import (
    FOOTPRINT_ACCOUNTS_MIN,
    Footprint,
    account_line,
    footprint,
    largest_memory,
    node_memory,
    settled_memory,
)
from cluster.bench.population import Population, create_population
from cluster.bench.workloads import ACCOUNTS, API_ROWS, BULK, CUSTOMERS, PAYMENTS, USSD, USSD_SESSIONS, Workload
from cluster.clients import operator_client
from cluster.harness.packed_transfers import IdSource, fresh_batch, template
from cluster.setup.demo import DEMO_PIN, ISSUANCE, DemoAccount, SeedError, create_accounts
from kibubu_client import Client
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.ids import counted_id
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.progress import Say
from kibubu_shared.admin.vocabulary import (
    CODE_ISSUE,
    COMMAND_EXISTS,
    COMMAND_OK,
    DEBITS_MUST_NOT_EXCEED_CREDITS,
    LEDGER_KES,
    AccountKind,
)

WALLET_OPENING_MINOR = 100_000_000
ACCOUNTS_IN_CALL = 500
TRANSFERS_IN_CALL = 8_000
CALLS_IN_FLIGHT = 4
SAY_EVERY = 5_000_000


async def make_wallets(client: Client, count: int, ids: IdSource, say: Say, *, first: int = 0) -> list[int]:
    """Create `count` funded wallets without PINs, named from `first` on, and return their account numbers in order."""
    issuance = await _issuance(client)
    numbers = np.zeros(count, dtype=np.uint64)

    async def create(at: int) -> None:
        until = min(at + ACCOUNTS_IN_CALL, count)
        request = ledger_pb2.CreateAccountsRequest(accounts=[_wallet(first + number) for number in range(at, until)])
        answer = await client.create_accounts(request)
        wrong = {one.status_name for one in answer.results if one.status not in (COMMAND_OK, COMMAND_EXISTS)}
        if wrong:
            raise SeedError(f"wallets: {', '.join(sorted(wrong))}")
        numbers[at:until] = [one.account_number for one in answer.results]

    async def open_with_money(at: int) -> None:
        credit = numbers[at : at + TRANSFERS_IN_CALL]
        form = template(len(credit), amount_minor=WALLET_OPENING_MINOR, ledger=LEDGER_KES, code=CODE_ISSUE)
        debit = np.full(len(credit), issuance, dtype=np.uint64)
        await _all_ok(client, fresh_batch(form, ids, debit, credit).tobytes())

    await _spread(create, range(0, count, ACCOUNTS_IN_CALL), say, ACCOUNTS_IN_CALL, "accounts created")
    await _spread(open_with_money, range(0, count, TRANSFERS_IN_CALL), say, TRANSFERS_IN_CALL, "accounts funded")
    return [int(number) for number in numbers]


def _wallet(number: int) -> ledger_pb2.NewAccount:
    return ledger_pb2.NewAccount(
        request_id=counted_id(number),
        ledger=LEDGER_KES,
        kind=int(AccountKind.CUSTOMER),
        flags=DEBITS_MUST_NOT_EXCEED_CREDITS,
        name=f"Wallet {number}",
        handles=[ledger_pb2.Handle(key="walletid", value=f"bench-{number}")],
    )


async def store_transfers(client: Client, accounts: list[int], count: int, ids: IdSource, say: Say) -> None:
    """Store `count` random transfers, rounded up to whole calls. Raises SeedError if one is refused."""
    feed = TransferFeed(accounts, TRANSFERS_IN_CALL, seed=2, ids=ids)

    async def store(_: int) -> None:
        await _all_ok(client, feed.take())

    await _spread(store, range(0, count, TRANSFERS_IN_CALL), say, TRANSFERS_IN_CALL, "transfers stored")


async def _all_ok(client: Client, packed: bytes) -> None:
    replies = await client.create_transfers(packed)
    if replies["status"].any():
        raise SeedError(f"{int(np.count_nonzero(replies['status']))} transfers that fill the ledger were refused")


async def _issuance(client: Client) -> int:
    handle = ledger_pb2.Handle(key="system", value=ISSUANCE)
    found = await client.lookup_accounts(ledger_pb2.LookupAccountsRequest(handles=[handle]))
    if not found.accounts[0].account_number:
        raise SeedError("there is no issuance account; `kibubu up` makes it")
    return int(found.accounts[0].account_number)


async def _spread(work: Callable[[int], Awaitable[None]], starts: range, say: Say, size: int, what: str) -> None:
    """Run `work` for each start value on a few concurrent workers. The first failure cancels them all."""
    remaining, finished = iter(starts), 0

    async def worker() -> None:
        nonlocal finished
        for at in remaining:
            await work(at)
            before, finished = finished, finished + size
            if finished // SAY_EVERY > before // SAY_EVERY:
                say(f"{finished:,} {what}")

    async with asyncio.TaskGroup() as group:
        for _ in range(CALLS_IN_FLIGHT):
            group.create_task(worker())


FILL_DEADLINE_S = 60.0
BUFFERED = 1_200_000  # More transfers than two checkpoints and the in-memory log hold.
TOWN_CUSTOMERS_MIN = 200  # The smallest population that the simulator supports.
_CHUNK = 500
_OPENING_MINOR = 100_000_000
Answer = TypeVar("Answer")


@dataclass(frozen=True, slots=True)
class Size:
    """The ledger sizes to benchmark: the number of accounts, and each number of stored transfers."""

    accounts: int = ACCOUNTS
    stored: tuple[int, ...] = (0,)
    customers: int = CUSTOMERS


@dataclass(slots=True)
class BenchAccounts:
    accounts: list[int]
    payers: Payers | None  # Shared by all payment workloads, so that the rotation continues.
    ids: IdSource
    stored: int = 0
    town: Population | None = None
    memory: list[Footprint] = field(default_factory=list)  # With no accounts, a tenth of them, and all.


def create_bench_accounts(
    layout: Layout, caller: Caller, wanted: list[Workload], size: Size, say: Say
) -> BenchAccounts:
    """Create the accounts that the workloads need for a small ledger. `grow` adds more."""
    memory = [footprint(largest_memory(node_memory(layout)), 0, 0)]
    pays = any(
        setting.what in (PAYMENTS, USSD, USSD_SESSIONS, BULK, *API_ROWS) and not setting.of_town for setting in wanted
    )
    payers = Payers(make_customers(caller, size.customers)) if pays else None
    people = BenchAccounts([], payers, IdSource(), memory=memory)
    if any(setting.of_town for setting in wanted):
        people.town = create_population(caller, max(size.customers // 2, TOWN_CUSTOMERS_MIN))
    make_accounts(layout, people, min(size.accounts, ACCOUNTS), say)
    return people


def grow(layout: Layout, people: BenchAccounts, accounts: int, say: Say) -> None:
    """Grow the ledger to a tenth of `accounts` and then to all, and report the memory that each account costs."""
    for many in (accounts // 10, accounts):
        started_s, missing = time.monotonic(), many - len(people.accounts)
        if missing > 0:
            make_accounts(layout, people, many, say)
            say(f"{missing:,} accounts created and funded in {time.monotonic() - started_s:,.0f} s")
        if accounts >= FOOTPRINT_ACCOUNTS_MIN:
            fill_buffers(layout, people, say)
            people.memory.append(footprint(settled_memory(layout), len(people.accounts), people.stored))
    if accounts >= FOOTPRINT_ACCOUNTS_MIN:
        say(account_line(people.memory[0], *people.memory[-2:]))


def fill_buffers(layout: Layout, people: BenchAccounts, say: Say) -> None:
    """Grow the nodes' log and checkpoint buffers to their full size, which they then keep."""
    run_with_client(layout, lambda client: store_transfers(client, people.accounts, BUFFERED, people.ids, say))


def make_accounts(layout: Layout, people: BenchAccounts, until: int, say: Say) -> None:
    first = len(people.accounts)
    people.accounts += run_with_client(
        layout, lambda client: make_wallets(client, until - first, people.ids, say, first=first)
    )


def fill(layout: Layout, people: BenchAccounts, stored: int, say: Say) -> None:
    """Preload transfers until there are `stored` of them, not counting those made by earlier measurements."""
    missing = stored - people.stored
    if missing > 0:
        run_with_client(layout, lambda client: store_transfers(client, people.accounts, missing, people.ids, say))
        people.stored = stored


def run_with_client(layout: Layout, work: Callable[[Client], Awaitable[Answer]]) -> Answer:
    async def whole() -> Answer:
        async with operator_client(layout, deadline_s=FILL_DEADLINE_S) as client:
            return await work(client)

    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        return runner.run(whole())


def make_customers(caller: Caller, count: int) -> list[str]:
    """Create funded customers with a phone number and a PIN, and return their phone numbers."""
    msisdns = [f"2547110{number:05d}" for number in range(count)]
    people = [
        DemoAccount(f"Customer {m[-5:]}", "msisdn", m, AccountKind.CUSTOMER, pin=DEMO_PIN, opening_minor=_OPENING_MINOR)
        for m in msisdns
    ]
    for chunk in _chunks(people):
        create_accounts(caller, chunk)
    return msisdns


def _chunks(accounts: list[DemoAccount]) -> Iterator[list[DemoAccount]]:
    for at in range(0, len(accounts), _CHUNK):
        yield accounts[at : at + _CHUNK]
