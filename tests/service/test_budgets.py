"""Budgets for each kind of payment that use no clock, so that none can become more expensive unnoticed.

If a change needs more, measure it with `kibubu bench --mix` before you raise a number here.
"""

import asyncio
import sys
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest
from kibubu.business.v1 import callbacks_pb2, operations_pb2
from kibubu.payments.v1 import payments_pb2 as p
from kibubu.raft.v1 import raft_pb2
from kibubu.rails.v1 import rails_pb2

import node
from node.ledger.columns import AccountKind
from node.ledger.entry import decode_entry
from node.outputs.callbacks.dispatch import Dispatcher
from node.products.rails import orders, terms
from node.products.rails.jobs.claims import Claims
from node.products.rails.jobs.engine import OutgoingEngine
from node.products.rails.jobs.reports import Reports
from node.service.accounts.sub_accounts import opening
from tests.service.one_node import PIN
from tests.service.outputs.callbacks.office import URL, put_key
from tests.service.products.overdraft.lending import Lending
from tests.service.products.rails.exchange import PLAN
from tests.service.products.savings.bank import offer

pytestmark = pytest.mark.timeout(300)  # the first payment of a machine waits for the compiler
COUNT, NODE = 40, str(Path(node.__file__).parent)
# Log entries and commands for COUNT payments together. Then the most calls of the node's Python functions for each
# payment: on the leader, including applying, and on the follower that serves the SMS outbox and the console's index.
BUDGETS = {
    "send": (1, 0, 42, 24),
    "till": (1, 0, 58, 24),
    "bill": (1, 0, 59, 24),
    "cash-out": (1, 0, 55, 29),
    "cash-in": (1, 0, 68, 30),
    "save": (1, 0, 52, 31),
    "overdraft": (1, 0, 62, 52),
    "airtime": (4, 3, 106, 42),
    "request": (4, 9, 385, 50),
}
RECORDS_MAX = 165  # A command can write many records. Requests to pay write the most.


class Platform:
    def __init__(self, folder):
        self.lending = Lending.begin(folder)
        self.bank, self.town = self.lending.bank, self.lending.town
        self.town.node.encrypt()
        offer(self.town.node)
        self.town.node.account("system", "KES/partner-alpha", kind=AccountKind.AIRTIME, flags=0)
        self.town.document("rails", terms.check_document("", PLAN.encode()), PLAN.encode())
        self.bank.leader.view.order_makers[p.PAYMENT_KIND_BUY_AIRTIME] = orders.buy_airtime
        self.engine, self.claims, self.reports = map(self.bank.business.parts.shared, (OutgoingEngine, Claims, Reports))
        self.credential = put_key(self.town.node, "shop", [self.bank.shop.account])
        self.callbacks = Dispatcher(self.bank.business.callbacks._shared, self.town.node.term)

    async def prepare(self, kind):
        bank = self.bank
        if kind == "overdraft":
            return self.lending.confirmed(await self.lending.borrower(), 50_000)
        payer, agent = self.town.parties([AccountKind.CUSTOMER, AccountKind.AGENT], shillings=1_000)
        self.town.commands([opening(bank.store, payer.account, AccountKind.SAVINGS, "Savings")])
        fields = {
            "send": {},
            "till": {"kind": p.PAYMENT_KIND_PAY_TILL, "payee": bank.shop.number},
            "bill": {"kind": p.PAYMENT_KIND_PAY_BILL, "payee": bank.biller.number, "reference": "A1"},
            "cash-out": {"kind": p.PAYMENT_KIND_CASH_OUT, "payee": agent.number},
            "cash-in": {"kind": p.PAYMENT_KIND_CASH_IN, "payee": payer.phone},
            "save": {"kind": p.PAYMENT_KIND_SAVE, "payee": ""},
            "airtime": {"kind": p.PAYMENT_KIND_BUY_AIRTIME, "payee": payer.phone},
            "request": {"kind": p.PAYMENT_KIND_PAY_REQUEST, "payee": ""},
        }
        return bank.payment(agent if kind == "cash-in" else payer, **fields[kind])

    async def pay(self, kind, payments):
        if kind == "request":
            await self.request(payments)
        paid = await self.bank.call("MakePayments", payments=[{"payment": one, "pin": PIN} for one in payments])
        assert all(one.outcome.receipt for one in paid.items), paid.items[0]
        if kind == "airtime":
            await self.deliver(payments)
        elif kind == "request":
            await self.call_back()

    async def deliver(self, payments):
        await self.claims.claim([rails_pb2.Capacity(partner="alpha", sends_max=COUNT)])
        for outcome in (rails_pb2.OUTCOME_ACCEPTED, rails_pb2.OUTCOME_SETTLED):
            usual = {"partner": "alpha", "outcome": outcome, "discount_minor": 100}
            await self.reports.report([rails_pb2.Report(payment_id=one.payment_id, **usual) for one in payments])
        assert not self.engine.schedule.entries

    async def request(self, payments):
        pay = {"payee": {"kind": "till", "number": self.bank.shop.number}, "amount_minor": 50_000, "currency": "KES"}
        answers = await self.bank.business.operations.submit_all([
            operations_pb2.Submission(
                credential=self.credential, idempotency_key=one.payment_id.hex(), callback_url=URL,
                order={"pay": pay | {"payer": {"kind": "msisdn", "number": one.payer_msisdn}}},
            )
            for one in payments
        ])  # fmt: skip
        for payment, answer in zip(payments, answers, strict=True):
            payment.original_payment_id = answer.operation.operation_id

    async def call_back(self):
        await self.bank.business.operations.writer.settle()
        self.callbacks.poll()
        delivered = 0
        while parcels := self.callbacks.claim(COUNT, COUNT).parcels[:]:
            delivered += len(parcels)
            for parcel in parcels:
                attempt = {"method": "POST", "url": URL, "status": 200, "body": b"{}"}
                self.callbacks.report(callbacks_pb2.Report(ticket=parcel.ticket, attempt=attempt))
        await self.callbacks.flush()
        assert delivered == COUNT


