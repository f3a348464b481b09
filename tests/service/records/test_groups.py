"""The writes and transfers of a transaction all apply, or none does."""

import asyncio
import random
from contextlib import closing
from itertools import count

import pytest
from kibubu.raft.v1 import raft_pb2

from kibubu_client import pack_transfer
from node.ledger import ruleset
from node.ledger.documents import BODY_BYTES_MAX
from node.ledger.entry import MalformedEntryError, encode_entry
from node.ledger.statuses import CommandStatus as C
from node.ledger.statuses import Status
from node.service.operations.personal_data import DETAILS, Details
from node.service.records.transaction import Transaction, submit_each
from tests.service.leader import Leader, available_minor
from tests.service.one_node import START_NS, OneNode, raw
from tests.service.records.test_transaction import NOTE

FUNDS_MINOR = 1_000_000


class Books:
    def __init__(self, node, rules=ruleset.NEWEST):
        self.node, self.accounts, self.ids = node, node.people(), count(1_000)
        node.put_rules(rules)

    def transfer(self, minor):
        return pack_transfer(next(self.ids), self.accounts["wanjiku"], self.accounts["till"], minor, ledger=404, code=1)

    def transaction(self, keys, *amounts_minor, body=b"x"):
        transaction = Transaction(self.node.store, START_NS, "test")
        for key in keys:
            transaction.put(NOTE, key, body)
        transaction.transfers = b"".join(map(self.transfer, amounts_minor))
        return transaction

    def state(self):
        notes = {one.key: one.body for one in NOTE.page(self.node.store)}
        return notes, available_minor(self.node, self.accounts["till"])


async def test_outdated_write_refuses_the_other_writes_and_the_transfers(node, admission):
    books = Books(node)
    late = books.transaction("ab", 5, 7)
    assert await books.transaction("b", body=b"first").commit(admission)
    accepted, applied = await submit_each(admission, [late, books.transaction("c", 1)])
    assert (accepted, books.state()) == ([False, True], ({"b": b"first", "c": b"x"}, 1))
    assert [one.status for one in applied.commands] == [C.GROUP_FAILED, C.DOCUMENT_VERSION_DIFFERS, C.OK]
    assert applied.replies["status"].tolist() == [Status.LINKED_CHAIN_FAILED] * 2 + [Status.OK]


async def test_refused_transfer_refuses_the_writes_and_the_other_transfers(node, admission):
    books = Books(node)
    assert not await books.transaction("ab", 5, FUNDS_MINOR).commit(admission)
    assert books.state() == ({}, 0)


async def test_later_write_does_not_overtake_a_group_with_transfers(node, admission):
    books = Books(node)
    both = books.transaction("a", 5), books.transaction("a", body=b"later")
    assert await asyncio.gather(*(one.commit(admission) for one in both)) == [True, False]


async def test_only_the_first_of_two_groups_with_one_record_moves_money(node, admission):
    books = Books(node)
    accepted, _ = await submit_each(admission, [books.transaction("a", 5), books.transaction("a", 7)])
    assert (accepted, books.state()) == ([True, False], ({"a": b"x"}, 5))


async def test_transfers_need_a_write(node, admission):
    with pytest.raises(ValueError, match="must write a record"):
        await Books(node).transaction("", 5).commit(admission)


async def test_groups_are_ignored_while_an_older_node_may_apply_them(node, admission):
    books = Books(node, ruleset.SAFEGUARDS)
    await books.transaction("a", 5, FUNDS_MINOR).commit(admission)
    assert books.state() == ({"a": b"x"}, 5)


async def test_transfer_that_was_applied_earlier_does_not_pay_for_another_write(node, admission):
    books = Books(node)
    first, second, third = books.transaction("a", 5), books.transaction("b"), books.transaction("c")
    second.transfers = third.transfers = first.transfers
    assert (await submit_each(admission, [first, second]))[0] == [True, False]
    assert not await third.commit(admission)
    assert books.state() == ({"a": b"x"}, 5)


