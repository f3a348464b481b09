"""Somebody who knows or guesses another person's receipt code can neither move money nor read the payment."""

from __future__ import annotations

import pytest
from kibubu.payments.v1 import payments_pb2 as pb

from tests.service.one_node import PIN
from tests.service.operations.instruments import order
from tests.service.operations.shop import put_key
from tests.service.outputs.audit.bank import Bank

AMOUNT_MINOR, STRANGER, EDGE = 123_400, "254799000009", "edge/one"
KINDS = (pb.PAYMENT_KIND_REVERSAL, pb.PAYMENT_KIND_REFUND, pb.PAYMENT_KIND_REDEEM_VOUCHER, pb.PAYMENT_KIND_PAY_REQUEST)


@pytest.mark.parametrize("kind", [pb.PAYMENT_KIND_SEND_MONEY, pb.PAYMENT_KIND_SEND_TO_UNREGISTERED])
async def test_no_call_gives_a_stranger_anything_for_a_receipt(tmp_path, kind) -> None:
    def payment(payer: str, **fields) -> dict:
        return {"payment_id": bank.new_id(), "payer_msisdn": payer, "currency": "KES", **fields}

    def balances() -> list[int]:
        return [bank.town.available(one + 1) for one in range(bank.store.accounts_total)]

    bank = Bank(tmp_path)
    bank.node.account("msisdn", STRANGER, pin=PIN)
    payee = bank.friend.phone if kind == pb.PAYMENT_KIND_SEND_MONEY else "254799000008"
    sent = payment(bank.me.phone, kind=kind, payee=payee, amount_minor=AMOUNT_MINOR)
    receipt = (await bank.call("MakePayment", EDGE, payment=sent, pin=PIN)).outcome.receipt
    assert str(AMOUNT_MINOR) in str(await bank.call("LookupPayment", EDGE, receipt=receipt, msisdn=bank.me.phone))
    before, key = balances(), put_key(bank.node, "duka", [bank.shop.account])
    reversal = {"credential": key, "idempotency_key": "1", "order": order(reverse={"receipt": receipt})}
    calls = [
        ("GetEntry", "api/one", {"credential": key, "entry_id": receipt}),
        ("GetOperations", "api/one", {"lookups": [{"credential": key, "receipt": receipt}]}),
        ("SubmitOperations", "api/one", {"submissions": [reversal]}),
    ]
    for phone in (STRANGER, bank.agent.phone):
        calls += [
            ("LookupPayment", EDGE, {"receipt": receipt, "msisdn": phone}),
            ("StopPayment", EDGE, {"receipt": receipt, "payer_msisdn": phone, "currency": "KES"}),
            ("DisputeReversal", EDGE, {"receipt": receipt, "msisdn": phone, "currency": "KES"}),
        ]
        for one in (payment(phone, kind=use, original_receipt=receipt) for use in KINDS):
            calls += [("QuotePayment", EDGE, {"payment": one}), ("MakePayment", EDGE, {"payment": one, "pin": PIN})]
    for method, caller, fields in calls:
        answer = str(await bank.call(method, caller, **fields))
        assert not [one for one in (f": {AMOUNT_MINOR}\n", bank.me.phone, payee) if one in answer], (method, fields)
    assert balances() == before
    bank.store.close()
