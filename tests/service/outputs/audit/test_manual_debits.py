"""A manual debit has a receipt that is its own, and both parties get an SMS."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from kibubu.raft.v1 import raft_pb2

from cluster.host.bootstrap import SECOND_APPROVER
from kibubu_shared.admin.vocabulary import CODE_OPERATOR
from node.ledger.columns import AccountKind
from node.ledger.entry import encode_entry
from node.ledger.records import TransferFlag
from node.ledger.statuses import TransferCode
from node.payments import receipts
from node.service.accounts.sub_accounts import opening
from node.service.rpc.audit import MANUAL_CODE
from node.service.rpc.codec import pack_transfers
from tests.service.one_node import PIN
from tests.service.outputs.audit.bank import AMINA, BARAKA, Bank
from ussd_edge.catalogues import load_sentences
from ussd_edge.sms.formatting import SmsFormatters, Style
from ussd_edge.sms.messages import messages_of


def sent(bank: Bank, position: int) -> list[Any]:
    writers = SmsFormatters(load_sentences(), Style(customer_care="234"))
    return [sms for event in bank.events(position) for sms in messages_of(event, writers)]


def texts(bank: Bank, position: int) -> dict[str, str]:
    return {sms.msisdn: sms.text for sms in sent(bank, position)}


async def looked_up(bank: Bank, receipt: str) -> Any:
    return await bank.call("LookupPayment", AMINA, receipt=receipt)


def use_keyed_receipts(bank: Bank) -> None:
    bank.town.document(receipts.KIND, receipts.KEY, receipts.key_body(b"k" * 32, 1))


@pytest.mark.parametrize("is_keyed", [False, True])
async def test_both_parties_get_the_receipt_by_sms_and_on_their_statements(bank: Bank, *, is_keyed: bool) -> None:
    if is_keyed:
        use_keyed_receipts(bank)
    transfer = bank.transfer(123_400, code=CODE_OPERATOR)
    answer = await bank.call("CreateTransfers", AMINA, transfers=[transfer])
    (receipt,), position = answer.receipts, answer.results[0].position
    when = "on 24/11/26 at 9:00 AM"
    assert texts(bank, position) == {
        bank.me.phone: f"{receipt} Kibubu staff took Ksh1,234.00 from your account {when}. "
        "Balance Ksh98,766.00. Call us: 234.",
        bank.friend.phone: f"{receipt} Kibubu staff paid Ksh1,234.00 into your account {when}. "
        "Balance Ksh101,234.00. Call us: 234.",
    }
    found = await looked_up(bank, receipt)
    assert (found.payment.payment_id, found.payment.payer_msisdn, found.outcome.amount_minor) == (
        transfer.id,
        bank.me.phone,
        123_400,
    )
    for party in (bank.me, bank.friend):
        assert (await bank.call("GetStatement", AMINA, account_number=party.account)).receipts[0] == receipt
        assert (await bank.call("GetCustomerStatement", AMINA, account_number=party.account)).lines[
            0
        ].receipt == receipt
    retry = await bank.call("CreateTransfers", AMINA, transfers=[transfer])
    assert (retry.receipts, texts(bank, position + 1)) == ([receipt], {})


@pytest.mark.parametrize("kind", [AccountKind.SAVINGS, AccountKind.LOCKED_SAVINGS])
async def test_debit_of_savings_is_reported_to_their_owner(bank: Bank, kind: AccountKind) -> None:
    bank.town.commands([opening(bank.store, bank.me.account, kind, "Savings")])
    savings = bank.store.accounts_total
    bank.town.fund([(savings, 500)])
    transfer = bank.transfer(200, code=CODE_OPERATOR, debit_account=savings)
    answer = await bank.call("CreateTransfers", AMINA, transfers=[transfer])
    text = texts(bank, answer.results[0].position)[bank.me.phone]
    assert text.startswith(f"{answer.receipts[0]} Kibubu staff took Ksh2.00")


async def test_debits_and_payments_in_the_same_instant_have_different_receipts(bank: Bank) -> None:
    use_keyed_receipts(bank)
    receipts = []
    for _ in range(3):  # the clock stands still
        paid, debited = await asyncio.gather(
            bank.call("MakePayment", payment=bank.payment(), pin=PIN),
            bank.call("CreateTransfers", AMINA, transfers=[bank.transfer() for _ in range(450)]),
        )
        receipts += [paid.outcome.receipt, *debited.receipts]
    assert len(set(receipts) - {""}) == 3 * 451
    assert [(await looked_up(bank, one)).outcome.receipt for one in receipts[::150]] == receipts[::150]


async def test_a_debit_without_a_free_tick_takes_no_payments_receipt(bank: Bank) -> None:
    use_keyed_receipts(bank)
    bank.node.write(encode_entry(bank.leader.now_ns + 10**9))  # the last leader's clock was ahead
    answer = await bank.debit()
    assert answer.receipts == [""]
    assert texts(bank, answer.results[0].position)[bank.me.phone].startswith("Kibubu staff took Ksh1.00")


async def test_other_transfers_get_no_receipt_and_no_sms(bank: Bank) -> None:
    first = bank.store.applied_position + 1
    others = [
        bank.transfer(10**12), bank.transfer(code=MANUAL_CODE + 1), bank.transfer(flags=TransferFlag.PENDING),
        bank.transfer(debit_account=bank.town.system("issuance")), bank.transfer(debit_account=10**9),
    ]  # fmt: skip
    assert (await bank.call("CreateTransfers", AMINA, transfers=others)).receipts == [""] * len(others)
    await bank.call("CreateTransfersPacked", AMINA, transfers=pack_transfers([bank.transfer()]))
    bank.node.write(
        encode_entry(bank.leader.now_ns + 10**9, transfers=pack_transfers([bank.transfer()]))
    )  # as 0.2.0 did
    assert texts(bank, first) == {}
    assert not any((await bank.call("GetStatement", AMINA, account_number=bank.me.account)).receipts)


@pytest.mark.parametrize("may_owe", [False, True])
async def test_on_a_new_cluster_a_debit_waits_for_a_second_approver(bank: Bank, *, may_owe: bool) -> None:
    bank.ask_for_two(SECOND_APPROVER.decode())
    if may_owe:
        bank.town.commands([raft_pb2.Command(set_flags=raft_pb2.SetFlags(account_number=bank.me.account))])
    first = bank.store.applied_position + 1
    answer = await bank.debit(why="Court order")
    assert (answer.receipts, bank.gained_minor(bank.me), texts(bank, first)) == ([""], 0, {})
    await bank.second(answer.proposal_id, BARAKA)
    assert (bank.gained_minor(bank.me), set(texts(bank, first))) == (-100, {bank.me.phone, bank.friend.phone})
    assert [(one.person, one.reason) for one in await bank.listed()] == [("baraka", ""), ("amina", "Court order")]


@pytest.mark.parametrize("code", [MANUAL_CODE + 1, TransferCode.ISSUE])
async def test_another_code_does_not_hide_an_approved_debit_from_the_customer(bank: Bank, code: int) -> None:
    bank.ask_for_two(SECOND_APPROVER.decode())
    first = bank.store.applied_position + 1
    transfers = [bank.transfer(700, code=code), bank.transfer(900)]
    answer = await bank.call("CreateTransfersPacked", AMINA, transfers=pack_transfers(transfers))
    await bank.second(answer.proposal_id, BARAKA)
    hidden, manual = (event.manual_debit for event in bank.events(first) if event.HasField("manual_debit"))
    assert (hidden.payment.payer_msisdn, hidden.payment.amount_minor) == (bank.me.phone, 700)
    assert any("took Ksh7.00" in sms.text for sms in sent(bank, first) if sms.msisdn == bank.me.phone)
    assert (await looked_up(bank, manual.outcome.receipt)).outcome.amount_minor == 900


async def test_approved_float_that_a_business_returns_is_no_manual_debit(bank: Bank) -> None:
    bank.ask_for_two(SECOND_APPROVER.decode())
    first = bank.store.applied_position + 1
    answer = await bank.debit(
        debit_account=bank.shop.account, credit_account=bank.town.system("issuance"), code=TransferCode.ISSUE
    )
    await bank.second(answer.proposal_id, BARAKA)
    assert (bank.gained_minor(bank.shop), texts(bank, first)) == (-100, {})
