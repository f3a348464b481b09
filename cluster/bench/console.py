"""Measures the console's searches and pages with a country-sized index: `python -m cluster.bench.console FOLDER`.

The index is generated with SQL, with a few common names and amounts and one paybill that receives a tenth of all
payments. It is kept in FOLDER for the next run. The ledger is a real cluster; with --whole-ledger it has as many
accounts as the index, and a transfer for each payment. Each figure is the application's full response time, without a
network. The run first measures how fast a new index imports real payments from the feed.
"""

from __future__ import annotations

import argparse
import asyncio
import sqlite3
import statistics
import time
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import httpx2
import msgspec
from kibubu.payments.v1.payments_pb2 import PAYMENT_KIND_SEND_MONEY, MakePaymentRequest, Payment
from prometheus_client import CollectorRegistry

from cluster.bench.accounts import make_customers, run_with_client
from cluster.bench.wallets import make_wallets, store_transfers
from cluster.harness.packed_transfers import IdSource
from cluster.harness.temporary_cluster import temporary_cluster
from cluster.operations import console_users, fraud_mode
from cluster.setup.demo import DEMO_PIN
from console.app import application
from console.config import Watch, load_config
from console.index.file import FORMAT, INDEXES, OFFSET_BITS, TABLES, IndexFile
from console.index.follower import Follower
from console.state import AppState
from kibubu_admin.calls import operator_caller
from kibubu_admin.ids import new_id
from kibubu_admin.layout import REVIEW, Layout
from kibubu_admin.nodes import processes
from kibubu_client import Client
from kibubu_client.country_clock import HOME
from kibubu_client.leader import LeaderCaller

_DAYS, _DAY_NS, _REPEATS = 100, 86_400 * 10**9, 9
_FOLLOWED, _PAYERS = 100_000, 2_000
_BUSY = 10  # the demo's till
_FIRST = (
    "Wanjiku Otieno Achieng Kamau Njeri Mwangi Akinyi Kipchoge Amina Juma Wambui Odhiambo Chebet Mutua Baraka Zawadi"
)
_SYLLABLES = "ka ki ku ma mi mu na nyo wa we ri ro to che mbo nge"
_SEARCHES = (
    "0712000001", "123456", "wanjiku", "wan", "wanjiku kakimu", "kakim", "nobody here", "500", "500 yesterday",
    "1,234.00 yesterday", "0712000001 500", "wanjiku 500 yesterday", "123456 777.77 yesterday", "123456 777.77",
)  # fmt: skip
_PAGES = {
    "care": ("/accounts/7", f"/accounts/{_BUSY}", "/approvals"),
    "finance": ("/books", "/revenue", "/trust", "/float"),
    "operations": ("/nodes", "/bulk"),
    "business": ("/business/today", "/business/pay"),
}


def make_index(path: Path, accounts: int, payments: int) -> None:
    def pick(words: str, number: str) -> str:
        return f"rtrim(substr('{''.join(f'{word:10}' for word in words.split())}', 1 + 10 * (({number}) % 16), 10))"

    def up_to(count: int) -> str:
        return f"WITH RECURSIVE counted(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM counted WHERE n < {count})"

    now_ns, anybody = time.time_ns(), f"abs(random()) % {accounts} + 1"
    family = " || ".join(pick(_SYLLABLES, f"n / {16**place}") for place in (1, 2, 3))
    step_ns = _DAYS * _DAY_NS // payments
    with closing(sqlite3.connect(partial := path.with_suffix(".partial"))) as db:
        db.executescript(f"""
            PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; PRAGMA cache_size = -2000000; {TABLES}
            INSERT INTO ledgers VALUES (404);
            {up_to(accounts)} INSERT INTO accounts
                SELECT n, 404, 1, {pick(_FIRST, "n")} || ' ' || {family}, 254700000000 + n FROM counted;
            INSERT INTO names (rowid, name) SELECT number, lower(name) FROM accounts;
            {up_to(payments)} INSERT INTO payments SELECT
                n << {OFFSET_BITS}, randomblob(16), {now_ns} - ({payments} - n) * {step_ns}, 404, 1, {anybody},
                iif(n % 10, {anybody}, {_BUSY}), iif(n % 7, (abs(random()) % 5000 + 1) * 100, 50000), 1, 0,
                'U' || substr(hex(randomblob(5)), 2), '', NULL, NULL, NULL, NULL FROM counted;
            {up_to(_DAYS * 12)} INSERT INTO revenue
                SELECT 404, {HOME.day_number(now_ns)} - n / 12, 1 + n % 12, 40000, 9e9, 9e7, 1e7, 2e6 FROM counted;
            {INDEXES} PRAGMA user_version = {FORMAT};
        """)
    partial.replace(path)