@pytest.mark.parametrize("is_later", [False, True])
async def test_group_is_refused_if_another_command_has_one_of_its_ids(node, admission, is_later):
    books = Books(node)
    own = [NOTE.put("a", b"x"), NOTE.put("b", b"x", request_id=900)]
    submissions = [
        admission.submit(commands=[raft_pb2.Command(request_id=raw(900), note_declined={})]),
        admission.submit(commands=own, transfers=books.transfer(5), groups=[(2, 1)]),
    ]
    await asyncio.gather(*submissions[:: -1 if is_later else 1])
    assert (node.proposed, books.state()) == (1, ({}, 0))


@pytest.mark.parametrize(
    "action",
    [{"block_account": {"account_number": 1}}, {"put_document": {"kind": "tiers", "key": "tiers", "author": "a"}}],
)
async def test_group_can_change_neither_accounts_nor_rules(node, admission, action):
    books, commands = Books(node), [NOTE.put("a", b"x"), raft_pb2.Command(request_id=raw(900), **action)]
    applied = await admission.submit(commands=commands, groups=[(2, 0)])
    assert all(one.status for one in applied.commands)
    assert books.state() == ({}, 0)


@pytest.mark.parametrize("groups", [[{}], [{"commands": 2}], [{"commands": 1, "transfers": 1}], [{"commands": 1}] * 2])
def test_entry_with_impossible_groups_is_malformed(node, groups):
    node.put_rules()
    section = raft_pb2.Commands(commands=[NOTE.put("a", b"x")], groups=groups)
    with pytest.raises(MalformedEntryError, match="atomic group"):
        node.write(encode_entry(START_NS, commands=section.SerializeToString()))


def test_malformed_key_is_refused_before_it_can_fail_a_batch(node):
    with pytest.raises(ValueError, match="test-note must match"):
        Transaction(node.store, 1, "test").put(NOTE, "a b", b"")


@pytest.mark.parametrize("seed", range(4))
async def test_competing_transactions_apply_whole_and_replay_alike(tmp_path, seed):
    rng, notes, paid_minor, results = random.Random(seed), {}, 0, set()
    with closing((node := OneNode(tmp_path)).store):
        books, admission = Books(node), Leader(node).admission
        node.store.checkpoint(wait=True)
        for _ in range(40):
            plans = [
                (
                    rng.sample("abcdefgh", rng.randint(1, 3)),
                    rng.choices([1, 20, 300, FUNDS_MINOR + 1], k=rng.randrange(4)),
                    rng.randbytes(4),
                )
                for _ in range(5)
            ]
            commits = [books.transaction(keys, *amounts, body=body).commit(admission) for keys, amounts, body in plans]
            written = []
            for (keys, amounts, body), is_accepted in zip(plans, await asyncio.gather(*commits), strict=True):
                results.add((is_accepted, bool(amounts)))
                if is_accepted:
                    written += keys
                    notes, paid_minor = notes | dict.fromkeys(keys, body), paid_minor + sum(amounts)
            assert len(written) == len(set(written))
            assert books.state() == (notes, paid_minor)
    assert len(results) == 4
    books.node = OneNode(tmp_path)
    with closing(books.node.store):
        assert books.state() == (notes, paid_minor)
        assert books.node.store.verify().problems == []


async def test_bulk_write_applies_wholly_or_not_at_all_in_memory_and_on_disk(node, admission):
    books = Books(node)

    async def write(versions, singles="", *amounts_minor):
        transaction = books.transaction(singles, *amounts_minor)
        transaction.many = NOTE.put_all(zip("abc", [b"y"] * 3, versions, strict=True), "test")
        return await transaction.commit(admission)

    assert await books.transaction("ab").commit(admission)
    node.store.checkpoint(wait=True)
    assert await books.transaction("b").commit(admission)
    for outdated in ((0, 2, 0), (1, 1, 0), (1, 2, 1)):
        assert not await write(outdated)
        assert not await write(outdated, "d", 5)
    assert not await write((1, 2, 0), "c")
    assert not await write((1, 2, 0), "", FUNDS_MINOR + 1)
    assert books.state() == ({"a": b"x", "b": b"x"}, 0)
    assert await write((1, 2, 0), "d", 5)
    assert await write((2, 3, 1))
    assert books.state() == (dict.fromkeys("abc", b"y") | {"d": b"x"}, 5)


async def test_bulk_write_is_not_logged_while_an_earlier_release_may_apply_it(node, admission):
    transaction = Books(node).transaction("")
    node.put_rules(4)
    proposed = node.proposed
    transaction.many = NOTE.put_all([("a", b"y", 0)], "test")
    with pytest.raises(ValueError, match="rules version 5"):
        await transaction.commit(admission)
    assert node.proposed == proposed


