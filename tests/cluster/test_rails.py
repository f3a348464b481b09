"""Every rail on a new demo cluster, in both directions, while the connector and the leader are killed."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx
import pytest
from kibubu.rails.v1 import rails_pb2, rails_pb2_grpc

from cluster.operations import lifecycle
from cluster.setup.demo import DEMO_PIN, FLOAT_MINOR, OPENING_MINOR
from cluster.setup.initial_data import LEDGER_UGX, look_up
from cluster.setup.products import PREPAID_MINOR
from kibubu_shared.admin.calls import Caller, operator_caller
from kibubu_shared.admin.layout import CONNECTORS, Layout, free_port_base
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import find_leader
from kibubu_shared.admin.nodes.services import start_service
from kibubu_shared.admin.vocabulary import DEBITS_MUST_NOT_EXCEED_CREDITS, AccountKind
from tests.cluster.command import kibubu, result_of
from tests.cluster.grafana.dashboard import rules
from tests.cluster.phone import balance_minor, dial, promql, wait_for
from tests.cluster.test_watching import needs_a_connector, questions_of

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(400)]
PAYER, OTHER, TILL_PHONE = "254712000001", "254712000002", "254712000201"
DELIVERED, FAILING, LATER = "254712000555", "254733000998", "254733000556"
METER, FAILING_ACCOUNT, TILL_BANK_ACCOUNT = "45010000555", "0100000998", "0100123456"


@pytest.fixture
def demo(tmp_path: Path) -> Iterator[Layout]:
    layout = Layout(home=tmp_path / "home", port_base=free_port_base())
    try:
        assert "a simulator; it delivers and pays nothing" in kibubu(layout, "up", "--no-prometheus")
        yield layout
    finally:
        lifecycle.down(layout, lambda _: None)


def buy(layout: Layout, msisdn: str, amount: int) -> None:
    assert "being processed" in dial(layout, PAYER, f"3*2*{msisdn}*{amount}*{DEMO_PIN}", msisdn)


def pay(layout: Layout, *arguments: object) -> None:
    shown = result_of(layout, "--output", "json", "pay", *arguments, "--pin", DEMO_PIN, "--yes").output
    assert "provider_has_not_answered" in shown, shown


def simulate(layout: Layout, path: str, **form: object) -> Any:
    url = f"http://{layout.simulator_address}/{path}"
    return httpx.request("POST" if form else "GET", url, data=form, trust_env=False, timeout=60).json()


def receive_from_every_partner(layout: Layout, operator: Caller) -> None:
    before_minor = balance_minor(operator, OTHER)
    assert simulate(layout, "bank/send", to=OTHER, amount=700)["status"] == "ACCC"
    assert simulate(layout, "bank/send", to="254712999999", amount=700)["reason"] == "AC01"
    assert simulate(layout, "wallets/send", to=OTHER, amount=300)["outcome"] == "settled"
    for text in ("AGENT 20001", "TILL 123456", "for my cousin"):
        assert simulate(layout, "bank/deposit", to=text, amount=5_000)["status"] == "BOOK"
    balances = [balance_minor(operator, one) for one in (OTHER, "agent:20001", "till:123456", "system:KES/suspense")]
    assert balances == [before_minor + 100_000, FLOAT_MINOR + 500_000, 500_000, 500_000]


def has_sms(layout: Layout, *parts: str, phone: str = PAYER) -> bool:
    lines = layout.sms_file.read_text(encoding="utf-8").splitlines() if layout.sms_file.exists() else []
    return any(all(part in line for part in (phone, *parts)) for line in lines)


def test_every_payment_is_delivered_once_or_refunded_despite_crashes(demo: Layout) -> None:
    with operator_caller(demo, deadline_s=30) as operator:

        def pending_states() -> set[int]:
            request = rails_pb2.ListOutgoingPaymentsRequest()
            listed = operator.leader(lambda c: rails_pb2_grpc.RailsServiceStub(c).ListOutgoingPayments, request)
            return {one.state for one in listed.payments}

        receive_from_every_partner(demo, operator)
        named = rails_pb2.GetBankAccountRequest(
            account_number=look_up(operator, [("till", "600000")])[0].account_number
        )
        registered = operator.leader(lambda c: rails_pb2_grpc.DestinationsServiceStub(c).GetBankAccount, named)
        assert registered.bank_account.account == "0100600000"  # that of the API sandbox's till
        pay(demo, "wallet", OTHER, "256700000555", 200, "--institution", "uganda")
        buy(demo, DELIVERED, 50)
        buy(demo, FAILING, 30)
        pay(demo, "utility", OTHER, METER, 100, "--institution", "power")
        pay(demo, "bank", OTHER, FAILING_ACCOUNT, 110, "--institution", "bank")
        wait_for(lambda: pending_states() <= {rails_pb2.STATE_ACCEPTED}, 60)
        assert processes.kill(demo.pid_file(CONNECTORS))
        kibubu(demo, "up", "--no-prometheus")  # starts the connector again, and prepays nothing twice
        wait_for(lambda: not pending_states(), 150)  # A query that died with the connector is leased for a minute.

        assert processes.kill(demo.pid_file(CONNECTORS))
        buy(demo, LATER, 20)
        pay(demo, "settle", TILL_PHONE, 1_000)
        leader = find_leader(operator, demo)
        assert processes.kill(demo.pid_file(leader))
        start_service(demo, CONNECTORS)
        wait_for(lambda: not pending_states(), 150)
        pay(demo, "wallet", OTHER, "254770000555", 120, "--institution", "wallet")
        wait_for(lambda: not pending_states(), 150)
        names = ("reloadly", "vtpass", "bank", "switch")
        assert [balance_minor(operator, f"system:KES/partner-{name}") for name in names] == [
            1_960 - PREPAID_MINOR, 9_800 - PREPAID_MINOR, 100_000 - 70_000, 32_000 - 30_000,
        ]  # fmt: skip
        assert balance_minor(operator, PAYER) == OPENING_MINOR - 7_000
    for parts in (("bought Ksh50.00",), ("bought Ksh20.00",), ("of Ksh30.00", "The money is back")):
        wait_for(lambda parts=parts: has_sms(demo, *parts), 60)
    assert not has_sms(demo, "bought Ksh30.00")
    for part in ("4.0 kWh", "Ksh700.00"):
        wait_for(lambda part=part: has_sms(demo, part, phone=OTHER), 60)
    seen = simulate(demo, "")
    assert sorted((one["recipient"], one["status"]) for one in seen["orders"]) == [
        (FAILING_ACCOUNT, "failed"), (TILL_BANK_ACCOUNT, "delivered"), (DELIVERED, "delivered"), (LATER, "delivered"),
        (FAILING, "failed"), (METER, "delivered"),
    ]  # fmt: skip
    assert [one["status"] for one in seen["wallet_transfers"]] == ["delivered"] * 2
    kibubu(demo, "start", leader)
    kibubu(demo, "verify")
    for _ in range(2):
        assert "system:KES/partner-third" in kibubu(demo, "connector", "open-account", "third")
        kibubu(demo, "connector", "open-account", "fourth", "--kind", "settlement", "--prefunded", "--currency", "UGX")
    assert "another kind" in kibubu(demo, "connector", "open-account", "third", "--kind", "settlement", fails=True)
    with operator_caller(demo, deadline_s=30) as operator:
        opened = look_up(operator, [("system", "UGX/partner-fourth"), ("system", "UGX/suspense")], LEDGER_UGX)
    assert [(one.kind, one.flags) for one in opened] == [
        (AccountKind.LIQUIDITY, DEBITS_MUST_NOT_EXCEED_CREDITS), (AccountKind.SUSPENSE, DEBITS_MUST_NOT_EXCEED_CREDITS),
    ]  # fmt: skip


@pytest.mark.long
def test_prometheus_has_data_for_every_rule_about_outgoing_payments(demo: Layout, tmp_path: Path) -> None:
    kibubu(demo, "up")  # adds Prometheus
    (document := tmp_path / "protection.toml").write_text('currency = "KES"\neffective = 2020-01-01T00:00:00Z\n')
    kibubu(demo, "document", "put", "protection", str(document), "--yes")
    checked = [rule for rule in rules() if needs_a_connector(rule)]
    assert checked
    buy(demo, DELIVERED, 50)
    for question in {question for rule in checked for question in questions_of(rule["expr"], is_alert=True)}:
        wait_for(lambda question=question: promql(demo, f"count({question})") > 0, 120)
