"""The review queue of outgoing payments, against a scripted leader."""

import pytest
from kibubu.config.v1 import config_pb2
from kibubu.rails.v1 import rails_pb2 as pb

from console.web.context import RequestContext
from tests.cluster.commands.test_rails import PAYMENT, scripted

PAGE = f"/outgoing/{PAYMENT.payment_id.hex()}"


@pytest.fixture
def leader(monkeypatch):
    proposal = config_pb2.Proposal(state=config_pb2.PROPOSAL_STATE_WAITS, what="Refund it", maker="amina")
    caller = scripted(GetProposal=config_pb2.GetProposalResponse(found=True, proposal=proposal))
    monkeypatch.setattr(RequestContext, "ask", lambda _, request: caller.leader(None, request))
    return caller


def test_finance_proposes_a_resolution_from_the_queue(served, invite, leader):
    amina = invite(served, "amina", "finance").begin().client
    assert PAYMENT.review_reason in amina.get("/outgoing")
    assert PAGE in amina.last.text
    assert "refund the payer" in amina.get(PAGE)
    assert "<b>502" not in amina.last.text
    for fields in ({"resolution": "", "reason": "Line 7"}, {"resolution": pb.RESOLUTION_REFUND, "reason": ""}):
        assert "This field is required." in amina.post(PAGE, **fields)
    assert "ProposeResolution" not in leader.asked
    assert "pending approval" in amina.post(PAGE, resolution=pb.RESOLUTION_REFUND, reason="Line 7")
    expected = {"payment_id": PAYMENT.payment_id, "resolution": pb.RESOLUTION_REFUND, "reason": "Line 7"}
    assert leader.asked["ProposeResolution"] == pb.ProposeResolutionRequest(**expected)


def test_customer_care_only_reads(served, invite, leader):
    neema = invite(served, "neema", "care").begin().client
    assert PAYMENT.receipt in neema.get(PAGE)
    assert 'id="resolve"' not in neema.last.text
    neema.post(PAGE, resolution=pb.RESOLUTION_REFUND, reason="Line 7")
    assert "ProposeResolution" not in leader.asked
