"""A shop settles its balance to a simulated bank, on a cluster of its own: the other days have no partners."""

import re
from decimal import Decimal

import pytest

from cluster.operations import documents, lifecycle
from cluster.operations.credentials import all_keys
from kibubu_shared.admin.calls import operator_caller
from kibubu_shared.admin.layout import Layout, free_port_base
from tests.console.days.conftest import Town

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(300)]


@pytest.fixture(scope="module")
def town(tmp_path_factory):
    layout = Layout(home=tmp_path_factory.mktemp("settlement"), port_base=free_port_base())
    try:
        lifecycle.up(layout, lambda _: None, with_prometheus=False, with_simulator=True)
        with operator_caller(layout, deadline_s=20) as caller:
            documents.change_fraud_mode(caller, documents.WATCH, "test")
            yield Town(layout, caller)
    finally:
        lifecycle.down(layout, lambda _: None)


def test_a_shop_settles_its_balance_and_the_statement_adds_up(desk, town):
    till = next(key for key in all_keys(town.caller) if key.holder == "business").accounts[0].number
    town.pay(town.customer("Wanjiru"), till, 300_000, "PAY_TILL")
    balance_minor = town.account(f"till:{till}").balance_minor
    desk.log_in("business")
    desk.follow("Settlement")
    assert f"Simulated Bank Bank account 0100{till}" in desk.see("business-settlement")
    desk.send("#settle")
    assert f"Amount KES {balance_minor / 100:,.2f}" in desk.text()
    desk.press("#confirm button")
    desk.shows("Paid", "#now")
    assert town.account(f"till:{till}").balance_minor == 0
    desk.follow("Settlement")
    desk.send("#settle")
    assert "There is nothing to settle" in desk.text()

    desk.go("/business/statement")
    assert "Settled to the bank" in desk.see("business-statement")
    figures = (Decimal(one.replace(",", "")) for one in re.findall(r"-?[0-9,]+\.[0-9]{2}", desk.text("#totals")))
    opening, money_in, money_out, fees, closing = figures
    assert (money_out * -100, closing) == (balance_minor, 0)
    assert opening + money_in + money_out + fees == closing
