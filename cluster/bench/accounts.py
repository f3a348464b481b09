"""Creates the accounts that a benchmark uses, and preloads the ledger with transfers."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass, field
from typing import TypeVar

import uvloop

from cluster.bench.load import Payers
from cluster.bench.memory import ACCOUNTS_MIN, Footprint, account_line, footprint, largest, node_memory, settled_memory
from cluster.bench.population import Population, create_population
from cluster.bench.wallets import make_wallets, store_transfers
from cluster.bench.workloads import ACCOUNTS, API_ROWS, BULK, CUSTOMERS, PAYMENTS, USSD, USSD_SESSIONS, Workload
from cluster.clients import operator_client
from cluster.harness.packed_transfers import IdSource
from cluster.setup.demo import DEMO_PIN, DemoAccount, create_accounts
from kibubu_client import Client
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.progress import Say
from kibubu_shared.admin.vocabulary import AccountKind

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
    memory = [footprint(largest(node_memory(layout)), 0, 0)]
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
        if accounts >= ACCOUNTS_MIN:
            fill_buffers(layout, people, say)
            people.memory.append(footprint(settled_memory(layout), len(people.accounts), people.stored))
    if accounts >= ACCOUNTS_MIN:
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
