"""Statements by time, balances at a moment and the trial balance, against plain sums over all that was posted."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import grpc
import pytest
from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc

from kibubu_client import Client, InvalidRequestError
from node.ledger.columns import AccountKind
from node.ledger.entry import encode_entry
from node.payments.plan import pack_verdict
from tests.service.books import Books, open_books
from tests.service.one_node import START_NS
from tests.service.outputs.feed.test_servicer import held

pytestmark = pytest.mark.timeout(300)  # the first payment of a machine waits for the compiler

HOUR_NS = 3_600 * 10**9
OF_KIND = {AccountKind.CUSTOMER: ("wanjiku", "otieno", "achieng"), AccountKind.FEE_REVENUE: ("fees",)}


@pytest.fixture(params=[0, 4], ids=["", "restored"])
async def books(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[Books]:
    """Five payments, an hour apart, then a held one that is released, and one that is refused for lack of money. A
    restore before the fourth leaves positions out, which every report must get over."""
    async with open_books(tmp_path) as made:
        for number in range(1, 6):
            made.now_ns = START_NS + number * HOUR_NS
            if number == request.param:
                made.restored()
            payee = "0712000002" if number % 2 else "0712000003"
            assert (await made.pay(number, payee=payee, amount_minor=10_000 * number)).status_name == "ok"
        await held(made, 6)
        made.now_ns += HOUR_NS
        verdict = encode_entry(made.now_ns, transfers=pack_verdict(6, 3, b"amina", release=True))
        made.node.write(verdict)
        made.node.write(verdict)  # the same again: no new money
        await made.pay(7, amount_minor=20_000_000)
        made.node.store.checkpoint(wait=True)
        yield made


async def statement(client: Client, number: int, **span: int) -> list[ledger_pb2.StoredTransfer]:
    found, token = [], ""
    while True:
        page = await client.statement(
            ledger_pb2.GetStatementRequest(account_number=number, page_size=2, page_token=token, **span)
        )
        found += page.transfers
        token = page.next_page_token
        if not token:
            return found


async def balance_at(client: Client, number: int, time_ns: int) -> tuple[int, int]:
    """The balance, and in how many calls."""
    token, calls = "", 0
    while True:
        calls += 1
        answer = await client.balance_at(
            ledger_pb2.GetBalanceAtRequest(account_number=number, time_ns=time_ns, page_token=token)
        )
        token = answer.next_page_token
        if not token:
            return answer.balance_minor, calls


async def trial(client: Client, **span: int) -> dict[int, tuple[int, int, int, int]]:
    """Kind -> debits, credits, and those of the span."""
    rows: dict[int, list[int]] = defaultdict(lambda: [0, 0, 0, 0])
    token = ""
    while True:
        answer = await client.trial_balance(ledger_pb2.GetTrialBalanceRequest(page_token=token, **span))
        for row in answer.rows:
            assert row.ledger == 404
            sums = (row.debits_minor, row.credits_minor, row.span_debits_minor, row.span_credits_minor)
            rows[row.kind] = [have + more for have, more in zip(rows[row.kind], sums, strict=True)]
        token = answer.next_page_token
        if not token:
            return {kind: (a, b, c, d) for kind, (a, b, c, d) in rows.items()}


async def test_a_statement_of_a_span(books: Books) -> None:
    wanjiku = books.people["wanjiku"]
    async with books.client() as client:
        everything = await statement(client, wanjiku)
        times = [stored.result.timestamp_ns for stored in everything]
        assert times == sorted(times, reverse=True)
        for first in range(7):
            for last in range(first + 1, 8):
                span = (START_NS + first * HOUR_NS, START_NS + last * HOUR_NS)
                found = await statement(client, wanjiku, from_time_ns=span[0], to_time_ns=span[1])
                assert found == [one for one in everything if span[0] <= one.result.timestamp_ns < span[1]]


async def test_a_long_way_back_is_walked_in_parts(books: Books, monkeypatch: pytest.MonkeyPatch) -> None:
    """Where no day's end is stored, as in what an older program wrote today, and each call has no time left at once."""
    monkeypatch.setattr("node.service.limits.REPORT_S_MAX", 0)
    monkeypatch.setattr("node.storage.books.history_start.ENTRIES_LOOKED_AT_MAX", 0)
    wanjiku = books.people["wanjiku"]
    async with books.client() as client:
        early = await statement(client, wanjiku, to_time_ns=START_NS + HOUR_NS)
        assert [stored.transfer.narrative for stored in early] == [""]  # what she began with
        balance_minor, calls = await balance_at(client, wanjiku, START_NS + HOUR_NS)
        assert balance_minor == 1_000_000
        assert calls > 3


