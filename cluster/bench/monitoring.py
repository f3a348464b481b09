"""Measures how many payments a second transaction monitoring checks: `python -m cluster.bench.monitoring FOLDER`.

The first part generates the state of many accounts and the feed's pages. It measures the worker from decoding a page to
its commit, in the worst case: nearly every account must be looked up again, and the state's log is being compacted.
The second part starts a real cluster, and measures how fast a new worker catches up with its payments.
"""

from __future__ import annotations

import argparse
import asyncio
import random
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import psutil
import sqlalchemy as sa
from kibubu.compliance.v1 import compliance_pb2
from kibubu.feed.v1 import feed_pb2

from cluster.bench.console import FOLLOWED, catch_up_s, cluster_with_payments, database_in
from cluster.harness.probes import cpu_s_of
from console.compliance.monitoring.activity import Activity
from console.compliance.monitoring.check import StateLog, TransactionMonitoring
from console.compliance.monitoring.rules import DAY_S
from console.compliance.worker import COMMIT_EVERY_S, Worker
from console.compliance_supervisor import checked_until_ns
from console.database.tables.compliance import case_alerts
from console.index.tables import place_of
from console.records import Records
from kibubu_client.leader import LeaderCaller
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.vocabulary import LEDGER_KES, AccountKind
from node.ledger.statuses import PaymentKind

RATE = 4_000  # payments a second, which sets their timestamps and the size of a commit
_PAYMENTS_IN_PAGE, _FIRST_POSITION, _EVERY = 500, 10**8, 50  # one account in 50 is an agent, and the next is a till
_MIX = {PaymentKind.SEND_MONEY: 40, PaymentKind.CASH_IN: 20, PaymentKind.CASH_OUT: 15, PaymentKind.PAY_TILL: 25}


def _owner(number: int) -> compliance_pb2.AccountOwner:
    kind = {0: AccountKind.AGENT, 1: AccountKind.TILL}.get(number % _EVERY, AccountKind.CUSTOMER)
    return compliance_pb2.AccountOwner(
        account_number=number, ledger=LEDGER_KES, kind=kind, create_time_ns=10**18, owner_account=number,
        payment_limit_minor=250_000_00,
    )  # fmt: skip


class _Standalone(Worker):
    """A worker that answers its own look-ups, and notes how long each write transaction lasts."""

    def __init__(self, records: Records) -> None:
        no_leader: Any = None
        super().__init__(records, no_leader, ())
        self.locked_s: list[float] = []

    async def ask_follower(self, stub: type[Any], method: str, request: Any) -> Any:
        return compliance_pb2.ListAccountOwnersResponse(owners=map(_owner, request.account_numbers))

    @contextmanager
    def writing(self) -> Iterator[sa.Connection]:
        began_s = time.perf_counter()
        with super().writing() as db:
            yield db
        self.locked_s.append(time.perf_counter() - began_s)


def _fill(records: Records, accounts: int) -> None:
    """Give each account a week of four receipts. Every record is stored twice, so that compaction is due."""
    log, now_s = StateLog(records), int(time.time())
    receipts = [
        (now_s - days * DAY_S, 1_500_00, accounts, place_of(_FIRST_POSITION - days, 0)) for days in (6, 4, 2, 1)
    ]
    for idle_days in (2, 1):
        for first in range(1, accounts + 1, 50_000):
            paid_s, active_s = now_s - 2 * DAY_S, now_s - idle_days * DAY_S
            activity = Activity(1, LEDGER_KES, first, 250_000_00, 10**9, paid_s, 0, active_s, received=receipts)
            encoded = msgspec.msgpack.encode(activity)
            write = log.update(dict.fromkeys(range(first, min(first + 50_000, accounts + 1)), encoded))
            with records.transaction() as db:
                write(db)


