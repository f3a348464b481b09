"""`python -m tests.service.large_ledger 1000000 10000000` measures the work that reads many accounts.

It grows one node's ledger to each size, and prints each task's time and its longest pause of the event loop. A pause
includes the time for which another thread holds the interpreter lock. There is no replication and no network.
"""

import asyncio
import sys
import time
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

from kibubu.customers.v1.personal_data_pb2 import Person
from kibubu.raft.v1.raft_pb2 import Command

from kibubu_shared.process import tuning
from node.ledger.columns import AccountKind
from node.products.bills.records import Bills
from node.products.customers.rules.personal_data import find_person
from node.products.customers.rules.registration import BusinessNames
from node.products.savings.jobs import daily_run
from node.service.accounts.sub_accounts import SubAccounts
from node.wiring import _SWITCH_INTERVAL_S
from tests.service.outputs.audit.bank import AMINA
from tests.service.test_budgets import Platform
from tests.service.town import KES, Town

WALLETS, SAVERS = 4_000, 500  # in each step; every saver also has a debt account, and the other wallets are empty


def grow(town, accounts):
    store = town.node.store
    while (first := store.accounts_total + 1) < accounts:
        new = [{"kind": AccountKind.CUSTOMER}] * WALLETS + [
            {"kind": kind, "owner_account": first + at}
            for kind in (AccountKind.SAVINGS, AccountKind.DEBT)
            for at in range(SAVERS)
        ]
        town.commands([Command(create_account=one | {"ledger": KES, "flags": 1}) for one in new])
        town.fund([(start + at, 1_000_000) for start in (first, first + WALLETS) for at in range(SAVERS)])
        store.tick(town.now_ns)
    store.checkpoint(wait=True)


async def observe_on(store, name, work, *, ticks=False):
    """With `ticks`, checkpoints start as they do in a node. Here that counts as a pause, as applying entries does."""
    task, began_s, longest_s = asyncio.ensure_future(work), time.perf_counter(), 0.0
    while not task.done():
        before_s = time.perf_counter()
        await asyncio.sleep(0.001)
        if ticks:
            store.tick(time.time_ns())
        longest_s = max(longest_s, time.perf_counter() - before_s)
    await task
    print(f"  {name}: {time.perf_counter() - began_s:.2f} s, longest pause {longest_s * 1e3:.0f} ms", flush=True)


async def measure(folder, sizes):
    with patch("tests.service.street.Town", partial(Town, map_bytes=64 << 30)):
        platform = Platform(folder)
    bank, store, view = platform.bank, platform.bank.store, platform.lending.view
    savings, phone = daily_run(view, bank.leader.admission), Person(currency="KES", msisdn=bank.me.phone)
    observe = partial(observe_on, store)
    await savings.poll()
    for accounts in (WALLETS, *sizes):  # The first round loads the kernels.
        tuning.freeze_startup_objects()
        grow(platform.town, accounts)
        print(f"{store.accounts_total:,} accounts")
        await observe("index of sub-accounts, at start-up", asyncio.to_thread(SubAccounts, store))
        view.cached(SubAccounts).of(1, AccountKind.DEBT)
        await observe("person by phone number", asyncio.to_thread(find_person, store, phone))
        await observe("names of businesses", asyncio.to_thread(BusinessNames(store, view.time_ns).current, KES))
        await observe("list of billers", Bills(view)._all_paybills())
        await observe("page of overdrafts", bank.call("ListOverdrafts", AMINA, currency="KES"))
        await observe("page of the trial balance", bank.call("GetTrialBalance", AMINA))
        await platform.lending.collect()
        await observe("end of the day in all time zones", asyncio.to_thread(bank.wait, 86_400))
        await observe("checkpoint that closes the day", asyncio.to_thread(store.checkpoint, wait=True))
        await observe("overdraft's daily run", platform.lending.collect())
        transfers = store.transfers_total
        await observe("savings' daily run", savings.poll(), ticks=True)
        assert store.transfers_total - transfers >= accounts // 5, "interest was not posted"
    bank.close()


if __name__ == "__main__":
    sys.setswitchinterval(_SWITCH_INTERVAL_S)
    with TemporaryDirectory() as temporary:
        asyncio.run(measure(Path(temporary), map(int, sys.argv[1:])))
