"""Measures the console's searches and pages with a country-sized index: `python -m cluster.bench.console FOLDER`.

The index is generated (see console_index.py), and kept in FOLDER for the next run. The run measures the index's intake
and its queries. It then starts a real cluster, and measures how fast a new index imports real payments from the feed,
and the full response time of pages, without a network. With --whole-ledger, the cluster has as many accounts as the
index, and a transfer for each payment.
"""

from __future__ import annotations

import argparse
import asyncio
import time
from collections.abc import Callable, Coroutine, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from functools import partial
from itertools import pairwise
from pathlib import Path

import httpx2
import msgspec
import psutil
import psycopg
from prometheus_client import CollectorRegistry

from cluster.bench import postgresql
from cluster.bench.accounts import Wallets, make_customers, run_with_client
from cluster.bench.console_index import BUSY, TIMES_HEADING, ResponseTimes, fill, measure_intake, measure_queries
from cluster.harness.customers import payment_request
from cluster.harness.temporary_cluster import temporary_cluster
from cluster.operations import credentials, documents
from console.app import application
from console.config import Watch, load_config
from console.database.engine import Postgres
from console.index.follower import Follower
from console.index.search_index import SearchIndex
from console.state import AppState
from kibubu_client import Client
from kibubu_client.leader import LeaderCaller
from kibubu_shared.admin.calls import operator_caller
from kibubu_shared.admin.layout import REVIEW, Layout
from kibubu_shared.admin.nodes import processes

_POSTGRESQL_SETTINGS = (
    "shared_buffers=4GB", "effective_cache_size=12GB", "maintenance_work_mem=1GB", "work_mem=32MB", "max_wal_size=8GB",
    "checkpoint_timeout=15min", "random_page_cost=1.1",
)  # fmt: skip
_GENERATING_SETTINGS = ("fsync=off", "wal_level=minimal", "max_wal_senders=0", "autovacuum=off")
FOLLOWED, PAYERS = 100_000, 2_000
_INDEX_KEY = bytes(32)  # the same in every run, so that a generated index can be reused
_SEARCHES = (
    "0712000001", "123456", "wanjiku", "wan", "wanjiku kakimu", "kakim", "nobody here", "500", "500 yesterday",
    "1,234.00 yesterday", "0712000001 500", "wanjiku 500 yesterday", "123456 777.77 yesterday", "123456 777.77",
)  # fmt: skip
_PAGES = {
    "care": ("/accounts/7", f"/accounts/{BUSY}", "/approvals", "/transactions"),
    "finance": ("/books", "/revenue", "/commission", "/trust", "/float"),
    "operations": ("/overview", "/outlets", "/nodes", "/bulk"),
    "business": ("/business/today", "/business/pay"),
}


