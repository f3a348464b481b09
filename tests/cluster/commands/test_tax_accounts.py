"""`kibubu tariff open-tax` opens the account that a tariff file needs for a new tax."""

import pytest

from tests.cluster.command import kibubu
from tests.cluster.commands.test_defaults import upgrade
from tests.cluster.one_node import served

pytestmark = [pytest.mark.timeout(400), pytest.mark.usefixtures("as_operator")]


def test_tariff_with_a_new_tax_loads_once_its_account_is_opened(tmp_path):
    file = tmp_path / "tariff.csv"
    file.write_text(
        "kind,from,to,fee,percent,tax account,tax on,tax included,tax kinds,currency,effective date\n"
        "send money,1,5000,50,,,,,,XAF,2027-01-01\n"
        "tax TVA,,,,19.25,tax-tva,fee,yes,all,,\n"
    )
    with served(tmp_path) as (layout, node):
        upgrade(node)
        open_tax = ("tariff", "open-tax", "--currency", "XAF")
        assert "until system:XAF/tax-tva is an open account" in kibubu(layout, "tariff", "load", file, fails=True)
        assert 'must be "tax-"' in kibubu(layout, *open_tax, "fees", "TVA", fails=True)
        assert "Opened TVA" in kibubu(layout, *open_tax, "tax-tva", "TVA")
        assert "exists already" in kibubu(layout, *open_tax, "tax-tva", "VAT")
        assert node.store.accounts_total == 1
        assert "is in force" in kibubu(layout, "tariff", "load", file)
