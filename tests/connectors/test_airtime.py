"""Late callbacks, vouchers, balances and statements of the prepaid providers."""

from datetime import date

import pytest
from kibubu.rails.v1 import rails_pb2 as pb

from cluster.setup.products import PREPAID_MINOR
from connectors import statement
from connectors.adapters import reloadly
from connectors.provider_http import ProviderError
from connectors.simulator.airtime import AFRICAS_TALKING, RELOADLY
from connectors.simulator.bills import VTPASS
from connectors.simulator.network import DeliveryStatus, Reply, Scenario
from kibubu_client.country_clock import HOME
from kibubu_shared.admin.reconciliation.statement import read_statement
from tests.connectors.rig import PARTNER_OF
from tests.service.products.rails.exchange import PRICE_MINOR

DAY = date(2026, 11, 24)


@pytest.mark.parametrize("provider", PARTNER_OF)
async def test_delivery_after_a_refund_reopens_the_payment(rig, provider):
    await rig.buy(provider, 1)
    await rig.work()
    await rig.exchange.wait(1_000)
    await rig.exchange.approve(await rig.exchange.propose(1, pb.RESOLUTION_REFUND))
    rig.exchange.new_leader()
    await rig.run_to_the_end()
    assert "later reported delivery" in (await rig.exchange.shown(1)).review_reason


async def test_failure_after_a_delivery_reopens_the_payment(rig):
    await rig.buy(AFRICAS_TALKING, 1)
    await rig.run_to_the_end()
    rig.exchange.new_leader()
    (order,) = rig.network.orders.values()
    order.status = DeliveryStatus.FAILED
    await rig.deliver(AFRICAS_TALKING, rig.network.callback_bodies[AFRICAS_TALKING](order))
    await rig.run_to_the_end()
    assert "later reported a failure" in (await rig.exchange.shown(1)).review_reason


@pytest.mark.parametrize("reply", [Reply.NORMAL, Reply.LOSE_ANSWER])
async def test_payer_gets_the_voucher_and_is_not_charged_for_an_incomplete_delivery(rig, reply):
    rig.network.script = lambda _: (Scenario.DELIVER, reply)
    for number in range(992, 996):
        await rig.buy(RELOADLY, number)
    await rig.run_to_the_end()
    shown = [await rig.exchange.shown(number) for number in range(992, 996)]
    assert [(one.state, one.detail) for one in shown] == [
        (pb.STATE_FAILED, "not sent: the number's network takes no amounts in KES"),
        (pb.STATE_NEEDS_REVIEW, "delivered only KES 25.0"),
        (pb.STATE_NEEDS_REVIEW, "delivered, but without a usable voucher"),
        (pb.STATE_SETTLED, "SUCCESSFUL"),
    ]
    (bought,) = (await rig.exchange.call("ListTokens", "edge/a", msisdn="0712000001", currency="KES")).tokens
    assert (bought.tokens, bought.receipt) == ([str(10**14 + int(shown[3].provider_reference))], shown[3].receipt)


async def test_balances_reach_the_leader_and_a_failed_request_keeps_them(rig):
    for number, provider in enumerate((AFRICAS_TALKING, RELOADLY, VTPASS), 1):
        await rig.buy(provider, number)
    await rig.work()
    for is_unknown, gauge in ((0, PREPAID_MINOR - PRICE_MINOR), (1, None)):
        await rig.connector.report_balances()
        partners, sample = (
            (await rig.exchange.call("ListPartners", currency="KES")).partners,
            rig.registry.get_sample_value,
        )
        assert [one.reported_minor for one in partners] == [PREPAID_MINOR - PRICE_MINOR] * 3 + [0]
        for name in ("alpha", "beta", "bills"):
            assert sample("kibubu_connector_balance_unknown", {"partner": name}) == is_unknown
            assert sample("kibubu_connector_balance_minor", {"partner": name, "currency": "KES"}) == gauge
        rig.secret = "wrong"
        await rig.restart()


async def test_statement_has_the_whole_local_day_or_is_not_written(rig, tmp_path, monkeypatch):
    monkeypatch.setattr(reloadly, "STATEMENT_PAGE_MAX", 2)
    for number, second in {1: -1, 2: 0, 996: 5, 998: 6, 3: 86_399, 4: 86_400}.items():
        await rig.buy(RELOADLY, number)
        await rig.run_to_the_end()
        rig.network.by_key[f"{number:032x}"].time_s = HOME.start_ns(DAY) // 10**9 + second
    output, configs = tmp_path / "statement.csv", rig._configs()
    assert await statement.fetch("beta", configs["beta"], "UGX", (DAY, DAY), output) == 0
    assert await statement.fetch("beta", configs["beta"], "KES", (DAY, DAY), output) == 4
    rig.network.by_key[f"{3:032x}"].amount = "local -1"
    for name, rule in (("beta", "no readable"), ("alpha", "no API")):
        with pytest.raises(ProviderError, match=rule):
            await statement.fetch(name, configs[name], "KES", (DAY, DAY), output)
    assert [*tmp_path.glob("statement*")] == [output]
    lines = [
        (int(one.payment_id, 16), one.day, one.amount_minor)
        for one in read_statement(output.read_bytes(), output.name, "KES")
    ]
    assert lines == [(2, DAY, PRICE_MINOR), (996, DAY, 0), (998, DAY, 0), (3, DAY, PRICE_MINOR)]
