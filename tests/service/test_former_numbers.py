"""A number that the operator gives to somebody else: money sent to it goes to its new owner, never to the old one."""

from __future__ import annotations

import pytest
from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import AccountFlag, Column
from node.ledger.ruleset import FIRST, RETURNS_AND_NUMBERS
from node.service.rpc.errors import InvalidRequestError
from node.service.transfers.accounts import for_older_nodes
from tests.service.leader import Leader
from tests.service.one_node import PIN, OneNode

NUMBER = "254712000002"


@pytest.fixture
def people(node: OneNode) -> dict[str, int]:
    people = node.people()
    node.put_rules()
    return people


async def test_who_has_the_number_now_is_paid(node: OneNode, people: dict[str, int]) -> None:
    """The old owner's account has money in it, so it cannot be closed."""
    leader, columns = Leader(node), node.store.columns
    assert (await leader.pay(1)).payee_name == "Otieno"
    handle = raft_pb2.AccountHandle(key="msisdn", value=NUMBER)
    node.command(remove_handle=raft_pb2.RemoveHandle(account_number=people["otieno"], handle=handle))
    assert (await leader.pay(2)).status_name == "payee_not_found"
    new = node.account("msisdn", NUMBER, pin=PIN, name="Zawadi")
    before = columns.item(people["otieno"], Column.CREDITS_POSTED)
    assert (await leader.pay(3)).payee_name == "Zawadi"
    assert columns[[people["otieno"], new], Column.CREDITS_POSTED].tolist() == [before, 50_000]
    assert (await leader.pay(1)).payee_name == "Otieno"  # a retry hears what became of it then


async def test_a_closed_accounts_number_is_free(node: OneNode, people: dict[str, int]) -> None:
    leader = Leader(node)
    spent = {"payer_msisdn": NUMBER, "payee": "0712000001", "amount_minor": 10_000}
    node.command(set_flags=raft_pb2.SetFlags(account_number=node.account("msisdn", "254712000009"), flags=4))
    assert (await leader.pay(1, payee="0712000009")).status_name == "payee_not_found"
    assert node.account("msisdn", "254712000009", name="Zawadi")
    assert (await leader.pay(2, payee="0712000009")).payee_name == "Zawadi"
    assert (await leader.pay(3, **spent)).status_name == "ok"


def test_while_older_nodes_are_there_they_get_what_they_know() -> None:
    command = raft_pb2.Command(request_id=b"1" * 16)
    command.change_flags.CopyFrom(raft_pb2.ChangeFlags(account_number=7, add=AccountFlag.FROZEN, remove=1))
    flags_now = int(AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS | AccountFlag.PIN_LOCKED | AccountFlag.PIN_TEMPORARY)
    assert for_older_nodes(command, RETURNS_AND_NUMBERS, flags_now) == command
    old = for_older_nodes(command, FIRST, flags_now)
    assert old.set_flags == raft_pb2.SetFlags(account_number=7, flags=AccountFlag.FROZEN | AccountFlag.PIN_LOCKED)
    command.remove_handle.CopyFrom(raft_pb2.RemoveHandle(account_number=7))
    with pytest.raises(InvalidRequestError, match="upgrade all nodes"):
        for_older_nodes(command, FIRST, 0)
