"""`kibubu pay` to billers, banks and other providers, against a leader in this process."""

from __future__ import annotations

from typing import Any

import pytest
from click.testing import CliRunner
from kibubu.payments.v1 import payments_pb2
from kibubu.rails.v1.rails_pb2 import QuoteOutgoingPaymentResponse

from cluster.cli import main
from node.products.rails.records.destinations import BANK_ACCOUNT, BankAccount
from tests.cluster.scripted import answer_commands
from tests.service.one_node import PIN
from tests.service.products.rails.hub_caller import HubCaller, hub_caller

pytestmark = pytest.mark.timeout(400)  # the first payment of a machine waits for the compiler


def fields_in(payment: payments_pb2.Payment) -> dict[str, Any]:
    given = {field.name: value for field, value in payment.ListFields() if field.name != "payment_id"}
    return {"payer_msisdn": "", "payee": ""} | given


def answer(caller: HubCaller, _: object, request: Any) -> Any:
    payment = fields_in(request.payment)
    if isinstance(request, payments_pb2.MakePaymentRequest):
        number = int.from_bytes(request.payment.payment_id, "big")
        return payments_pb2.MakePaymentResponse(outcome=caller.run(caller.hub.leader.pay(number, **payment)))
    receive_minor = 14_000 if request.payment.payee.startswith("+256") else 0
    quote, _ = caller.run(caller.hub.quote(payment, receive_minor=receive_minor))
    return QuoteOutgoingPaymentResponse(quote=quote)


@pytest.mark.parametrize(
    ("words", "shown", "rail"),
    [
        ("utility 254712000001 12345678901 500 --institution power", "to Ada Obi (Power prepaid 12345678901)", "bill"),
        ("bank 254712000001 0000014579 500 --institution first", "(First Bank 0000014579), fee 13.00", "bank"),
        ("wallet 254712000001 +256772000007 500", "arrives as UGX 14,000", "wallet"),
        ("settle agent:20001 500", "to Agent Ltd (First Bank 0000014579)", "bank"),
    ],
)
def test_the_name_is_shown_and_a_retry_pays_once(tmp_path, monkeypatch, words, shown, rail):
    monkeypatch.setattr(HubCaller, "leader", answer)
    with hub_caller(tmp_path) as caller:
        answer_commands(monkeypatch, caller)
        own = BankAccount(institution="first", account="0000014579", name="Agent Ltd")
        caller.hub.node.command(put_document=BANK_ACCOUNT.put(caller.hub.accounts["agent"], own).put_document)
        for _ in range(2):
            arguments = ["pay", *words.split(), "--yes", "--id", "ab" * 16]
            result = CliRunner().invoke(main, arguments, env={"KIBUBU_PIN": PIN}, catch_exceptions=False)
            assert (result.exit_code, shown in result.output, "is reserved" in result.output) == (0, True, True), (
                result.output
            )
        (claim,) = caller.run(caller.hub.claims())
    assert (claim.WhichOneof("delivery"), claim.amount_minor) == (rail, 50_000)
