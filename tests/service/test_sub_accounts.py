"""Sub-accounts for savings and debt."""

import pytest
from kibubu.raft.v1 import raft_pb2

from node.ledger import ruleset
from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.statuses import CommandStatus, TransferCode
from node.ledger.usage import LAST_OUT
from node.payments.plan import Leg, pack_chain
from node.service.accounts.sub_accounts import SubAccounts, opening, owner_of
from tests.service.leader import Leader

SAVINGS, DEBT = AccountKind.SAVINGS, AccountKind.DEBT


@pytest.fixture
def people(node):
    numbers = node.people()
    node.put_rules()
    return numbers


async def status_of(node, command) -> CommandStatus:
    command.request_id = command.request_id or node.store.applied_position.to_bytes(16, "little")
    return (await Leader(node).admission.submit(commands=[command])).commands[0].status


async def move(node, debit: int, credit: int, code: TransferCode) -> None:
    chain = pack_chain(10**20 + node.store.applied_position, [Leg(debit, credit, 1_000_000, code, 404)])
    assert not (await Leader(node).admission.submit(transfers=chain)).replies["status"].any()


async def test_wallet_has_one_sub_account_of_each_kind(node, people):
    index, owner = SubAccounts(node.store), people["otieno"]
    assert index.of(owner, SAVINGS) == 0
    statuses = [await status_of(node, opening(node.store, owner, kind, "x")) for kind in (SAVINGS, SAVINGS, DEBT)]
    other = opening(node.store, owner, SAVINGS, "x")
    other.ClearField("request_id")
    assert [*statuses, await status_of(node, other)] == [
        CommandStatus.OK, CommandStatus.EXISTS, CommandStatus.OK, CommandStatus.HANDLE_USED_BY_ANOTHER_ACCOUNT,
    ]  # fmt: skip
    savings = index.of(owner, SAVINGS)
    assert (owner_of(node.store, savings), owner_of(node.store, owner), index.of(people["achieng"], SAVINGS)) == (
        owner,
        0,
        0,
    )
    assert (index.all_of(SAVINGS, 404).tolist(), index.all_of(SAVINGS, 800).tolist()) == ([savings], [])
    assert SubAccounts(node.store).of(owner, DEBT) == savings + 1
    assert await status_of(node, raft_pb2.Command(set_tier={"account_number": savings})) is CommandStatus.KIND_UNKNOWN


async def test_older_rules_know_no_sub_accounts(node):
    owner = node.people()["otieno"]
    node.put_rules(ruleset.RELATIONS)
    assert await status_of(node, opening(node.store, owner, SAVINGS, "x")) is CommandStatus.KIND_UNKNOWN


async def test_wallet_cannot_close_while_a_sub_account_has_a_balance(node, people):
    owner = people["otieno"]
    await status_of(node, opening(node.store, owner, SAVINGS, "x"))
    savings, close = node.store.accounts_total, {"account_number": owner, "flags": AccountFlag.CLOSED}
    await move(node, owner, savings, TransferCode.SAVINGS)
    assert await status_of(node, raft_pb2.Command(set_flags=close)) is CommandStatus.ACCOUNT_HAS_BALANCE
    await move(node, savings, people["achieng"], TransferCode.PRINCIPAL)
    assert await status_of(node, raft_pb2.Command(set_flags=close)) is CommandStatus.OK
    assert await status_of(node, opening(node.store, owner, DEBT, "x")) is CommandStatus.ACCOUNT_CLOSED


async def test_automatic_transfer_is_no_activity_of_the_owner(node, people):
    owner = people["otieno"]
    before = node.store.columns[owner, Column.FEATURES :].tolist()
    await move(node, owner, people["till"], TransferCode.OVERDRAFT_REPAYMENT)
    await move(node, people["till"], owner, TransferCode.INTEREST)
    assert node.store.columns[owner, Column.FEATURES :].tolist() == before
    await move(node, owner, people["till"], TransferCode.SAVINGS)
    assert node.store.columns[owner, LAST_OUT] > 0
