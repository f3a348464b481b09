"""A product is one folder: a copy of the node gets the folder `donations` and nothing else, and pays through it."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from google.protobuf.wrappers_pb2 import StringValue
from kibubu.config.v1 import config_pb2, config_pb2_grpc
from kibubu.payments.v1 import payments_pb2, payments_pb2_grpc

from cluster.operations import lifecycle
from cluster.operations.accounts import find_account
from cluster.setup.demo import DEMO_PIN
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.access.certificates import ensure_certificates
from kibubu_shared.admin.calls import operator_caller
from kibubu_shared.admin.ids import new_id
from kibubu_shared.admin.layout import NODE_IDS, PROJECT_ROOT, Launch, Layout, free_port_base
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import find_leader
from node.ledger import compiled
from node.storage.tariff_files import SAMPLE_FOLDER
from tests.cluster.command import kibubu

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600)]

DONATION, DONOR, CHARITY = 100, "254712000001", "888880"


@pytest.fixture
def layout(tmp_path):
    source = tmp_path / "source"
    shutil.copytree(PROJECT_ROOT / "node", source / "node", ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copytree(Path(__file__).with_name("donations"), source / "node/products/donations")
    kernels = Path(compiled.__file__).with_name("__pycache__")
    from_the_copy = Launch(("env", "-C", str(source)), {"KIBUBU_CACHE": str(kernels)})
    made = Layout(home=tmp_path / "home", port_base=free_port_base(), launches=dict.fromkeys(NODE_IDS, from_the_copy))
    try:
        lifecycle.up(made, lambda _: None, with_prometheus=False, with_sms=False)
        yield made
    finally:
        lifecycle.down(made, lambda _: None)


def propose(caller, paybill):
    def method(channel):
        path = "/example.donations.v1.DonationsService/ProposeCharity"
        return channel.unary_unary(path, StringValue.SerializeToString, StringValue.FromString)

    return caller.leader(method, StringValue(value=paybill)).value


def approve(caller, proposal_id):
    request = config_pb2.GetProposalRequest(proposal_id=proposal_id)
    shown = caller.leader(lambda channel: config_pb2_grpc.ConfigServiceStub(channel).GetProposal, request).proposal
    decision = config_pb2.DecideProposalRequest(proposal_id=proposal_id, digest=shown.digest, approve=True)
    return caller.leader(lambda channel: config_pb2_grpc.ConfigServiceStub(channel).DecideProposal, decision).proposal


def donate(caller, payment_id, pin=DEMO_PIN):
    payment = payments_pb2.Payment(
        payment_id=payment_id, kind=DONATION, payer_msisdn=DONOR, payee=CHARITY, amount_minor=50_000, currency="KES"
    )
    request = payments_pb2.MakePaymentRequest(payment=payment, pin=pin)
    return caller.leader(lambda channel: payments_pb2_grpc.PaymentsServiceStub(channel).MakePayment, request).outcome


def test_a_product_in_one_folder_is_approved_priced_paid_and_listed(layout, tmp_path):
    tariff = tmp_path / "tariff.toml"
    sample = (SAMPLE_FOLDER / "kenya-2023-07-29.toml").read_text(encoding="utf-8")
    tariff.write_text(f"{sample}\n[donation]\nbands = [[1, 10000, 2]]\n", encoding="utf-8")
    kibubu(layout, "document", "put", "tariff", tariff)
    ensure_certificates(layout.certificates, [("operator", "baraka")])

    with operator_caller(layout, deadline_s=60) as maker, operator_caller(layout, "baraka") as checker:
        before_minor = find_account(maker, DONOR).balance_minor
        with pytest.raises(KibubuError, match="paybill: no account"):
            propose(maker, "999999")
        proposal_id = propose(maker, CHARITY)
        with pytest.raises(KibubuError, match="another person"):
            approve(maker, proposal_id)
        assert donate(maker, new_id()).status_name == "payee_not_found"

        assert approve(checker, proposal_id).what == "Register Kibubu Power as a charity"
        assert donate(maker, new_id(), pin="0001").status_name == "pin_wrong"
        paid = donate(maker, payment_id := new_id())
        assert (paid.status_name, paid.fee_minor) == ("ok", 200)

        processes.kill(layout.pid_file(find_leader(maker, layout)))
        again = donate(maker, payment_id)
        assert (again.duplicate, again.receipt) == (True, paid.receipt)
        assert find_account(maker, DONOR).balance_minor == before_minor - 50_200
    assert f"{paid.receipt} kind_100 of KES 500.00" in kibubu(layout, "receipt", paid.receipt)
    assert "Donation given" in kibubu(layout, "statement", DONOR, "--for-customer")