@contextmanager
def counting():
    calls = []
    sys.setprofile(
        lambda frame, event, _: event == "call" and frame.f_code.co_filename.startswith(NODE) and calls.append(1)
    )
    try:
        yield calls
    finally:
        sys.setprofile(None)


@pytest.mark.parametrize("kind", BUDGETS)
async def test_payment_stays_within_its_entries_records_and_calls(tmp_path, kind):
    platform = Platform(tmp_path)
    store, writing = platform.bank.store, asyncio.create_task(platform.callbacks.writer.run())
    for _ in ("warm-up", "counted"):
        payments = [await platform.prepare(kind) for _ in range(COUNT)]
        await platform.engine.poll()
        platform.callbacks.poll()
        first = store.applied_position + 1
        with counting() as on_leader:
            await platform.pay(kind, payments)
        with counting() as on_follower:
            read = partial(platform.bank.feed.read, first, 0, store.applied_position, payments=True, notices=True)
            pages = read(transfers=False, in_columns=True), read(transfers=True, brief=True, all_brief=True)
        assert all(page.position > store.applied_position for page in pages)
        assert len(pages[1].content.brief_payments.position) >= COUNT
    entries = [decode_entry(one.entry) for one in store.export(first, store.applied_position, 1 << 30)]
    commands = [command for one in entries for command in raft_pb2.Commands.FromString(one.commands).commands]
    writing.cancel()
    platform.bank.close()
    spent = len(entries), len(commands), len(on_leader) / COUNT, len(on_follower) / COUNT
    assert all(one <= most for one, most in zip(spent, BUDGETS[kind], strict=True)), (kind, spent)
    assert sum(len(one.put_documents.keys) or 1 for one in commands) <= RECORDS_MAX


async def test_the_feed_builds_refusals_within_the_budget_of_accepted_payments(tmp_path):
    platform = Platform(tmp_path)
    bank, payments = platform.bank, [await platform.prepare("airtime") for _ in range(COUNT)]
    platform.engine.routes.backlogs[terms.partner_account(bank.store, "KES", "alpha")] = terms.BACKLOG_MAX_DEFAULT
    first = bank.store.applied_position + 1
    await bank.call("MakePayments", payments=[{"payment": one, "pin": PIN} for one in payments])
    read = partial(bank.feed.read, first, 0, bank.store.applied_position, payments=True, notices=True)
    with counting() as calls:
        pages = read(transfers=False, in_columns=True), read(transfers=True, brief=True, all_brief=True)
    bank.close()
    for page in pages:
        assert [one.payment.outcome.status_name for one in page.events] == ["provider_refused"] * COUNT
    assert len(calls) / COUNT <= BUDGETS["airtime"][-1]
