"""A leader that has been replaced without noticing must not refuse a request because of its stale state."""

import pytest

from node.ledger.records import TransferFlag
from tests.service.approvals.test_proposals import ALL
from tests.service.one_node import OneNode
from tests.service.products.rails.exchange import Exchange
from tests.service.staff.desk import Desk
from tests.service.street import AbortedError

ID, OTHER_ID = b"\1" * 16, b"\2" * 16
LINKED = {"id": ID, "debit_account": 1, "credit_account": 2, "amount_minor": 10**10, "ledger": 404, "code": 1}
VOID = {"id": OTHER_ID, "pending_id": ID, "flags": TransferFlag.VOID}


@pytest.fixture
async def desk(tmp_path):
    desk = Desk(tmp_path)
    desk.ask_for_two(ALL.decode())
    yield desk
    desk.town.node.store.close()


def lose_majority(node):
    node.read_index = lambda callback: callback(None)


async def test_document_version_is_not_compared(desk):
    put = {"request_id": ID, "kind": "two_persons", "key": "all", "body": ALL, "replaces_version": 2}
    assert (await desk.call("PutDocument", "operator/amina", **put)).status_name == "document_version_differs"
    lose_majority(desk.town.node)
    with pytest.raises(AbortedError, match="not the leader"):
        await desk.call("PutDocument", "operator/amina", **put)


@pytest.mark.parametrize(
    ("method", "fields"),
    [
        ("CreateAccounts", {"accounts": [{"request_id": ID, "ledger": 404, "kind": 1}]}),
        ("CreateTransfers", {"transfers": [LINKED | {"flags": TransferFlag.LINKED}, VOID]}),
    ],
)
async def test_approval_rules_refuse_nothing_without_a_majority(desk, method, fields):
    with pytest.raises(AbortedError, match="needs a second approver"):
        await desk.call(method, "operator/amina", **fields)
    lose_majority(desk.town.node)
    with pytest.raises(AbortedError, match="not the leader"):
        await desk.call(method, "operator/amina", **fields)


async def test_staff_rules_refuse_no_update_without_a_majority(desk):
    update = {"request_id": ID, "account_number": 999, "reset_pin": "2468"}
    with pytest.raises(AbortedError, match="account"):
        await desk.call("UpdateAccounts", "care/amina", updates=[update])
    lose_majority(desk.town.node)
    with pytest.raises(AbortedError, match="not the leader"):
        await desk.call("UpdateAccounts", "care/amina", updates=[update])


async def test_owner_of_a_bank_account_is_not_reported_as_unknown(tmp_path):
    exchange = Exchange(OneNode(tmp_path))
    with pytest.raises(AbortedError, match="account_number: must"):
        await exchange.call("ProposeBankAccount", account_number=999)
    lose_majority(exchange.node)
    with pytest.raises(AbortedError, match="not the leader"):
        await exchange.call("ProposeBankAccount", account_number=999)
    exchange.node.store.close()
