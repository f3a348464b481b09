"""A transfer that a restore removed is not sent again, although the switch's statement lacks our payment ID."""

from contextlib import closing

import pytest

from connectors.fspiop.payer import transfer_id_of
from connectors.simulator.wallets import KIBUBU
from kibubu_shared.admin.reconciliation.statement import read_statement
from tests.service.one_node import raw
from tests.service.products.rails.finance import Finance
from tests.service.products.rails.hub import AMOUNT_MINOR


@pytest.mark.parametrize(("state", "in_review"), [("COMMITTED", []), ("RESERVED", [1])])
async def test_a_repeated_transfer_is_sent_and_charged_once(scheme, tmp_path, state, in_review):
    with closing(Finance(tmp_path / "restored")) as hub:
        scheme.exchange, backup = hub, hub.backup()
        await scheme.send(1)
        await scheme.work()
        left_minor = hub.available("wanjiku")
        hub.restore(backup)
        row = f"{hub.today},{transfer_id_of(KIBUBU, raw(1))},{AMOUNT_MINOR // 100},{state}"
        lines = read_statement(f"date,transferId,amount,transferState\n{row}".encode(), "switch.csv", "KES")
        if found := await hub.reconcile(lines):
            await hub.settle(found, account_number=hub.accounts["wanjiku"])
        hub.resume()
        await scheme.send(1)
        await scheme.work()
        assert (len(scheme.transfers_sent()), hub.available("wanjiku")) == (1, left_minor)
        assert (await hub.in_review(), await hub.differences(), await hub.reconcile(lines)) == (in_review, [], [])
