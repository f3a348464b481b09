"""LedgerService and the queue behind it, at each limit and one above."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import grpc
import pytest
from kibubu.ledger.v1 import ledger_pb2 as pb
from kibubu.ledger.v1 import ledger_pb2_grpc
from kibubu.raft.v1 import raft_pb2
from prometheus_client import CollectorRegistry

from node.ledger.columns import AccountKind
from node.ledger.commands import HANDLES_MAX, LEDGER_MAX
from node.ledger.entry import COMMANDS_BYTES_MAX
from node.ledger.records import REPLY, TRANSFER
from node.service import limits
from node.service.rpc.admission import Admission
from node.service.rpc.auth import MESSAGE_BYTES_MAX
from node.service.rpc.codec import pack_transfers
from node.service.rpc.errors import QueueFullError
from node.service.rpc.metrics import NodeMetrics
from tests.service.books import Books
from tests.service.hand_driven import HandDriven
from tests.service.limits.borders import at_most, text_of
from tests.service.one_node import raw

pytestmark = pytest.mark.timeout(300)  # the first test of a machine waits for the compiler
FIRST = 1 << 64  # above the ids that set the ledger up


@pytest.fixture
async def stub(books: Books) -> AsyncIterator[Any]:
    async with books.stub(ledger_pb2_grpc.LedgerServiceStub, "amina") as made:
        yield made


def transfers(books: Books, count: int, **more: Any) -> list[pb.Transfer]:
    more |= {"debit_account": books.people["issuance"], "credit_account": books.people["till"]}
    return [pb.Transfer(id=raw(FIRST + n), amount_minor=1, ledger=404, code=1, **more) for n in range(count)]


async def create(stub: Any, count: int = 1, first: int = FIRST, **more: Any) -> Any:
    fields = {"ledger": 404, "kind": AccountKind.TILL} | more
    accounts = [pb.NewAccount(request_id=raw(first + n), **fields) for n in range(count)]
    return await stub.CreateAccounts(pb.CreateAccountsRequest(accounts=accounts))


async def update(stub: Any, count: int = 1, first: int = 2 * FIRST, **change: Any) -> Any:
    updates = [pb.AccountUpdate(request_id=raw(first + n), account_number=1, **change) for n in range(count)]
    return await stub.UpdateAccounts(pb.UpdateAccountsRequest(updates=updates))


def statuses(response: Any) -> list[str]:
    return [result.status_name for result in response.results]


async def test_transfers_in_a_call(books: Books, stub: Any) -> None:
    most = limits.TRANSFERS_IN_CALL_MAX
    plain = await at_most(
        most, lambda n: stub.CreateTransfers(pb.CreateTransfersRequest(transfers=transfers(books, n)))
    )
    assert statuses(plain) == ["ok"] * most

    def send_packed(count: int) -> Any:
        request = pb.CreateTransfersPackedRequest(transfers=pack_transfers(transfers(books, count)))
        return stub.CreateTransfersPacked(request)

    assert len((await at_most(most, send_packed)).replies) == most * REPLY.itemsize


async def test_bytes_of_a_message(stub: Any) -> None:
    """The largest one reaches the servicer, which finds no whole records in it."""
    for above, code in ((0, grpc.StatusCode.INVALID_ARGUMENT), (1, grpc.StatusCode.RESOURCE_EXHAUSTED)):
        request = pb.CreateTransfersPackedRequest(transfers=bytes(MESSAGE_BYTES_MAX + above - 4))
        assert request.ByteSize() == MESSAGE_BYTES_MAX + above
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await stub.CreateTransfersPacked(request)
        assert caught.value.code() is code


async def test_the_longest_narrative_is_stored_whole(books: Books, stub: Any) -> None:
    def send(size: int) -> Any:
        return stub.CreateTransfers(pb.CreateTransfersRequest(transfers=transfers(books, 1, narrative=text_of(size))))

    await at_most(limits.NARRATIVE_BYTES_MAX, send)
    (stored,) = (await stub.LookupTransfers(pb.LookupTransfersRequest(ids=[raw(FIRST)]))).transfers
    assert stored.transfer.narrative == text_of(limits.NARRATIVE_BYTES_MAX)


async def test_commands_in_a_call(stub: Any) -> None:
    most, name = limits.COMMANDS_IN_CALL_MAX, text_of(limits.NAME_BYTES_MAX)
    assert statuses(await at_most(most, lambda n: create(stub, n, name=name))) == ["ok"] * most
    assert statuses(await at_most(most, lambda n: update(stub, n, set_name=name))) == ["ok"] * most


async def test_bytes_of_the_commands_in_a_call(stub: Any) -> None:
    """A message may be larger than the commands of one log entry."""

    def send(size: int) -> Any:
        rest_of_command, audit_record = 46, 219
        return update(stub, add_handle=pb.Handle(key="till", value="1" * (size - rest_of_command - audit_record)))

    assert statuses(await at_most(COMMANDS_BYTES_MAX, send)) == ["handle_value_malformed"]


async def test_bytes_of_a_name(stub: Any) -> None:
    assert statuses(await at_most(limits.NAME_BYTES_MAX, lambda n: create(stub, name=text_of(n)))) == ["ok"]
    assert statuses(await at_most(limits.NAME_BYTES_MAX, lambda n: update(stub, set_name=text_of(n)))) == ["ok"]


async def test_handles_of_an_account(stub: Any) -> None:
    handles = [pb.Handle(key="till", value=str(n)) for n in range(2 * HANDLES_MAX)]
    assert statuses(await create(stub, handles=handles[: HANDLES_MAX + 1])) == ["handles_too_many"]
    assert statuses(await create(stub, first=FIRST + 1, handles=handles[:HANDLES_MAX])) == ["ok"]
    added = [await update(stub, first=2 * FIRST + n, add_handle=one) for n, one in enumerate(handles[HANDLES_MAX:])]
    assert [statuses(one)[0] for one in added] == ["ok"] * (HANDLES_MAX - 1) + ["handles_too_many"]  # it had one


async def test_the_number_of_a_currency(stub: Any) -> None:
    assert statuses(await create(stub, ledger=LEDGER_MAX)) == ["ok"]
    assert statuses(await create(stub, first=FIRST + 1, ledger=LEDGER_MAX + 1)) == ["ledger_unknown"]


async def test_lookups_in_a_call(stub: Any) -> None:
    """Numbers and handles count together."""
    most, till = limits.LOOKUPS_IN_CALL_MAX, pb.Handle(key="till", value="123456")
    accounts = await at_most(
        most, lambda n: stub.LookupAccounts(pb.LookupAccountsRequest(account_numbers=[1] * (n - 1), handles=[till]))
    )
    found = await at_most(most, lambda n: stub.LookupTransfers(pb.LookupTransfersRequest(ids=[raw(1)] * n)))
    assert len(accounts.accounts) == len(found.transfers) == most


async def test_a_page_of_a_statement(books: Books, stub: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "REPORT_S_MAX", 3_600)
    await stub.CreateTransfers(pb.CreateTransfersRequest(transfers=transfers(books, limits.STATEMENT_PAGE_MAX + 1)))

    def page(size: int, token: str = "") -> Any:
        till = books.people["till"]
        return stub.GetStatement(pb.GetStatementRequest(account_number=till, page_size=size, page_token=token))

    first = await at_most(limits.STATEMENT_PAGE_MAX, page)
    sizes = [len(one.transfers) for one in (first, await page(0, first.next_page_token), await page(0))]
    assert sizes == [limits.STATEMENT_PAGE_MAX, 1, limits.STATEMENT_PAGE_DEFAULT]

    def for_customer(size: int, token: str = "") -> Any:
        asked = pb.GetCustomerStatementRequest(account_number=books.people["till"], page_size=size, page_token=token)
        return stub.GetCustomerStatement(asked)

    first = await at_most(limits.STATEMENT_PAGE_MAX, for_customer)
    pages = (first, await for_customer(0, first.next_page_token), await for_customer(0))
    assert [len(one.lines) for one in pages] == sizes


@pytest.mark.parametrize(
    ("queue", "one", "most"),
    [
        ("transfers", bytes(TRANSFER.itemsize), limits.QUEUED_TRANSFERS_MAX),
        ("commands", [raft_pb2.Command(request_id=raw(1))], limits.QUEUED_COMMANDS_MAX),
    ],
    ids=["transfers", "commands"],
)
async def test_what_may_wait_for_the_log(queue: str, one: Any, most: int) -> None:
    """No entry is ever applied here."""
    admission = Admission(HandDriven(), NodeMetrics(CollectorRegistry()), leader_address=lambda: "")
    calls = []
    while room := most - admission.queue_length:
        calls.append(asyncio.ensure_future(admission.submit(**{queue: one * min(room, 1_000)})))
        await asyncio.sleep(0)
        assert not calls[-1].done()
    with pytest.raises(QueueFullError):
        await admission.submit(**{queue: one})
    for call in calls:
        call.cancel()