async def _pay(client: Client, phones: list[str]) -> None:
    for _ in range(_FOLLOWED // len(phones)):
        payments = (
            Payment(payment_id=new_id(), kind=PAYMENT_KIND_SEND_MONEY, payer_msisdn=payer, payee=payee,
                    amount_minor=20_000, currency="KES")
            for payer, payee in zip(phones, [*phones[1:], phones[0]], strict=True)
        )  # fmt: skip
        await asyncio.gather(*(client.pay(MakePaymentRequest(payment=one, pin=DEMO_PIN)) for one in payments))


async def _measure_following(layout: Layout) -> None:
    config, index = load_config(layout.config_file(REVIEW)), IndexFile(layout.home)
    leader, began_ns = LeaderCaller(config.file.nodes, config.tls), time.time_ns()
    following = asyncio.create_task(Follower(index, leader).run())
    while index.as_of_ns < began_ns:
        await asyncio.sleep(0.02)
    took_s = (time.time_ns() - began_ns) / 1e9
    following.cancel()
    await asyncio.gather(following, leader.close(), return_exceptions=True)
    with index.reading() as db:
        (count,) = db.execute("SELECT count(*) FROM payments").fetchone()
    index.close()
    print(f"a new index imported {count:,} payments: {count / took_s:,.0f} a second")


async def _measure(layout: Layout, folder: Path) -> None:
    config = load_config(layout.config_file(REVIEW))
    watch = Watch(metrics=tuple(layout.metrics_address(node) for node in layout.node_ids))
    parts = AppState(
        replace(config, file=msgspec.structs.replace(config.file, data_dir=folder, watch=watch)), CollectorRegistry()
    )
    transport, password = httpx2.ASGITransport(application(parts, follows=False)), console_users.demo_logins(layout)[1]
    print(f"{'':40}{'first':>8}{'median':>8}{'slowest':>8}  ms")
    for role, paths in _PAGES.items():
        async with httpx2.AsyncClient(transport=transport, base_url=f"http://{layout.review_address}") as browser:
            await browser.post("/login", data={"name": role, "password": password}, follow_redirects=True)
            for path in (*(f"/search?q={text}" for text in _SEARCHES if role == "care"), *paths):
                times_ms = []
                for _ in range(1 + _REPEATS):
                    began_s = time.perf_counter()
                    page = await browser.get(path)
                    times_ms.append(1_000 * (time.perf_counter() - began_s))
                figures = f"{times_ms[0]:8.0f}{statistics.median(times_ms[1:]):8.0f}{max(times_ms[1:]):8.0f}"
                shown = f"{page.text.count('<tr>')} rows" if page.status_code == 200 else f"status {page.status_code}"
                print(f"{path:40}{figures}  {shown}")
    parts.close()


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m cluster.bench.console", description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--accounts", type=int, default=10_000_000)
    parser.add_argument("--payments", type=int, default=50_000_000)
    parser.add_argument(
        "--whole-ledger", action="store_true", help="fill the ledger too; needs 15 GB of memory by default"
    )
    given = parser.parse_args()
    folder = given.folder.absolute() / f"{given.accounts}-{given.payments}"
    folder.mkdir(parents=True, exist_ok=True)
    if not (folder / "index.sqlite").exists():
        (folder / "index.partial").unlink(missing_ok=True)
        make_index(folder / "index.sqlite", given.accounts, given.payments)
    size_gb = (folder / "index.sqlite").stat().st_size / 1e9
    print(f"{given.accounts:,} accounts, {given.payments:,} payments: {size_gb:.1f} GB")
    with (
        temporary_cluster(Layout(home=folder, port_base=0), "console", print) as layout,
        operator_caller(layout) as caller,
    ):
        processes.stop(layout.pid_file(REVIEW))
        console_users.seed_demo(layout, caller)
        fraud_mode.change(caller, fraud_mode.WATCH, "bench")
        phones = make_customers(caller, _PAYERS)
        run_with_client(layout, lambda client: _pay(client, phones))
        asyncio.run(_measure_following(layout))
        if given.whole_ledger:
            ids = IdSource()
            made = run_with_client(layout, lambda client: make_wallets(client, given.accounts, ids, print))
            transfers = given.payments - given.accounts  # Funding each account took one transfer.
            run_with_client(layout, lambda client: store_transfers(client, made, transfers, ids, print))
        asyncio.run(_measure(layout, folder))


if __name__ == "__main__":
    main()
