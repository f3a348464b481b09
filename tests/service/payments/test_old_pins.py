"""A PIN that was right once opens nothing after it has been replaced or locked, even under its first request ID."""

import asyncio
from contextlib import suppress

import pytest

from node.ledger.columns import AccountFlag
from node.service.payments.pipeline import PaymentPipeline
from node.service.rpc.errors import NotAppliedError
from tests.service.one_node import PIN, raw
from tests.service.outputs.audit.bank import Bank
from tests.service.payments.test_checks import LIMITS, protect
from tests.service.products.customers.counter import ID_NUMBER, PHONE, SETTINGS
from tests.service.street import AbortedError
from tests.service.test_budgets import Platform

READS = {
    "CheckBalance": {},
    "ManageOverdraft": {},
    "ManageOwnLimit": {},
    "ManageSavings": {"action": "SAVINGS_ACTION_READ"},
}


@pytest.mark.parametrize("refusal", ["request_expired", "pin_locked"])
@pytest.mark.parametrize("method", READS)
async def test_repeated_request_shows_nothing_once_its_pin_is_void(tmp_path, method, refusal):
    platform = Platform(tmp_path)
    bank, node, phone = platform.bank, platform.town.node, (await platform.prepare("overdraft")).payer_msisdn
    account = bank.store.account_by_handle(404, "msisdn", phone)
    protect(node, LIMITS)

    def read(number):
        return bank.call(method, request_id=raw(number << 70), msisdn=phone, currency="KES", pin=PIN, **READS[method])

    # The retry meets a busy account, so that the check of its PIN is logged too.
    answers = [await read(1), *await asyncio.gather(read(2), read(1))]
    assert {one.status_name for one in answers} == {"ok"}
    if refusal == "pin_locked":
        node.set_flags(account, AccountFlag.PIN_LOCKED)
    else:
        node.set_pin(account, "8642")
    answer = await read(1)
    bank.close()
    assert answer == type(answer)(status=answer.status, status_name=refusal)


@pytest.mark.parametrize("is_interrupted", [False, True])
@pytest.mark.parametrize("method", ["Register", "RequestPayment", "SetRepeatRule"])
async def test_replaced_pin_reports_a_finished_change_but_completes_none(tmp_path, monkeypatch, method, is_interrupted):
    bank, decide = Bank(tmp_path), PaymentPipeline.decide
    bank.town.document("customers", "KES", SETTINGS)
    number, shop, agent = bank.new_id(), bank.shop.number, {"agent_msisdn": bank.agent.phone, "agent_pin": PIN}
    person = {"msisdn": PHONE, "name": "Zawadi Mwangi", "identity": {"id_number": ID_NUMBER, "birth_date": "31121990"}}
    sale = {"merchant": shop, "payer_msisdn": bank.me.phone, "amount_minor": 5_000}
    fields = {
        "Register": {"request_id": number, **agent, **person},
        "RequestPayment": {"pay_request_id": number, "pin": PIN, **sale},
        "SetRepeatRule": {"request_id": number, "pin": PIN, "business": shop, "window_s": 60},
    }[method]

    async def decide_and_fail(*arguments):
        await decide(*arguments)
        raise NotAppliedError("the leader has changed")

    with monkeypatch.context() as patch, suppress(AbortedError):
        patch.setattr(PaymentPipeline, "decide", decide_and_fail if is_interrupted else decide)
        await bank.call(method, currency="KES", **fields)
    for signer in (bank.shop, bank.agent):
        bank.node.set_pin(signer.account, "8642")
    answer = await bank.call(method, currency="KES", **fields)
    bank.close()
    assert answer.status_name == ("request_expired" if is_interrupted else "ok")
