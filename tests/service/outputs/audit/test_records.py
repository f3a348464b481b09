"""Audit records name the right person for each change, and the index finds all of them."""

from __future__ import annotations

import asyncio
import random
from functools import partial
from typing import Any
from unittest.mock import AsyncMock

import grpc
import pytest
from kibubu.business.v1 import operations_pb2
from kibubu.ledger.v1 import ledger_pb2
from kibubu.payments.v1 import payments_pb2

from kibubu_client.reasons import REASON_BYTES_MAX
from node.consensus.contract import ProposalOutcome, ProposalStatus
from node.ledger.columns import AccountKind
from node.ledger.entry import decode_entry, encode_entry
from node.service import limits
from node.service.rpc.audit import INDEX_KEY, INDEX_KIND
from node.service.rpc.auth import PERSONS, STREAMED
from node.service.rpc.codec import pack_transfers
from node.service.rpc.roles import roles_allowed
from node.service.transfers.pipeline import ScoringPolicy, TransferPipeline
from tests.service.one_node import PIN
from tests.service.operations.shop import pay, put_key
from tests.service.outputs.audit.bank import AMINA, BARAKA, Bank, Caller
from tests.service.street import AbortedError


def amounts_by_person(records: list[Any]) -> dict[tuple[str, str], list[int]]:
    return {(one.person, one.reason): [change.amount_minor for change in one.changes] for one in records}


def index_versions(bank: Bank) -> int:
    return bank.store.document(INDEX_KIND, INDEX_KEY).version


async def test_a_record_describes_the_change_and_its_result(bank: Bank) -> None:
    transfer = bank.transfer(123_400)
    (result,) = (await bank.call("CreateTransfers", AMINA, why="Court order № 7", transfers=[transfer])).results
    (record,) = await bank.listed()
    assert (record.position, record.timestamp_ns) == (result.position, result.timestamp_ns)
    assert (record.role, record.person, record.reason) == ("operator", "amina", "Court order № 7")
    (change,) = record.changes
    assert (change.action, change.id, change.status_name) == ("transfer", transfer.id, "ok")
    assert (change.account_number, change.credit_account_number) == (bank.me.account, bank.friend.account)
    assert (change.amount_minor, change.currency) == (123_400, "KES")
    await bank.call("CreateTransfers", BARAKA, transfers=[transfer, bank.transfer(10**12)])
    retry, refused = (await bank.listed(person="baraka"))[0].changes
    assert (retry.status_name, refused.status_name) == ("exists", "debits_exceed_credits")


async def test_a_record_of_a_command_shows_the_account_and_no_secret(bank: Bank) -> None:
    update = {"request_id": bank.new_id(), "account_number": bank.me.account}
    for change in ({"reset_pin": "7391"}, {"reset_pin": "7391"}, {"set_name": "Other"}):
        await bank.call("UpdateAccounts", AMINA, updates=[update | change])
    changes = [record.changes[0] for record in await bank.listed()][::-1]
    assert [(one.action, one.account_number, one.status_name) for one in changes] == [
        ("set_pin_verifier", bank.me.account, "ok"),
        ("set_pin_verifier", bank.me.account, "exists"),
        ("set_name", bank.me.account, "request_id_used_for_another_request"),
    ]


@pytest.mark.parametrize("is_scored", [False, True])
async def test_transfers_that_share_an_entry_keep_their_own_persons(bank: Bank, *, is_scored: bool) -> None:
    if is_scored:
        scorer: Any = type("Silent", (), {"score": lambda self, rows, ledgers: asyncio.sleep(0)})()
        leader, policy = bank.leader, ScoringPolicy((1_001,), 10**9)
        bank.transfers._pipeline = TransferPipeline(bank.store, leader.admission, scorer, leader.metrics, policy)
    calls = [(AMINA, "a"), (BARAKA, "a"), (AMINA, "a"), (AMINA, "b"), (AMINA, "a"), (AMINA, "a")]
    await asyncio.gather(*(bank.debit(who, why, amount) for amount, (who, why) in enumerate(calls, 1)))
    records = await bank.listed()
    assert len({one.position for one in records}) == 1
    assert amounts_by_person(records) == {("amina", "a"): [1, 3, 5, 6], ("baraka", "a"): [2], ("amina", "b"): [4]}