async def test_bulk_write_with_transfers_is_neither_overtaken_nor_doubled(node, admission):
    books = Books(node)
    first, second, third = (books.transaction("", 5) for _ in range(3))
    for transaction, keys in ((first, "ab"), (second, "cd"), (third, "de")):
        transaction.many = NOTE.put_all([(key, b"y", 0) for key in keys], "test")
    assert await asyncio.gather(first.commit(admission), books.transaction("b").commit(admission)) == [True, False]
    assert (await submit_each(admission, [second, third]))[0] == [True, False]


@pytest.mark.parametrize(
    ("change", "status"),
    [
        ({"kind": "?"}, C.DOCUMENT_KIND_MALFORMED),
        ({"kind": "tiers"}, C.DOCUMENT_BREAKS_ITS_RULES),
        ({"keys": ["a", "a"]}, C.DOCUMENT_KEY_MALFORMED),
        *[({"keys": ["a", key]}, C.DOCUMENT_KEY_MALFORMED) for key in ("?", "", "é", "b\n", "b\0", "b" * 65)],
        ({"bodies": [b""]}, C.DOCUMENT_KEY_MALFORMED),
        ({"bodies": [b"", bytes(BODY_BYTES_MAX + 1)]}, C.DOCUMENT_TOO_LARGE),
        ({"author": ""}, C.DOCUMENT_AUTHOR_MALFORMED),
    ],
)
async def test_malformed_bulk_write_is_refused(node, admission, change, status):
    books = Books(node)
    put = {"kind": NOTE.name, "keys": ["a", "b"], "bodies": [b"", b""], "author": "t", "replaces_versions": [0, 0]}
    applied = await admission.submit(commands=[raft_pb2.Command(request_id=raw(10**9), put_documents=put | change)])
    assert (applied.commands[0].status, books.state()) == (status, ({}, 0))


async def test_personal_data_in_a_bulk_write_is_encrypted_and_erased_for_each_person(node):
    books, admission = Books(node), Leader(node).admission
    node.encrypt()
    people, transaction = {b"a": books.accounts["wanjiku"], b"b": books.accounts["otieno"]}, books.transaction("")
    writes = [(key, Details(key, account, payer="Zawadi"), 0) for key, account in people.items()]
    transaction.many = DETAILS.put_all(writes, "test")
    assert await transaction.commit(admission)
    assert b"Zawadi" not in node.store.export(*[node.store.applied_position] * 2, 1)[0].entry
    erasure = raft_pb2.Command(request_id=raw(10**9), erase_account={"account_number": people[b"b"]})
    await admission.submit(commands=[erasure])
    assert [DETAILS.read(node.store, key).payer for key in people] == ["Zawadi", ""]


@pytest.mark.parametrize(("rules", "commands"), [(4, 5), (5, 3)])
async def test_joined_writes_store_the_same_versions_as_single_ones(node, admission, monkeypatch, rules, commands):
    monkeypatch.setattr("node.service.records.transaction.JOINED", {NOTE.name})
    books = Books(node, rules)
    assert await books.transaction("ab").commit(admission)
    late, transaction = books.transaction("c"), books.transaction("c", body=b"0")
    transaction.read_ahead(NOTE, "acd")
    assert [transaction.read(NOTE, key) for key in "acd"] == [b"x", b"0", None]
    for body in (b"1", b"2"):
        transaction.append(NOTE, "a", body)
        transaction.overwrite(NOTE, "b", body)
    assert len(transaction.commands()) == commands
    assert [await one.commit(admission) for one in (transaction, late)] == [True, False]
    assert [b"".join(one.body for one in NOTE.versions(node.store, key)) for key in "abc"] == [b"21x", b"21x", b"0"]


async def test_each_record_of_a_bulk_write_counts_towards_the_next_checkpoint(node, admission):
    transaction = Books(node).transaction("")
    transaction.many = NOTE.put_all([(str(key), bytes(400), 0) for key in range(100)], "test")
    before = node.store._active.bytes_held
    assert await transaction.commit(admission)
    assert node.store._active.bytes_held - before > 2 * 100 * 400  # Each body is in the entry and in its document.
