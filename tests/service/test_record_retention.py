"""Outgoing and incoming payments, operations and callbacks work as before once their records are archived."""

import asyncio
from unittest.mock import patch

from kibubu.business.v1 import callbacks_pb2, operations_pb2
from kibubu.rails.v1 import rails_pb2

from node.outputs.callbacks import dispatch
from node.products.rails.jobs.crediting import COMMIT_WAIT_NS, INCOMING_JOB, IncomingPayments
from node.products.rails.records import incoming
from node.service.accounts.status import is_blocked
from node.service.records.record_type import RETENTIONS
from node.service.supervision import Jobs
from node.storage.archive.catalog import ArchiveError
from node.storage.books.documents import ArchivedDocument
from tests.service.products.fraud_reports.hotline import ANALYST, TAKEOVER, Hotline
from tests.service.products.fraud_reports.test_reserved import renew
from tests.service.products.rails.exchange import FUNDS_MINOR
from tests.service.products.rails.hub import AMOUNT_MINOR, Hub
from tests.service.products.rails.test_incoming import allocate
from tests.service.products.rails.test_take_backs import PROVISIONAL, Scheme
from tests.service.street import Context
from tests.service.test_budgets import COUNT, Platform
from tests.storage.archive.moved import assert_proven, move


def archive(node):
    store = node.store
    before = [store.documents(kind) for kind in RETENTIONS]
    node.write(b"")
    move(store)
    assert [store.documents(kind) for kind in RETENTIONS] == before


def archived(store, kind):
    keys = [one.key for one in store.documents(kind)]
    with store.database.snapshot() as snapshot:
        return sum(isinstance(next(snapshot.document_versions(kind, key)), ArchivedDocument) for key in keys)


async def test_archived_purchase_is_not_sent_again_and_can_still_be_reversed(tmp_path):
    platform = Platform(tmp_path)
    await platform.pay("airtime", payments := [await platform.prepare("airtime")])
    archive(platform.town.node)
    assert archived(platform.bank.store, "outgoing-payment") == 1
    platform.town.node.term += 1
    assert await platform.claims.claim([rails_pb2.Capacity(partner="alpha", sends_max=9)]) == ([], [])
    late = rails_pb2.Report(payment_id=payments[0].payment_id, partner="alpha", outcome=rails_pb2.OUTCOME_REVERSED)
    (standing,) = await platform.reports.report([late])
    assert standing.follow_up.is_refunded
    platform.bank.close()


async def test_archived_operations_are_listed_and_recognised_and_their_callbacks_can_be_resent(tmp_path):
    platform = Platform(tmp_path)
    store, writing = platform.bank.store, asyncio.create_task(platform.callbacks.writer.run())
    await platform.request(payments := [await platform.prepare("request") for _ in range(COUNT)])
    archive(platform.town.node)
    assert archived(store, "operation") == 0
    await platform.pay("request", payments)
    archive(platform.town.node)
    assert (archived(store, "operation"), archived(store, "callback")) == (COUNT, COUNT)
    position = store.applied_position
    await platform.request(payments)
    assert store.applied_position == position
    callbacks, own = platform.bank.business.callbacks, {"credential": platform.credential}
    callbacks._dispatch = platform.callbacks
    listed = await callbacks.servicer.ListDeliveries(callbacks_pb2.ListDeliveriesRequest(**own), Context())
    assert [one.attempts for one in listed.deliveries] == [1] * COUNT
    await callbacks.servicer.ResendDeliveries(callbacks_pb2.ResendDeliveriesRequest(**own), Context())
    with patch.object(dispatch.operations, "read", side_effect=ArchiveError("a file is missing")):
        assert platform.callbacks.claim(1, 1).parcels[:] == []
    assert platform.callbacks.claim(1, 1).parcels[0].event.operation.state == operations_pb2.STATE_COMPLETED
    assert_proven(store)
    writing.cancel()
    platform.bank.close()


async def test_archived_incoming_payment_is_not_credited_again_and_can_leave_suspense(node):
    hub = Hub(node)
    node.put_rules()
    first = await hub.receive()
    await hub.receive(reference="REF-2", payee="0799000000", may_refuse=False)
    archive(node)
    assert archived(node.store, "incoming-payment") == 2
    hub.new_leader()
    again = await hub.receive()
    assert (again.is_repeat, again.receipt) == (True, first.receipt)
    (waiting,) = await hub.in_suspense()
    await hub.approve(await allocate(hub, waiting, "otieno"))
    assert hub.available("otieno") == FUNDS_MINOR + 2 * AMOUNT_MINOR


def lose_archive(store):
    for path in (reader := store.database.archive).folder.glob("*.parquet"):
        path.unlink()
    for cache in (reader._kept_group, reader._kept_batch, store.database._writes_at):
        cache.cache_clear()


async def test_overdue_credit_is_queued_although_the_archive_lacks_another_in_review(node):
    hub = Scheme(node)
    node.put_rules()
    await hub.receive(**PROVISIONAL)
    await hub.poll(COMMIT_WAIT_NS)
    archive(node)
    lose_archive(node.store)
    await hub.receive(reference="REF-2", **PROVISIONAL)
    for _ in range(2):
        await hub.poll(COMMIT_WAIT_NS)
    assert len([*incoming.open_reviews(node.store)]) == 2
    assert hub.leader.view.cached(Jobs)[INCOMING_JOB].failures == 1


async def test_incoming_payment_whose_credit_cannot_be_read_is_set_aside(node):
    hub = Scheme(node)
    for reference in "AB":
        await hub.receive(reference=reference, **PROVISIONAL)
    with patch.object(IncomingPayments, "_finish", side_effect=ArchiveError("a file is missing")) as finish:
        for _ in range(2):
            await hub.poll(COMMIT_WAIT_NS)
    assert finish.call_count == len(hub.leader.view.cached(Jobs)[INCOMING_JOB].described().set_aside) == 2


async def test_fraud_report_secures_a_wallet_although_the_archive_lacks_an_earlier_report(tmp_path):
    bank = Hotline(tmp_path)
    await bank.send(bank.me, bank.mule, 5_000)
    await bank.report()
    await bank.judge("REJECTED")
    archive(bank.node)
    lose_archive(bank.store)
    bank.new_people()
    await bank.send(bank.me, bank.mule, 6_000)
    assert (await bank.report(kind=TAKEOVER, since_s=600)).held_minor == 6_000
    assert is_blocked(bank.store, bank.me.account)
    assert [one.number for one in (await bank.call("ListFraudReports", ANALYST)).reports] == [2]
    bank.close()


async def test_freed_money_is_held_although_the_archive_lacks_an_earlier_report(tmp_path):
    bank = Hotline(tmp_path)
    await bank.send(bank.me, bank.mule, 5_000)
    await bank.report()
    await bank.judge("REJECTED")
    archive(bank.node)
    lose_archive(bank.store)
    bank.new_people()
    await bank.propose(receipt := await bank.send(bank.me, bank.mule, 6_000))
    assert (await bank.report(kind=TAKEOVER, since_s=600)).held_minor == 0
    await bank.decide(receipt, verdict="VERDICT_REFUSE")
    await renew(bank)
    assert bank.held(bank.mule) == [6_000]
    assert bank.leader.view.cached(Jobs)["fraud-holds"].described().set_aside == ["report 1"]
    bank.close()
