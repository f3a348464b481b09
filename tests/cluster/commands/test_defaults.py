"""What the commands do when a tier or an amount is not given."""

import pytest

from node import installed  # noqa: F401 - registers the `customers` setting
from node.ledger import ruleset
from node.ledger.columns import Column
from node.ledger.fraud_costs import Costs
from node.service.fraud.thresholds import thresholds_in_force
from tests.cluster.command import kibubu, result_of
from tests.cluster.one_node import served
from tests.service.products.customers.test_settings import TIERS_FILE

pytestmark = [pytest.mark.timeout(400), pytest.mark.usefixtures("as_operator")]


def upgrade(node):
    for version in range(ruleset.FIRST + 1, ruleset.NEWEST + 1):
        node.command(put_document={"kind": "rules", "key": "rules", "body": b"%d" % version, "author": "test"})


def test_customer_without_a_tier_gets_the_default_and_tier_0_stays_a_choice(tmp_path):
    with served(tmp_path) as (layout, one):

        def put(tier, **how):
            file = tmp_path / "customers.toml"
            file.write_text(f'currency = "KES"\ndefault_tier = {tier}\ntier_by_id = {{national_id = 1, passport = 2}}')
            return kibubu(layout, "document", "put", "customers", file, **how)

        def register(number, *options):
            return result_of(layout, "account", "register", f"071200000{number}", "Juma Ali", *options)

        kibubu(layout, "document", "put", "tiers", TIERS_FILE)
        first = register(1)
        assert "no --tier was given, and the account has no limits" in first.stderr
        assert "default_tier: a node still runs an older release" in put(2, fails=True)
        upgrade(one)
        assert "default_tier: must be the lowest tier" in put(1, fails=True)
        assert "default_tier: there is no tier 9" in put(9, fails=True)
        put(2)
        second = register(2)
        assert "the account has tier 2" in second.stderr
        assert (register(1).stdout, register(2).stdout) == (first.stdout, second.stdout)
        assert register(3, "--tier", 0).stderr == register(4, "--tier", 1).stderr == ""
        (tmp_path / "new.csv").write_text("phone,name,tier\n0712000005,Neema Ali,0\n")
        kibubu(layout, "account", "import", tmp_path / "new.csv", "--yes")
        kibubu(layout, "account", "open", "agent", "20001", "Duka", "--phone", "0712000006", "--pin", "7391")
        assert one.store.accounts_total == 6
        assert one.store.columns[1:7, Column.TIER].tolist() == [0, 2, 0, 1, 0, 0]


def test_setting_a_threshold_leaves_other_amounts_and_currencies_scaled(tmp_path):
    with served(tmp_path) as (layout, node):
        upgrade(node)
        kibubu(layout, "fraud", "thresholds", "set", "loss_share=0.5")
        kibubu(layout, "fraud", "thresholds", "set", "wrong_hold_minor=7", "--currency", "GHS")
        said = kibubu(layout, "fraud", "thresholds", "set", "loss_share=1", "--currency", "GHS", fails=True)
        assert "loss_share: applies to all currencies" in said
        thresholds = thresholds_in_force(node.store)()
        assert Costs(**thresholds.costs_in(404)) == Costs(0.5)
        assert Costs(**thresholds.costs_in(936)) == Costs(0.5, 7, 8_000, challenge_friction_minor=1_500)
        shown = kibubu(layout, "fraud", "thresholds", "show", "--currency", "GHS")
        assert "wrong_hold_minor = 7\n" in shown
        assert "two_person_above_minor = 500000\n" in shown