@contextmanager
def cluster_with_payments(folder: Path, purpose: str) -> Iterator[Layout]:
    """Run a temporary cluster without a console, whose customers have made FOLLOWED payments."""

    async def pay_in_circle(client: Client) -> None:
        circle = list(pairwise([*phones, phones[0]]))
        for _ in range(FOLLOWED // len(phones)):
            await asyncio.gather(*(client.pay(payment_request(payer, payee, 20_000)) for payer, payee in circle))

    with temporary_cluster(Layout(home=folder, port_base=0), purpose, print) as layout:
        processes.stop(layout.pid_file(REVIEW))
        with operator_caller(layout) as caller:
            documents.change_fraud_mode(caller, documents.WATCH, "bench")
            phones = make_customers(caller, PAYERS)
        run_with_client(layout, pay_in_circle)
        yield layout


async def catch_up_s(
    layout: Layout, follow: Callable[[LeaderCaller], Coroutine[object, object, None]], until_ns: Callable[[], int]
) -> float:
    """Run a reader of the feed until its progress, `until_ns`, reaches the present. Return how long that took."""
    config = load_config(layout.config_file(REVIEW))
    leader, began_ns = LeaderCaller(config.file.nodes, config.tls), time.time_ns()
    following = asyncio.create_task(follow(leader))
    while until_ns() < began_ns:
        await asyncio.sleep(0.1)
    took_s = (time.time_ns() - began_ns) / 1e9
    following.cancel()
    await asyncio.gather(following, leader.close(), return_exceptions=True)
    return took_s


def _measure_following(layout: Layout, place: Path | Postgres) -> None:
    with closing(SearchIndex(place, _INDEX_KEY)) as index:
        took_s = asyncio.run(catch_up_s(layout, lambda leader: Follower(index, leader).run(), lambda: index.as_of_ns))
        with index.reading() as db:
            count = db.exec_driver_sql("SELECT count(*) FROM payments").scalar_one()
    print(f"a new index imported {count:,} payments: {count / took_s:,.0f} a second")


async def _measure(layout: Layout, place: Path | Postgres) -> None:
    config = load_config(layout.config_file(REVIEW))
    watch = Watch(metrics=tuple(layout.metrics_address(node) for node in layout.node_ids))
    parts = AppState(
        replace(config, file=msgspec.structs.replace(config.file, watch=watch), place=place, index_key=_INDEX_KEY),
        CollectorRegistry(),
    )
    transport, password = httpx2.ASGITransport(application(parts, follows=False)), credentials.demo_logins(layout)[1]
    print(f"{'':40}{TIMES_HEADING}")
    for role, paths in _PAGES.items():
        async with httpx2.AsyncClient(transport=transport, base_url=f"http://{layout.review_address}") as browser:
            await browser.post("/login", data={"name": role, "password": password}, follow_redirects=True)
            for path in (*(f"/search?q={text}" for text in _SEARCHES if role == "care"), *paths):
                times = ResponseTimes()
                for _ in times.repeats():
                    page = await browser.get(path)
                shown = f"{page.text.count('<tr>')} rows" if page.status_code == 200 else f"status {page.status_code}"
                print(f"{path:40}{times}  {shown}")
    parts.close()


def _cpu_s(server: psutil.Process) -> float:
    used_s = sum(server.cpu_times()[:4])  # includes the children that have ended
    for child in server.children():
        with suppress(psutil.NoSuchProcess):
            used_s += sum(child.cpu_times()[:2])
    return float(used_s)


@contextmanager
def database_in(
    folder: Path, is_postgresql: bool, settings: Sequence[str] = ()
) -> Iterator[tuple[Path | Postgres, Callable[[], float]]]:
    """Yield the place of a database, and a function that returns the CPU time of its server."""
    if not is_postgresql:
        yield folder, lambda: 0.0
        return
    with postgresql.single_server(folder / "postgresql", (*_POSTGRESQL_SETTINGS, *settings), print) as server:
        yield Postgres(postgresql.socket_url(folder / "postgresql")), lambda: _cpu_s(server.process)


def _empty_place(place: Path | Postgres, folder: Path, layout: Layout) -> Path | Postgres:
    if not isinstance(place, Postgres):
        return layout.home
    with psycopg.connect(place.url, autocommit=True) as connection:
        connection.execute("DROP DATABASE IF EXISTS followed")
        connection.execute("CREATE DATABASE followed")
    return Postgres(postgresql.socket_url(folder / "postgresql", "followed"))


def _measure_with_cluster(given: argparse.Namespace, folder: Path, place: Path | Postgres) -> None:
    with cluster_with_payments(folder, "console") as layout, operator_caller(layout) as caller:
        credentials.seed_demo_users(layout, caller)
        _measure_following(layout, _empty_place(place, folder, layout))
        if given.whole_ledger:
            wallets = Wallets(layout, print)
            wallets.grow_to(given.accounts)
            wallets.store(given.payments - given.accounts)  # Funding each account took one transfer.
        asyncio.run(_measure(layout, place))


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(prog="python -m cluster.bench.console", description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--accounts", type=int, default=10_000_000)
    parser.add_argument("--payments", type=int, default=50_000_000)
    parser.add_argument("--intake", type=int, default=500_000, help="how many more payments the index imports")
    parser.add_argument("--postgresql", action="store_true", help="start PostgreSQL in FOLDER, instead of using SQLite")
    parser.add_argument("--index-only", action="store_true", help="start no cluster, and measure no pages")
    parser.add_argument(
        "--whole-ledger", action="store_true", help="fill the ledger too; needs 15 GB of memory by default"
    )
    given = parser.parse_args(arguments)
    folder = given.folder.absolute() / f"{given.accounts}-{given.payments}"
    folder.mkdir(parents=True, exist_ok=True)
    with (
        database_in(folder, given.postgresql, _GENERATING_SETTINGS) as (place, _),
        closing(SearchIndex(place, _INDEX_KEY)) as index,
    ):
        _take_over(index)
        if not index.as_of_ns:
            fill(index, given.accounts, given.payments, partial(print, flush=True))
        index.release_lease()
    size_gb = sum(path.stat().st_size for path in folder.rglob("*") if "pg_wal" not in path.parts) / 1e9
    print(f"{given.accounts:,} accounts, {given.payments:,} payments: {size_gb:.1f} GB")
    with database_in(folder, given.postgresql) as (place, server_cpu_s):
        with closing(SearchIndex(place, _INDEX_KEY)) as index:
            _take_over(index)
            for line in measure_queries(index, given.accounts):
                print(line, flush=True)
            if given.intake:
                print(measure_intake(index, given.accounts, given.intake, server_cpu_s), flush=True)
        if not given.index_only:
            _measure_with_cluster(given, folder, place)


def _take_over(index: SearchIndex) -> None:
    while not index.take_lease():
        time.sleep(0.5)


if __name__ == "__main__":
    main()
