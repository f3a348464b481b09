"""One real cluster for all tests of this folder in a worker: three nodes, sidecar, edge, Prometheus."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator
from datetime import datetime
from functools import partial
from pathlib import Path

import pytest

from cluster.bench.trail import Collector, collecting
from cluster.operations import lifecycle
from cluster.packages import ensure_packages
from cluster.setup import demo
from cluster.setup.config_files import WATCHING_FILE
from kibubu_client.country_clock import HOME
from kibubu_shared.admin.calls import Caller, operator_caller
from kibubu_shared.admin.layout import FRAUD, Layout, free_port_base
from kibubu_shared.admin.vocabulary import AccountKind
from tests.cluster import command
from tests.cluster.phone import avoid_midnight, pay, wait_for

_numbers = itertools.count(1)
_scored_by: dict[Path, str] = {}  # by cluster: the sidecar's process that has scored a payment


@pytest.fixture(scope="session")
def collector() -> Iterator[Collector]:
    with collecting() as made:
        yield made


@pytest.fixture(scope="session")
def shared_cluster(tmp_path_factory: pytest.TempPathFactory, collector: Collector) -> Iterator[Layout]:
    ensure_packages()
    layout = Layout(home=tmp_path_factory.mktemp("cluster"), port_base=free_port_base())
    watching = f'[log]\nformat = "json"\npayments = true\n[traces]\nurl = "{collector.url}"\none_in = 1'
    (layout.home / WATCHING_FILE).write_text(watching, encoding="utf-8")
    try:
        lifecycle.up(layout, lambda _: None)
        yield layout
    finally:
        lifecycle.down(layout, lambda _: None)


@pytest.fixture
def cluster(shared_cluster: Layout) -> Layout:
    """Every process is running and ready, whatever the previous test has killed or only just started."""
    lifecycle.up(shared_cluster, lambda _: None, seed=False)
    return shared_cluster


@pytest.fixture
def operator(cluster: Layout) -> Iterator[Caller]:
    with operator_caller(cluster, deadline_s=20) as caller:
        _wait_until_scored(cluster, caller)
        yield caller


def _wait_until_scored(layout: Layout, operator: Caller) -> None:
    """Where a test has killed the sidecar: the leader asks the new one a second after the last call that was missed."""
    sidecar = layout.pid_file(FRAUD).read_text(encoding="utf-8")
    if _scored_by.get(layout.home) != sidecar:
        payer, payee = _make_customer(operator, 9_000_000), _make_customer(operator, 0)
        wait_for(lambda: pay(operator, payer, payee, 1_000).model_version)
        _scored_by[layout.home] = sidecar


@pytest.fixture
def customer(operator: Caller) -> Callable[..., str]:
    """Makes a customer nobody else uses; returns the MSISDN."""

    def make(opening_minor: int = 1_000_000, name: str = "Customer") -> str:
        return _make_customer(operator, opening_minor, name)

    return make


def _make_customer(operator: Caller, opening_minor: int, name: str = "Customer") -> str:
    msisdn = f"25472{next(_numbers):07d}"
    account = demo.DemoAccount(
        name, "msisdn", msisdn, AccountKind.CUSTOMER, pin=demo.DEMO_PIN, opening_minor=opening_minor
    )
    demo.create_accounts(operator, [account])
    return msisdn


@pytest.fixture
def kibubu(cluster: Layout) -> Callable[..., str]:
    return partial(command.kibubu, cluster)


@pytest.fixture
def today(operator: Caller) -> str:
    """The local day, which a test must not outlive: in its last seconds, the next one is awaited."""
    avoid_midnight()
    return f"{datetime.now(HOME.zone):%Y-%m-%d}"


@pytest.fixture
def state_folder(cluster: Layout) -> Path:
    return cluster.home