async def test_balances_at_any_moment_are_what_was_posted_before(books: Books) -> None:
    async with books.client() as client:
        for name, number in books.people.items():
            everything = await statement(client, number)
            for hour in range(9):
                at_ns = START_NS + hour * HOUR_NS - 1
                posted = [one for one in everything if one.result.timestamp_ns < at_ns and not one.transfer.flags & 2]
                by_hand = sum(
                    one.transfer.amount_minor * (1 if one.transfer.credit_account == number else -1) for one in posted
                )
                assert (await balance_at(client, number, at_ns))[0] == by_hand, (name, hour)


async def test_the_trial_balance_of_any_span_balances(books: Books, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.service.limits.REPORT_S_MAX", 0)  # a page for each entry
    monkeypatch.setattr("node.service.statements.trial_balance.STEP_BYTES", 1)
    async with books.client() as client:
        for first, last in ((1, 2), (2, 5), (5, 8), (1, 0)):
            to_ns = START_NS + last * HOUR_NS if last else 0
            rows = await trial(client, from_time_ns=START_NS + first * HOUR_NS, to_time_ns=to_ns)
            assert sum(row[0] for row in rows.values()) == sum(row[1] for row in rows.values()) > 0
            assert sum(row[2] for row in rows.values()) == sum(row[3] for row in rows.values()) > 0
            at_ns = to_ns or START_NS + 100 * HOUR_NS
            for kind, names in OF_KIND.items():
                balances = [(await balance_at(client, books.people[name], at_ns))[0] for name in names]
                debited, credited = rows.get(kind, (0, 0))[:2]  # nothing was posted = no row
                assert credited - debited == sum(balances)


async def test_what_was_posted_is_counted_once(books: Books) -> None:
    async with books.client() as client:
        rows = await trial(client, from_time_ns=START_NS + HOUR_NS)
        customers = rows[AccountKind.CUSTOMER]
        principal = 10_000 * (1 + 2 + 3 + 4 + 5) + 50_000
        assert customers[3] == principal
        fees = sum(rows[kind][3] for kind in (AccountKind.FEE_REVENUE, AccountKind.EXCISE_DUTY))
        assert customers[2] == principal + fees
        assert fees == 4 * 700 + 0 + 700


async def test_a_day_that_ended_is_one_answer(books: Books) -> None:
    """It was nine in the morning when the books began: days end fifteen hours later."""
    ends_ns = [START_NS + (15 + 24 * day) * HOUR_NS for day in range(4)]
    for day in range(1, 5):
        books.now_ns = START_NS + 24 * day * HOUR_NS
        assert (await books.pay(100 + day, amount_minor=10_000 * day)).status_name == "ok"
    books.node.store.checkpoint(wait=True)
    async with books.client() as client:
        for number, end_ns in enumerate(ends_ns[1:], 1):
            request = ledger_pb2.GetTrialBalanceRequest(from_time_ns=ends_ns[number - 1], to_time_ns=end_ns)
            answer = await client.trial_balance(request)
            assert not answer.next_page_token
            rows = {row.kind: row for row in answer.rows}
            customers = rows[AccountKind.CUSTOMER]
            assert customers.span_credits_minor == 10_000 * number
            people = [books.people[name] for name in OF_KIND[AccountKind.CUSTOMER]]
            held_minor = [(await balance_at(client, one, end_ns))[0] for one in people]
            assert customers.credits_minor - customers.debits_minor == sum(held_minor)
            request.ledgers.append(800)
            assert not (await client.trial_balance(request)).rows


async def test_a_report_that_a_node_of_the_release_before_began_goes_on(books: Books) -> None:
    """Its first page had the sums of now; its tokens say which entries are left, and up to which."""
    from_ns, to_ns, last = START_NS + HOUR_NS, START_NS + 4 * HOUR_NS, books.node.store.applied_position
    async with books.client() as client:
        expected, now = await trial(client, from_time_ns=from_ns, to_time_ns=to_ns), await trial(client)
        token = f"{books.node.store.position_at(from_ns)}.{last}"
        request = ledger_pb2.GetTrialBalanceRequest(from_time_ns=from_ns, to_time_ns=to_ns, page_token=token)
        left = {row.kind: row for row in (await client.trial_balance(request)).rows}
    for kind, sums in expected.items():
        row = left.get(kind, ledger_pb2.TrialBalanceRow())
        assert (now[kind][0] + row.debits_minor, now[kind][1] + row.credits_minor) == sums[:2]
        assert (row.span_debits_minor, row.span_credits_minor) == sums[2:]


async def test_a_follower_tells_what_is_past_and_sends_others_to_the_leader(books: Books) -> None:
    wanjiku, last_ns = books.people["wanjiku"], books.node.store.last_timestamp_ns
    async with books.client() as client:
        expected = [await balance_at(client, wanjiku, last_ns), await trial(client, to_time_ns=last_ns)]
        books.node.is_leader = False
        assert [await balance_at(client, wanjiku, last_ns), await trial(client, to_time_ns=last_ns)] == expected
        assert await statement(client, wanjiku, to_time_ns=last_ns)
    stub: Any
    async with books.stub(ledger_pb2_grpc.LedgerServiceStub, "amina") as stub:
        for call, request in (
            (stub.GetBalanceAt, ledger_pb2.GetBalanceAtRequest(account_number=wanjiku, time_ns=last_ns + 1)),
            (stub.GetStatement, ledger_pb2.GetStatementRequest(account_number=wanjiku)),
            (stub.GetCustomerStatement, ledger_pb2.GetCustomerStatementRequest(account_number=wanjiku)),
            (stub.GetTrialBalance, ledger_pb2.GetTrialBalanceRequest()),
        ):
            with pytest.raises(grpc.aio.AioRpcError) as refused:
                await call(request)
            assert refused.value.code() is grpc.StatusCode.UNAVAILABLE


async def test_bad_questions_are_refused(books: Books) -> None:
    async with books.client() as client:
        with pytest.raises(InvalidRequestError, match="to_time_ns"):
            await client.statement(ledger_pb2.GetStatementRequest(account_number=1, from_time_ns=5, to_time_ns=5))
        with pytest.raises(InvalidRequestError, match="from_time_ns"):
            await client.trial_balance(ledger_pb2.GetTrialBalanceRequest(from_time_ns=-1))
        with pytest.raises(InvalidRequestError, match="time_ns"):
            await client.balance_at(ledger_pb2.GetBalanceAtRequest(account_number=1))
        with pytest.raises(InvalidRequestError, match="account_number"):
            await client.balance_at(ledger_pb2.GetBalanceAtRequest(account_number=10_000, time_ns=1))
        for field, value in (("page_token", "77"), ("account_number", 10_000), ("to_time_ns", -1)):
            asked = {"account_number": books.people["wanjiku"], field: value}
            with pytest.raises(InvalidRequestError, match=field):
                await client.customer_statement(ledger_pb2.GetCustomerStatementRequest(**asked))
        for token in ("x", "1", "0.5", "6.5", "1.99999999999999", "1.2.3", "9" * 50):
            with pytest.raises(InvalidRequestError, match="page_token"):
                await client.trial_balance(ledger_pb2.GetTrialBalanceRequest(page_token=token))
        with pytest.raises(InvalidRequestError, match="page_token"):
            await client.balance_at(ledger_pb2.GetBalanceAtRequest(account_number=1, time_ns=1, page_token="77"))
