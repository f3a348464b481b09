"""Tests payments to and from another provider for an operator in Senegal."""

import json

from kibubu.rails.v1 import rails_pb2 as pb

from node.ledger.columns import AccountKind
from node.storage.tariff_files import SAMPLE_FOLDER
from tests.connectors.fspiop.rig import running
from tests.service import town
from tests.service.francs import XOF, add_francs
from tests.service.leader import available_minor
from tests.service.one_node import PIN

PLAN = """currency = "XOF"
effective = 2021-01-01T00:00:00Z
partners.hub.receives = true
wallets.other = {name = "Other wallet", partner = "hub", prefixes = ["22176"]}
"""


async def test_whole_francs_go_out_and_come_in(node, as_operator, monkeypatch):
    as_operator(country="SN")
    add_francs(monkeypatch)
    async with running(node, monkeypatch, tariffs=town.tariffs(SAMPLE_FOLDER / "kenya-2023-07-29.toml")) as scheme:
        kinds = {
            "fees": AccountKind.FEE_REVENUE,
            "excise": AccountKind.EXCISE_DUTY,
            "partner-hub": AccountKind.LIQUIDITY,
        }
        for name, kind in kinds.items():
            node.account("system", f"XOF/{name}", kind=kind, flags=0, ledger=XOF)
        customer = node.account("msisdn", "221770000001", pin=PIN, name="Aïssatou Ndèye", ledger=XOF)
        scheme.exchange.load(PLAN)

        await scheme.wallets.send("221770000001", 12_500)
        assert available_minor(node, customer) == 12_500
        await scheme.send(1, "76 000 00 07", payer_msisdn="221770000001", currency="XOF", amount_minor=1_500)
        await scheme.work()
        assert (await scheme.state(1), scheme.delivered()) == (pb.STATE_SETTLED, ["221760000007"])
        (transfer,) = scheme.transfers_sent()
        assert json.loads(transfer.body)["amount"] == {"amount": "1500", "currency": "XOF"}
