"""However deposits are cut up and given back, their agent keeps no more than the largest that stays would earn."""

from __future__ import annotations

import random
from itertools import count, product
from unittest.mock import Mock, patch

import pytest
from kibubu.payments.v1 import payments_pb2

from kibubu_client import pack_transfer
from node.ledger.entry import encode_entry
from node.ledger.history import BrokenHistoryError
from node.ledger.records import TransferFlag
from node.ledger.statuses import PaymentKind, TransferCode
from node.service.payments.history import payment_id_of
from node.service.payments.stages.pricing import DEPOSITS_WALK_MAX, Deposit, earned_commissions_minor
from node.storage.books import payments_made
from node.storage.books.payments_made import Principal, PrincipalScans
from tests.service.leader import Leader, available_minor
from tests.service.one_node import START_NS, OneNode, raw

HOUR_NS = 3_600 * 10**9
CASH_IN, REVERSAL = payments_pb2.PAYMENT_KIND_CASH_IN, payments_pb2.PAYMENT_KIND_REVERSAL
OTIENO = "254712000002"


class Counter:
    """The sample pays 4 up to 100 shillings, 8 up to 510, 9 up to 1,010, 150 up to 50,020, then 190."""

    def __init__(self, node: OneNode) -> None:
        self.node, self.people, self.leader = node, node.people() | node.agents(), Leader(node)
        node.fund(self.people["agent"], 200_000_000, self.people["issuance"])
        self._ids, self.last = count(1), 0

    async def _pay(self, **fields):
        self.last = next(self._ids)
        outcome = await self.leader.pay(self.last, **fields)
        assert outcome.status_name in ("ok", "reversal_is_reserved")
        return outcome

    async def deposit(self, amount_minor, agent="20001", payee=OTIENO):
        return (await self._pay(kind=CASH_IN, payer=agent, payee=payee, amount_minor=amount_minor)).commission_minor

    async def reverse(self, number, *, agent=""):
        """Otieno gives back or agrees; an agent asks."""
        await self._pay(
            kind=REVERSAL, payer=agent, payer_msisdn=OTIENO, amount_minor=0, original_payment_id=raw(number)
        )

    @property
    def kept_minor(self):
        return -available_minor(self.node, self.people["commissions"])


@pytest.fixture
async def counter(node):
    return Counter(node)


async def test_pieces_of_a_day_are_paid_as_one(counter):
    assert [await counter.deposit(minor) for minor in (50_000, 50_000, 100_000, 5_000)] == [800, 0, 100, 0]
    assert await counter.deposit(50_000, agent="20002") == 800  # another agent's, with cash of its own
    assert await counter.deposit(50_000, payee="0712000003") == 800
    counter.leader.now_ns += 24 * HOUR_NS
    assert await counter.deposit(50_000) == 800


async def test_a_hundred_pieces_earn_no_more(counter):
    assert sum([await counter.deposit(100_000) for _ in range(100)]) == 900


async def test_what_was_given_back_is_no_piece(counter):
    assert await counter.deposit(50_000) == 800
    await counter.reverse(1)
    assert await counter.deposit(50_000) == 800


async def test_what_is_only_asked_back_counts_until_the_receiver_agrees(counter):
    await counter.deposit(100_000)
    await counter.reverse(1, agent="20001")
    assert await counter.deposit(5_000) == 0
    await counter.reverse(2)
    await counter.reverse(3)
    assert await counter.deposit(100_000) == 900


async def test_giving_back_a_large_piece_leaves_nothing_with_the_small_ones(counter):
    for stayed in range(5):
        await counter.deposit(5_002_000 - stayed * 5_000)
        await counter.deposit(5_000)
        await counter.reverse(counter.last - 1)
    assert counter.kept_minor == 0


async def test_giving_back_yesterdays_deposit_hides_none_of_todays(counter):
    await counter.deposit(1_000_000)
    counter.leader.now_ns += 23 * HOUR_NS
    await counter.reverse(1)
    assert [await counter.deposit(50_000) for _ in range(3)] == [800, 0, 0]


@pytest.mark.parametrize(("transfers", "earned_minor"), [(DEPOSITS_WALK_MAX, 800), (DEPOSITS_WALK_MAX + 1, 0)])
async def test_no_piece_hides_behind_other_transfers(counter, transfers, earned_minor):
    counter.leader.now_ns += 24 * HOUR_NS
    for _ in range(transfers):
        await counter.deposit(5_000, agent="20002")
    assert await counter.deposit(50_000) == earned_minor


