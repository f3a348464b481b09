"""No account or raw transfer that the ledger accepts stops a later leader, or changes who owns a sub-account."""

import threading
from itertools import product

import pytest
from kibubu.raft.v1 import raft_pb2

from cluster.setup.initial_data import TIERS_FILE
from node.ledger import ruleset
from node.ledger.columns import SUB_ACCOUNT_KINDS, AccountKind
from node.ledger.entry import encode_entry
from node.ledger.rows import Rows
from node.ledger.statuses import CommandStatus, TransferCode
from node.payments.plan import Leg, pack_chain
from node.products.overdraft.jobs import Collector
from node.service.accounts.sub_accounts import SubAccounts, opening, owner_of
from tests.service.one_node import OneNode, raw
from tests.service.products.overdraft.lending import Lending
from tests.service.products.savings.bank import Bank

BOTH_RULES = pytest.mark.parametrize("rules", [ruleset.SAFEGUARDS, ruleset.NEWEST])


def apply(town, **action):
    commands = raft_pb2.Commands(commands=[raft_pb2.Command(request_id=raw(town.new_id()), **action)])
    return town.node.write(encode_entry(town.now_ns, commands=commands.SerializeToString())).commands[0]


def move_with_every_code(town, account, references):
    issuance = town.system("issuance")
    legs = [
        Leg(*sides, code, 404, reference=reference)
        for reference, code in product(references, TransferCode)
        for sides in ((issuance, account, 2_001), (account, issuance, 2_000))
    ]
    transfers = b"".join(pack_chain(town.new_id(), [leg]) for leg in legs)
    return int((town.node.write(encode_entry(town.now_ns, transfers=transfers)).replies["status"] == 0).sum())


@BOTH_RULES
async def test_leader_runs_its_jobs_after_every_kind_flag_tier_and_transfer_code(tmp_path, rules):
    lending = Lending.begin(tmp_path)
    town, bank = lending.town, Bank(lending.town)
    town.node.put_rules(rules)
    town.document("tiers", "tiers", TIERS_FILE.read_bytes())
    owners, moved, references = {}, 0, (0, 1, bank.today, (1 << 63) - 1, (1 << 64) - 1)
    for kind, flags, tier in product(AccountKind, (0, 1, 2, 3, 8, 9, 10, 11), (0, *town.node.store.tiers.by_number)):
        made = apply(town, create_account={"ledger": 404, "kind": kind, "flags": flags, "tier": tier})
        is_refused = kind in SUB_ACCOUNT_KINDS and tier > 0 and rules >= ruleset.ATOMIC_GROUPS
        assert (made.status is CommandStatus.KIND_TAKES_NO_TIER) == is_refused
        if made.account_number:
            owners[made.account_number] = 0
            moved += move_with_every_code(town, made.account_number, references[:3])
    for reference, code in product(references, (TransferCode.DEBT, TransferCode.DEBT_FEE)):
        wallet = (await lending.borrower()).account
        town.commands([opening(town.node.store, wallet, kind, "x") for kind in SUB_ACCOUNT_KINDS[:2]])
        for account in range(town.node.store.accounts_total - 2, town.node.store.accounts_total + 1):
            owners[account] = wallet
            first = Leg(town.system("issuance"), account, 500, code, 404, reference=reference)
            town.node.write(encode_entry(town.now_ns, transfers=pack_chain(town.new_id(), [first])))
            moved += move_with_every_code(town, account, [reference])
    assert moved > 10_000
    payer, payee = town.parties([AccountKind.CUSTOMER] * 2, shillings=100)

    town.node.store.close()
    town.node = OneNode(tmp_path)
    bank, store = Bank(town), town.node.store
    leader = bank.leader
    collector = Collector(leader.view, leader.admission, leader.pipeline)
    for _ in range(3):
        await collector.poll()
        await bank.pass_days(1)

    assert {account: owner_of(store, account) for account in owners} == owners
    index = leader.view.cached(SubAccounts)
    listed = {one: index.owners_of(one) for kind in SUB_ACCOUNT_KINDS for one in index.all_of(kind, 404).tolist()}
    assert listed == {account: owner for account, owner in owners.items() if owner}
    paid = await leader.pay(next(town.ids), payer_msisdn=payer.phone, payee=payee.phone, amount_minor=1_000)
    assert paid.status_name == "ok"
    store.close()


@BOTH_RULES
async def test_sub_account_keeps_its_owner_when_its_handle_is_to_be_removed(street, rules):
    town, store = street.town, street.town.node.store
    town.node.put_rules(rules)
    wallet = town.parties([AccountKind.CUSTOMER])[0].account
    town.commands([opening(store, wallet, AccountKind.SAVINGS, "x")])
    handle = {"key": "owner", "value": f"{wallet}/{AccountKind.SAVINGS:d}"}
    removed = apply(town, remove_handle={"account_number": wallet + 1, "handle": handle})
    assert removed.status is (CommandStatus.OK if rules < ruleset.ATOMIC_GROUPS else CommandStatus.HANDLE_KEY_UNKNOWN)
    assert SubAccounts(store).of(wallet, AccountKind.SAVINGS) == wallet + 1


def test_index_that_is_read_while_a_sub_account_is_opened_finds_it(node, monkeypatch):
    wallet = node.people()["otieno"]
    node.put_rules()
    index, add = SubAccounts(node.store), Rows.add
    reader = threading.Thread(target=index.of, args=(wallet, AccountKind.SAVINGS))

    def add_and_read(rows):
        number = add(rows)
        reader.start()
        reader.join(0.1)  # It must wait for the entry.
        return number

    monkeypatch.setattr(Rows, "add", add_and_read)
    savings = node.command(create_account=opening(node.store, wallet, AccountKind.SAVINGS, "x").create_account)
    reader.join()
    assert index.of(wallet, AccountKind.SAVINGS) == savings