def _pages(accounts: int, payments: int) -> Iterator[bytes]:
    draw, now_ns = random.Random(1), time.time_ns()

    def account(rest: int) -> int:
        return draw.randrange(1, accounts // _EVERY) * _EVERY + rest

    for at in range(payments // _PAYMENTS_IN_PAGE):
        position, time_ns = _FIRST_POSITION + at, now_ns + at * _PAYMENTS_IN_PAGE * 10**9 // RATE
        page = feed_pb2.FollowResponse(next_position=position + 1)
        for offset, kind in enumerate(draw.choices(list(_MIX), list(_MIX.values()), k=_PAYMENTS_IN_PAGE)):
            made: Any = page.events.add(position=position, offset=offset, timestamp_ns=time_ns).payment
            payee_rest = {PaymentKind.CASH_OUT: 0, PaymentKind.PAY_TILL: 1}.get(kind, draw.randrange(2, _EVERY))
            made.payer_account = account(0 if kind is PaymentKind.CASH_IN else draw.randrange(2, _EVERY))
            made.state, made.payee_account = feed_pb2.PAYMENT_STATE_DONE, account(payee_rest)
            made.outcome.position, made.outcome.receipt = position, f"U{draw.getrandbits(36):09X}"
            made.payment.payment_id, made.payment.kind, made.payment.currency = draw.randbytes(16), int(kind), "KES"
            made.payment.amount_minor = 100 * min(int(draw.lognormvariate(7, 1.3)) + 1, 250_000)
        yield page.SerializeToString()


async def _measure_generated(records: Records, accounts: int, payments: int, server_cpu_s: Callable[[], float]) -> None:
    _fill(records, accounts)
    encoded, worker, process = list(_pages(accounts, payments)), _Standalone(records), psutil.Process()
    worker.take_lease()
    check, began_s = TransactionMonitoring(worker), time.process_time()
    await check.start()
    print(f"{accounts:,} accounts: loading their state took {time.process_time() - began_s:.1f} s of CPU")
    began_s, own_s, server_s = time.perf_counter(), time.process_time(), server_cpu_s()
    start, at_once = (1, 0), int(RATE * COMMIT_EVERY_S) // _PAYMENTS_IN_PAGE
    for at in range(0, len(encoded), at_once):
        pages = [feed_pb2.FollowResponse.FromString(one) for one in encoded[at : at + at_once]]
        start = await worker.process([check], pages, start)
    took_s, own_s, server_s = time.perf_counter() - began_s, time.process_time() - own_s, server_cpu_s() - server_s
    count = len(encoded) * _PAYMENTS_IN_PAGE
    with records.reading() as db:
        alerts = db.scalar(sa.select(sa.func.count()).select_from(case_alerts))
    print(
        f"checked {count:,} payments, with {alerts:,} alerts: {count / took_s:,.0f} a second; CPU for each: "
        f"{1e6 * own_s / count:.0f} us in the worker, {1e6 * server_s / count:.0f} us in PostgreSQL\n"
        f"a commit of {at_once * _PAYMENTS_IN_PAGE:,} payments took {1e3 * statistics.median(worker.locked_s):.0f} ms, "
        f"and at most {1e3 * max(worker.locked_s):.0f} ms; the process uses {process.memory_info().rss / 1e6:,.0f} MB"
    )


def _measure_following(layout: Layout, records: Records) -> None:
    def nodes_cpu_s() -> float:
        return sum(cpu_s_of(layout.pid_file(node)) for node in layout.node_ids)

    async def work(leader: LeaderCaller) -> None:
        await Worker(records, leader, [TransactionMonitoring]).run()

    own_s, nodes_s = time.process_time(), nodes_cpu_s()
    took_s = asyncio.run(catch_up_s(layout, work, partial(checked_until_ns, records)))
    own_s, nodes_s = time.process_time() - own_s, nodes_cpu_s() - nodes_s
    print(
        f"a new worker checked {FOLLOWED:,} payments of a real cluster: {FOLLOWED / took_s:,.0f} a second; CPU for "
        f"each: {1e6 * own_s / FOLLOWED:.0f} us in the worker, {1e6 * nodes_s / FOLLOWED:.0f} us in the three nodes"
    )


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(prog="python -m cluster.bench.monitoring", description=__doc__)
    parser.add_argument("folder", type=Path, help="where to keep the temporary files")
    parser.add_argument("--accounts", type=int, default=1_000_000)
    parser.add_argument("--payments", type=int, default=100_000)
    parser.add_argument("--postgresql", action="store_true", help="start PostgreSQL for the first part, not SQLite")
    parser.add_argument("--no-cluster", action="store_true", help="leave out the second part")
    given = parser.parse_args(arguments)
    if given.accounts < 2 * _EVERY or given.payments < _PAYMENTS_IN_PAGE:
        parser.error(f"give at least {2 * _EVERY} accounts and {_PAYMENTS_IN_PAGE} payments")
    given.folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=given.folder.absolute()) as name:
        (folder := Path(name)).chmod(0o711)  # PostgreSQL may run as another user
        with database_in(folder, given.postgresql) as (place, server_cpu_s), closing(Records(place)) as records:
            asyncio.run(_measure_generated(records, given.accounts, given.payments, server_cpu_s))
        if not given.no_cluster:
            with cluster_with_payments(folder, "monitoring") as layout, closing(Records(layout.home)) as records:
                _measure_following(layout, records)


if __name__ == "__main__":
    main()
