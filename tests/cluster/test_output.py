"""What programs read of a running cluster."""

from __future__ import annotations

import json
from collections.abc import Callable
from datetime import datetime
from typing import Any

import pytest

from kibubu_shared.admin.layout import Layout
from tests.cluster.command import result_of

pytestmark = pytest.mark.cluster


def document(layout: Layout, line: str, code: int = 0) -> dict[str, Any]:
    result = result_of(layout, "--output", "json", *line.split())
    assert result.exit_code == code, result.output
    return json.loads(result.stdout)


def test_a_payment_is_the_same_in_every_report(cluster: Layout, customer: Callable[..., str]) -> None:
    payer, payee = customer(name="Baraka"), customer(name="Zawadi")
    paid = document(cluster, f"pay send {payer} {payee} 200 --pin 2468 --yes")
    assert {"status": "ok", "amount_minor": 20_000, "fee_minor": 700, "currency": "KES"}.items() <= paid.items()
    receipt = document(cluster, f"receipt {paid['receipt']}")
    assert {"id": paid["id"], "kind": "send_money", "payer_name": "Baraka"}.items() <= receipt.items()
    assert document(cluster, f"balance {payer}")["balance_minor"] == 979_300
    assert document(cluster, f"account show {payer}")["kind"] == "customer"
    legs = document(cluster, f"statement {payer}")["lines"]
    assert [leg["kind"] for leg in legs] == ["excise duty", "fee", "send money", "e-money issue"]
    assert (legs[2]["other_name"], legs[2]["other_handle"]) == ("Zawadi", payee)
    assert datetime.fromisoformat(legs[2]["time"]) == datetime.fromisoformat(paid["time"]).replace(microsecond=0)
    line = document(cluster, f"statement {payer} --for-customer")["lines"][0]
    assert (line["kind"], line["out_minor"], line["time"]) == ("send_money", 20_000, paid["time"])
    assert document(cluster, f"pay send {payer} {payee} 50 --pin 1357 --yes", 1)["error"]["status"] == "pin_wrong"


@pytest.mark.usefixtures("operator")
def test_what_only_reads(cluster: Layout) -> None:
    for line, field in {
        "status": "nodes",
        "trial-balance": "rows",
        "tariff show": "tables",
        "bulk list": "batches",
        "tariff quote send_money 500": "payer_fee_minor",
        "document list tiers": "documents",
        "proposal list": "proposals",
        "approvals list": "approvals",
        "reversal list": "reversals",
        "fraud queue": "waiting_total",
        "fraud mode": "mode",
        "fraud labels": "labels",
        "fraud thresholds show": "thresholds",
        "fraud model": "sidecars",
        "api key list": "keys",
        "api approval list": "operations",
        "api callback list sandbox": "deliveries",
    }.items():
        assert field in document(cluster, line), line
