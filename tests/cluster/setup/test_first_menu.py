"""A new demo offers its products as soon as `kibubu up` has returned."""

import pytest

from cluster.operations import lifecycle
from cluster.setup import products
from cluster.setup.demo import CUSTOMERS, DEMO_PIN
from kibubu_shared.admin.layout import EDGE, Layout, free_port_base
from tests.cluster.phone import dial, wait_for
from ussd_edge.menu.journeys import AIRTIME

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(300)]


def test_the_first_session_can_buy_airtime(tmp_path, monkeypatch):
    layout, seed = Layout(home=tmp_path / "home", port_base=free_port_base()), products.seed_overdraft

    def seed_last_product(caller):
        seed(caller)
        assert EDGE not in lifecycle.running(layout), "the edge may have cached an incomplete list of products"

    monkeypatch.setattr(products, "seed_overdraft", seed_last_product)
    try:
        lifecycle.up(layout, lambda _: None, with_prometheus=False, with_api=False, with_simulator=True)
        typed = "*".join([*lifecycle.menu_of(layout).keys_to(AIRTIME), "1", "50", DEMO_PIN])
        assert dial(layout, CUSTOMERS[0].value, typed).startswith("END Your airtime is being processed.")
        wait_for(lambda: layout.sms_file.exists() and "Confirmed. You bought" in layout.sms_file.read_text())
    finally:
        lifecycle.down(layout, lambda _: None)
