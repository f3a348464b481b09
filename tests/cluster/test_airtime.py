"""Airtime on a new demo cluster, from the phone to the SMS, while the connector and the leader are killed."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest
from kibubu.rails.v1 import rails_pb2, rails_pb2_grpc

from cluster.operations import lifecycle
from cluster.setup.airtime import PREPAID_MINOR
from cluster.setup.demo import DEMO_PIN, OPENING_MINOR
from kibubu_admin.calls import operator_caller
from kibubu_admin.layout import CONNECTORS, Layout, free_port_base
from kibubu_admin.nodes import processes
from kibubu_admin.nodes.health import find_leader
from kibubu_admin.nodes.services import start_service
from tests.cluster.command import kibubu
from tests.cluster.grafana.dashboard import rules
from tests.cluster.phone import balance_minor, dial, promql, wait_for
from tests.cluster.test_watching import needs_a_connector, questions_of

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(400)]
PAYER = "254712000001"
DELIVERED, FAILING, LATER = "254712000555", "254733000998", "254733000556"


@pytest.fixture
def demo(tmp_path: Path) -> Iterator[Layout]:
    layout = Layout(home=tmp_path / "home", port_base=free_port_base())
    try:
        assert "a simulator; it delivers no real airtime" in kibubu(layout, "up", "--no-prometheus")
        yield layout
    finally:
        lifecycle.down(layout, lambda _: None)


def buy(layout: Layout, msisdn: str, amount: int) -> None:
    assert "being processed" in dial(layout, PAYER, f"4*2*{msisdn}*{amount}*{DEMO_PIN}", msisdn)


def has_sms(layout: Layout, *parts: str) -> bool:
    lines = layout.sms_file.read_text(encoding="utf-8").splitlines() if layout.sms_file.exists() else []
    return any(all(part in line for part in (PAYER, *parts)) for line in lines)


def test_airtime_is_delivered_once_or_refunded_despite_crashes(demo: Layout) -> None:
    with operator_caller(demo, deadline_s=30) as operator:

        def pending_states() -> set[int]:
            request = rails_pb2.ListOutgoingPaymentsRequest()
            listed = operator.leader(lambda c: rails_pb2_grpc.RailsServiceStub(c).ListOutgoingPayments, request)
            return {one.state for one in listed.payments}

        buy(demo, DELIVERED, 50)
        buy(demo, FAILING, 30)
        wait_for(lambda: pending_states() <= {rails_pb2.STATE_ACCEPTED}, 60)
        assert processes.kill(demo.pid_file(CONNECTORS))
        kibubu(demo, "up", "--no-prometheus")  # starts the connector again, and prepays nothing twice
        wait_for(lambda: not pending_states(), 150)  # A query that died with the connector is leased for a minute.

        assert processes.kill(demo.pid_file(CONNECTORS))
        buy(demo, LATER, 20)
        leader = find_leader(operator, demo)
        assert processes.kill(demo.pid_file(leader))
        start_service(demo, CONNECTORS)
        wait_for(lambda: not pending_states(), 150)
        assert balance_minor(operator, "system:KES/partner-reloadly") == 2_000 - 40 - PREPAID_MINOR
        assert balance_minor(operator, PAYER) == OPENING_MINOR - 7_000
    for parts in (("bought Ksh50.00",), ("bought Ksh20.00",), ("of Ksh30.00", "The money is back")):
        wait_for(lambda parts=parts: has_sms(demo, *parts), 60)
    assert not has_sms(demo, "bought Ksh30.00")
    top_ups = httpx.get(f"http://{demo.simulator_address}/", trust_env=False).json()["orders"]
    assert sorted((one["recipient"], one["status"]) for one in top_ups) == [
        (DELIVERED, "delivered"), (LATER, "delivered"), (FAILING, "failed"),
    ]  # fmt: skip
    kibubu(demo, "start", leader)
    kibubu(demo, "verify")
    for _ in range(2):
        assert "system:KES/partner-third" in kibubu(demo, "connector", "open-account", "third")


@pytest.mark.long
def test_prometheus_has_data_for_every_rule_about_outgoing_payments(demo: Layout) -> None:
    kibubu(demo, "up")  # adds Prometheus
    checked = [rule for rule in rules() if needs_a_connector(rule)]
    assert checked
    buy(demo, DELIVERED, 50)
    for question in {question for rule in checked for question in questions_of(rule["expr"], is_alert=True)}:
        wait_for(lambda question=question: promql(demo, f"count({question})") > 0, 120)
