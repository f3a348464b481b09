"""The guard against sending a lost payment again needs our payment ID from the identifier that each adapter sends."""

import pytest
from kibubu.rails.v1 import rails_pb2 as pb

from connectors.adapters import vtpass
from connectors.fspiop.payer import transfer_id_of
from connectors.iso20022.writing import original_of
from kibubu_shared.admin.reconciliation.statement import read_statement
from tests.service.one_node import START_NS
from tests.service.products.rails.finance import Finance


@pytest.mark.parametrize("column", ["payment_id", "reference"])
async def test_only_our_own_identifiers_become_payment_ids(request, tmp_path, column):
    request.addfinalizer((hub := Finance(tmp_path)).close)
    ids = [bytes([one] * 16) for one in (0xA1, 0xA2, 0xA3)]
    bill = vtpass.request_id_of(pb.Claim(payment_id=ids[2], create_time_ns=START_NS))
    ours = [ids[0].hex().upper(), original_of(ids[1]).end_to_end_id, bill]
    theirs = [transfer_id_of("kibubu", ids[0]), "01JGFJJZ00K3M8X9W2QH5T7VNB", f"ATQid_{ids[0].hex()}"]
    text = f"date,{column},amount" + "".join(f"\n{hub.today},{one},5" for one in ours + theirs)
    found = await hub.reconcile(read_statement(text.encode(), "hub.csv", "KES"))
    assert {one.mismatch.payment_id or one.mismatch.reference for one in found} == {*map(bytes.hex, ids), *theirs}