@pytest.mark.parametrize("first", [AMINA, "edge/x"])
@pytest.mark.parametrize("fast_path_from", [1, 100])
async def test_customers_payments_in_the_same_round_are_not_attributed(
    bank: Bank, first: str, fast_path_from: int
) -> None:
    bank.leader.pipeline.fast_path_from = fast_path_from
    callers = [first, "edge/x", BARAKA, "edge/x"]
    payers = bank.town.parties([AccountKind.CUSTOMER] * 4, shillings=1_000)
    payments = [bank.payment(payer, amount_minor=1_000 * number) for number, payer in enumerate(payers, 1)]
    calls = zip(callers, payments, strict=True)
    await asyncio.gather(*(bank.call("MakePayment", who, payment=payment, pin=PIN) for who, payment in calls))
    expected = {("baraka", ""): [3_000, 3_000]} | ({("amina", ""): [1_000, 1_000]} if first == AMINA else {})
    assert amounts_by_person(await bank.listed()) == expected  # the payment and its only leg


@pytest.mark.parametrize("path", [path for path, method in STREAMED.items() if roles_allowed(method) & PERSONS])
async def test_every_request_of_a_stream_is_recorded(bank: Bank, path: str) -> None:
    method = path.rpartition("/")[2]
    key = put_key(bank.node, "duka", [bank.shop.account])
    await bank.call("SubmitOperations", "api/edge")  # the first call writes the secret of operation IDs

    def request(amount_minor: int) -> Any:
        if method == "SubmitOperations":
            one = operations_pb2.Submission(
                credential=key, dialect="test", idempotency_key=str(amount_minor), order=pay(bank.shop, bank.me)
            )
            one.order.pay.amount_minor = amount_minor
            return operations_pb2.SubmitOperationsRequest(submissions=[one])
        if method == "MakePayments":
            one = payments_pb2.MakePaymentRequest(payment=bank.payment(amount_minor=amount_minor), pin=PIN)
            return payments_pb2.MakePaymentsRequest(payments=[one])
        return ledger_pb2.CreateTransfersPackedRequest(transfers=pack_transfers([bank.transfer(amount_minor)]))

    context: Any = Caller(AMINA, b"Ticket 7")
    context.read = AsyncMock(side_effect=[request(1_000), request(2_000), grpc.aio.EOF])
    context.write = context.send_initial_metadata = AsyncMock()
    await asyncio.create_task(bank.handler(path).stream_stream(None, context))
    found = await bank.listed()
    assert [(one.person, one.method, one.reason) for one in found] == [("amina", method, "Ticket 7")] * 2
    if method != "SubmitOperations":  # An operation moves its money later.
        assert [one.changes[0].amount_minor for one in found] == [2_000, 1_000]


async def test_background_work_that_a_persons_call_starts_is_not_attributed(bank: Bank) -> None:
    key = put_key(bank.node, "duka", [bank.shop.account])
    order = {"credential": key, "dialect": "test", "order": pay(bank.shop, bank.me)}
    await bank.call("SubmitOperations", "api/edge")  # the first call writes the secret of operation IDs
    await asyncio.gather(
        bank.call("SubmitOperations", "business/duka", submissions=[order | {"idempotency_key": "1"}]),
        bank.call("SubmitOperations", "api/edge", submissions=[order | {"idempotency_key": "2"}]),
        bank.call("SubmitOperations", AMINA, submissions=[{"credential": {"secret": "wrong"}}]),
    )
    await bank.business.operations.writer.settle()
    assert bank.gained_minor(bank.me) == 30_000
    assert [one.person for one in await bank.listed()] == ["duka"]


@pytest.mark.parametrize("why", [b"x" * (REASON_BYTES_MAX + 1), b"two\nlines", b"\x1b[2J", b"\xff"])
async def test_a_bad_reason_changes_nothing(bank: Bank, why: bytes) -> None:
    with pytest.raises(AbortedError, match="kibubu-reason-bin: must be at most 500 bytes"):
        await bank.debit(why=why)
    assert bank.gained_minor(bank.me) == 0
    await bank.debit(why="x" * REASON_BYTES_MAX)
    assert bank.gained_minor(bank.me) == -100


async def test_records_leave_the_transfers_aligned(bank: Bank) -> None:
    for length in range(16):
        position = (await bank.debit(why="x" * length)).results[0].position
        assert len(decode_entry(bank.store.export(position, position, 1)[0].entry).commands) % 8 == 0


