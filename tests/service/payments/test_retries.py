"""A retry gets the original outcome, whoever has the payer's phone number by then."""

import pytest
from kibubu.raft.v1 import raft_pb2

from tests.service.one_node import PIN
from tests.service.test_budgets import BUDGETS, Platform

OTHER_PIN = "8642"


@pytest.mark.parametrize("is_reassigned", [False, True])
@pytest.mark.parametrize("kind", BUDGETS)
async def test_retry_after_the_payer_has_lost_the_number(tmp_path, kind, is_reassigned):
    platform = Platform(tmp_path)
    bank, payment = platform.bank, await platform.prepare(kind)

    async def pay(pin=PIN):
        return (await bank.call("MakePayment", payment=payment, pin=pin)).outcome

    if kind == "request":
        await platform.request([payment])
    first, phone = await pay(), payment.payer_msisdn
    removal = {"account_number": bank.store.account_by_handle(404, "msisdn", phone)}
    platform.town.commands([raft_pb2.Command(remove_handle=removal | {"handle": {"key": "msisdn", "value": phone}})])
    if is_reassigned:
        platform.town.node.account("msisdn", phone, pin=OTHER_PIN)
    again = await pay()
    assert first.receipt
    assert (again.duplicate, again.receipt, again.balance_is_withheld) == (True, first.receipt, False)
    assert not (await pay(OTHER_PIN)).payer_balance_minor
    payment.payment_id = bank.new_id()
    assert not (await pay()).receipt
    bank.close()
