"""A PIN that was right once opens nothing after it has been replaced or locked, even under its first request ID."""

import asyncio

import pytest

from node.ledger.columns import AccountFlag
from tests.service.one_node import PIN, raw
from tests.service.payments.test_checks import LIMITS, protect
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