async def test_a_stream_of_writes_costs_one_index_version_a_second(bank: Bank) -> None:
    for _ in range(150):
        bank.wait(0.02)
        await bank.debit()
    assert index_versions(bank) == 4
    assert len(await bank.listed()) == 150


@pytest.mark.parametrize("seed", range(5))
async def test_the_index_finds_every_record_whatever_becomes_of_entries(bank: Bank, seed: int) -> None:
    """Entries overlap, are refused or get lost, the clock jumps, and other leaders write in between."""
    draw, node, calls = random.Random(seed), bank.node, []
    node.immediate, first = False, bank.store.applied_position + 1

    def settle() -> None:
        fate = draw.random()
        if fate < 0.2:
            node.waiting.pop(0)[1](ProposalOutcome(ProposalStatus.REFUSED_NO_ROOM))
        elif fate < 0.3:
            node.lose_next(but_apply=draw.random() < 0.5)
        else:
            node.apply_next()

    for _ in range(200):
        bank.leader.now_ns += draw.choice([0, 10, 10, 50, 300, 300, 1_500, -200]) * 10**6
        of_a_process = partial(bank.leader.admission.submit, transfers=pack_transfers([bank.transfer()]))
        calls.append(asyncio.create_task(draw.choice([bank.debit, bank.debit, of_a_process])()))
        for _ in range(5):
            await asyncio.sleep(0)
        while len(node.waiting) > draw.randrange(2):
            settle()
        if not node.waiting and draw.random() < 0.05:
            node.term += 1
            node.write(encode_entry(bank.leader.now_ns + 2 * 10**9))
    while not all(call.done() for call in calls):
        await asyncio.sleep(0)
        if node.waiting:
            settle()
    await asyncio.gather(*calls, return_exceptions=True)
    expected = [at for at in range(bank.store.applied_position, first - 1, -1) if bank.logged(at)]
    bank.store.checkpoint(wait=True)
    assert len(expected) > 50
    assert [one.position for one in await bank.listed(page_size=7)] == expected


async def test_filters_by_person_method_and_time(bank: Bank) -> None:
    times_ns = []
    for who in (AMINA, BARAKA, "operator/Amina", BARAKA):
        bank.wait(0.05)
        times_ns.append((await bank.debit(who)).results[0].timestamp_ns)
    await bank.move(100)

    async def found(**filters: Any) -> list[int]:
        return [one.timestamp_ns for one in await bank.listed(**filters)][::-1]

    assert await found(person="AMINA", method="createtransfers") == times_ns[0::2]
    assert await found(from_time_ns=times_ns[1], to_time_ns=times_ns[3]) == times_ns[1:3]
    assert await found(from_time_ns=times_ns[2] + 1, person="baraka") == times_ns[3:]
    assert await found(to_time_ns=times_ns[0]) == await found(person="nobody") == []


async def test_a_page_ends_when_its_time_is_over(bank: Bank, monkeypatch: pytest.MonkeyPatch) -> None:
    for who in (AMINA, BARAKA, BARAKA):
        await bank.debit(who)
    monkeypatch.setattr(limits, "REPORT_S_MAX", 0)
    page = await bank.call("ListAuditRecords", AMINA, person="amina")
    assert (list(page.records), bool(page.next_page_token)) == ([], True)
    assert len(await bank.listed(person="amina")) == 1


async def test_a_large_call_is_counted_whole_and_shown_in_part(bank: Bank) -> None:
    transfers: list[ledger_pb2.Transfer] = [bank.transfer() for _ in range(limits.AUDIT_CHANGES_SHOWN_MAX + 1)]
    await bank.call("CreateTransfers", AMINA, transfers=transfers)
    (record,) = await bank.listed()
    assert (record.change_count, len(record.changes)) == (len(transfers), limits.AUDIT_CHANGES_SHOWN_MAX)


@pytest.mark.parametrize(
    ("who", "fields", "error"),
    [
        (AMINA, {"page_token": "x"}, "page_token"),
        (AMINA, {"from_time_ns": -1}, "from_time_ns"),
        (AMINA, {"from_time_ns": 2, "to_time_ns": 1}, "to_time_ns"),
        ("edge/x", {}, "may not call"),
        ("operations/neema", {}, "may not call"),
    ],
)
async def test_a_bad_listing_is_refused(bank: Bank, who: str, fields: dict[str, Any], error: str) -> None:
    with pytest.raises(AbortedError, match=error):
        await bank.call("ListAuditRecords", who, **fields)
