"""The compliance worker of a real console, which is killed while payments arrive."""

import urllib.request
from contextlib import closing
from datetime import date

import psutil
import pytest
import sqlalchemy as sa

from console.compliance.cases.alerts import alerts_of
from console.compliance.monitoring.thresholds import Thresholds, ThresholdVersion, add_version, in_force, versions
from console.config import load_config
from console.database.tables.compliance import cases
from console.records import Records
from kibubu_client.currencies import CURRENCIES
from kibubu_shared.admin.layout import REVIEW
from kibubu_shared.admin.nodes import processes
from tests.cluster.phone import wait_for
from tests.console.days.conftest import ensure_worker, restart_console

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(600)]
_WRITING = "SELECT count(*) FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY(pg_blocking_pids(pid))"
PAYMENTS = 9


def worker_of(layout):
    def find():
        children = processes.find_process(layout.pid_file(REVIEW)).children()
        return next((one for one in children if not has_ended(one)), None)

    wait_for(find, 120)
    return find()


def checked_until_ns(layout):
    with urllib.request.urlopen(f"http://{layout.metrics_address(REVIEW)}/metrics", timeout=30) as answer:
        lines = answer.read().decode().splitlines()
    return 1e9 * next(float(one.split()[1]) for one in lines if one.startswith("kibubu_review_compliance_timestamp"))


def has_ended(process):
    try:
        return process.status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


@pytest.fixture
def eager_records(town):
    """The console's records, with thresholds at which the ninth payment of KES 2,500 raises an alert."""
    with closing(Records(load_config(town.layout.config_file(REVIEW)).place)) as records:
        eager = Thresholds(structuring_percent=1, structuring_payments=PAYMENTS, structuring_total_minor=1)
        with records.transaction() as db:
            before = in_force(versions(db), CURRENCIES["KES"], date.max)
            add_version(db, ThresholdVersion("KES", date.min, eager))
        yield records
        with records.transaction() as db:
            add_version(db, ThresholdVersion("KES", date.min, before))


def test_killing_the_worker_or_its_console_loses_no_payment_and_counts_none_twice(town, eager_records):
    layout, records = town.layout, eager_records
    payer, payees = town.customer("Halima Odera", 10_000_000), [town.customer("Tumaini Oloo") for _ in range(PAYMENTS)]

    def pay(count):
        outcomes = [town.pay(payer, payees.pop(), 2_500_00) for _ in range(count)]
        assert {one.status_name for one in outcomes} == {"ok"}
        return outcomes[-1].timestamp_ns

    def wait_until_checked(time_ns):
        wait_for(lambda: checked_until_ns(layout) > time_ns + 10**6, 180)

    ensure_worker(layout)
    first = worker_of(layout)
    wait_until_checked(pay(3))
    with records.transaction("compliance worker") as db:  # the worker cannot commit the next payments
        pay(3)
        if records.is_postgres:
            wait_for(lambda: db.exec_driver_sql(_WRITING).scalar_one(), 20)
        first.kill()
    wait_for(lambda: has_ended(first), 30)
    second = worker_of(layout)
    wait_until_checked(pay(2))
    last_ns = pay(1)
    processes.find_process(layout.pid_file(REVIEW)).kill()
    wait_for(lambda: has_ended(second), 60)
    restart_console(layout)
    wait_until_checked(last_ns)
    with records.reading() as db:
        (number,) = db.scalars(sa.select(cases.c.number).filter_by(account=town.account(payer).account_number))
        (stored,) = alerts_of(db, number)
    assert (stored.alert.rule, len(stored.alert.places)) == ("structuring", PAYMENTS)
    assert stored.alert.figures["total_minor"] == PAYMENTS * 2_500_00
    assert "structuring" not in layout.log_file(REVIEW).read_text(encoding="utf-8")
