"""`python -m tests.service.products.savings.cost ACCOUNTS` times one daily run on one node, beside ordinary payments.

It uses the real ledger and payment pipeline with a simulated calendar. It has no replication and no network.
"""

from __future__ import annotations

import asyncio
import sys
import tempfile
import time
from pathlib import Path

import numpy as np

from node.ledger.columns import AccountKind
from node.products.savings.terms import BANK
from node.service.accounts.sub_accounts import opening
from tests.service.products.savings.bank import Bank
from tests.service.town import Party, Town

_AT_ONCE, _PAUSE_S, _USUAL_S = 2_000, 0.005, 5


async def _pay_until(bank: Bank, people: list[Party], end: asyncio.Future[None]) -> float:
    """Return the p99 in milliseconds, counted from the time at which each payment was due."""
    latencies_s: list[float] = []
    while not end.done():
        due_at, payer = time.perf_counter() + _PAUSE_S, people[1 + len(latencies_s) % (len(people) - 1)]
        await asyncio.sleep(_PAUSE_S)
        outcome = await bank.leader.pay(
            next(bank.town.ids), payer_msisdn=payer.phone, payee=people[0].phone, amount_minor=1_000
        )
        assert not outcome.status, outcome.status_name
        latencies_s.append(time.perf_counter() - due_at)
    await end
    return float(np.quantile(latencies_s, 0.99)) * 1e3


async def measure(town: Town, accounts: int) -> None:
    bank, store = Bank(town), town.node.store
    for first in range(0, accounts, _AT_ONCE):
        people = town.parties([AccountKind.CUSTOMER] * min(_AT_ONCE, accounts - first), shillings=10_000)
        town.commands([opening(store, one.account, AccountKind.SAVINGS, "Savings") for one in people])
        town.fund([(one.account + len(people), 1_000_000) for one in people])
    await bank.pass_days(0)
    await _pay_until(bank, people, asyncio.ensure_future(asyncio.sleep(1)))
    usual_ms = await _pay_until(bank, people, asyncio.ensure_future(asyncio.sleep(_USUAL_S)))
    started_at = time.perf_counter()
    during_ms = await _pay_until(bank, people, asyncio.ensure_future(bank.pass_days(1)))
    seconds = time.perf_counter() - started_at
    assert bank.system_minor(BANK) == -301 * accounts
    print(f"{accounts:,} accounts in {seconds:.1f} s; p99 {usual_ms:.1f} ms before, {during_ms:.1f} ms during")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        made = Town(Path(folder), map_bytes=64 << 30)
        asyncio.run(measure(made, int(sys.argv[1])))
        made.node.store.close()