async def test_each_deposit_of_a_batch_is_priced_by_its_own_history(counter):
    counter.leader.now_ns += 24 * HOUR_NS
    await counter.deposit(50_000)
    await counter.deposit(5_000, payee="0712000003")
    await counter.deposit(100_000)
    await counter.reverse(counter.last)
    await counter.deposit(100_000, agent="20002", payee="0712000003")
    view, now_ns, people = counter.leader.view, counter.leader.now_ns, counter.people
    deposits = [
        Deposit(view.tariffs.in_force(404, now_ns), PaymentKind.CASH_IN, people["agent"], people[name], 100_000)
        for name in ("wanjiku", "otieno", "achieng")
    ]
    with patch.object(view.history, "returned_minor", wraps=view.history.returned_minor) as read:
        assert earned_commissions_minor(view, deposits, now_ns) == [0, 800, 400]
    assert read.call_count == 2  # Only the history with a reversal needs single look-ups.


def test_scan_for_deposits_equals_the_full_history(node):
    chance, people, store = random.Random(0), node.people(), node.store
    accounts = [people[name] for name in ("wanjiku", "otieno", "achieng")]
    for number in range(1, 41):
        end, code = chance.choice([0, TransferFlag.POST, TransferFlag.VOID]), chance.choice([1, TransferCode.PRINCIPAL])
        flags = TransferFlag.PENDING if end else 0
        usual = {"code": code, "group_id": chance.getrandbits(128)}
        transfers = pack_transfer(number, *chance.sample(accounts, 2), 100 + number, ledger=404, flags=flags, **usual)
        if end:  # It does not name its accounts.
            part_minor = chance.choice([0, 60]) if end is TransferFlag.POST else 0
            transfers += pack_transfer(100 + number, 0, 0, part_minor, ledger=0, flags=end, pending_id=number, **usual)
        assert not node.write(encode_entry(START_NS + number * HOUR_NS, transfers=transfers)).replies["status"].any()
        for payer, account, transfers_max in product(accounts, accounts, (12, 100)):
            if chance.random() < 0.4:  # A remembered scan must give the result of a new one.
                scans = [(payer, account, START_NS + 10 * HOUR_NS)]
                with patch.object(store, "_principal_scans", PrincipalScans()):
                    anew = store.principals_from(scans, transfers_max)
                assert store.principals_from(scans, transfers_max) == anew
        if number == 20:
            store.checkpoint(wait=True)
    for payer, account, since_ns in product(accounts, accounts, (0, START_NS + 10 * HOUR_NS)):
        history = [one for one in store.statement(account, 0, 100) if one.timestamp_ns >= since_ns]
        expected = [
            Principal(payment_id_of(one), one.record["credit_account"], one.record["amount_minor"])
            for one in history
            if (one.record["debit_account"], one.record["code"]) == (payer, TransferCode.PRINCIPAL)
        ]
        assert store.principals_from([(payer, account, since_ns)], len(history)) == [expected]
        assert store.principals_from([(payer, account, since_ns)], len(history) - 1) == [None]


@pytest.mark.parametrize("seed", range(5))
async def test_any_order_of_deposits_and_returns(counter, seed):
    chance, staying = random.Random(seed), {}
    tariff = counter.leader.view.tariffs.in_force(404, counter.leader.now_ns)
    amounts = [5_000, *tariff.commissions[PaymentKind.CASH_IN].uppers_minor[:-1]]
    for _ in range(40):
        if staying and chance.random() < 0.45:
            number = chance.choice(list(staying))
            await counter.reverse(number)
            del staying[number]
        else:
            await counter.deposit(minor := chance.choice(amounts))
            staying[counter.last] = minor
        assert counter.kept_minor <= tariff.commission_minor(PaymentKind.CASH_IN, max(staying.values(), default=0))


@pytest.mark.parametrize(("items_max", "entries"), [(payments_made.REMEMBERED_ITEMS_MAX, 1), (10, 12)])
def test_scan_for_deposits_reads_only_new_entries_while_it_is_remembered(node, monkeypatch, items_max, entries):
    people, store, read = node.people(), node.store, Mock(wraps=payments_made.Batches.__missing__)
    payer, account, since_ns = people["achieng"], people["wanjiku"], store.last_timestamp_ns + HOUR_NS
    monkeypatch.setattr(payments_made, "REMEMBERED_ITEMS_MAX", items_max)
    monkeypatch.setattr(payments_made.Batches, "__missing__", lambda *arguments: read(*arguments))
    for number in range(1, 12):
        transfer = pack_transfer(900 + number, payer, account, 1, ledger=404, code=TransferCode.PRINCIPAL)
        assert not node.write(encode_entry(since_ns + number, transfers=transfer)).replies["status"].any()
        read.reset_mock()
        assert len(store.principals_from([(payer, account, since_ns)], 100)[0]) == number
    assert read.call_count == entries  # A whole scan also reads the entry before its period.


def test_scan_for_deposits_detects_a_link_to_another_accounts_transfer(node: OneNode) -> None:
    people, store = node.people(), node.store
    with (
        patch.object(store, "applied_table", return_value=store.applied_table([people["otieno"]])),
        pytest.raises(BrokenHistoryError, match="another account's transfer"),
    ):
        store.principals_from([(people["achieng"], people["wanjiku"], 0)], 10)
