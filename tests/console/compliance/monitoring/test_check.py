"""Monitoring of a real ledger's feed, with its state and alerts in the console's database."""

from contextlib import closing
from datetime import date

import pytest
import sqlalchemy as sa
from kibubu.feed.v1.feed_pb2 import FollowResponse

from console.compliance.cases.alerts import alerts_of
from console.compliance.monitoring.check import TransactionMonitoring
from console.compliance.monitoring.thresholds import Thresholds, ThresholdVersion, add_version
from console.compliance.worker import Worker
from console.database.tables.compliance import cases
from console.index.tables import place_of
from console.records import Records
from node.ledger.columns import AccountKind
from node.products.compliance.servicer import account_owners
from node.products.customers.public import CustomerStates
from tests.console.index.watched import Watched
from tests.service.one_node import START_NS
from tests.service.products.customers.counter import OTHER_PHONE, OWN_PIN, PHONE, Counter

pytestmark = pytest.mark.timeout(400)  # the first payment of a machine waits for the compiler
# Every payment of KES 1,200, which is what the test town pays, is close to the limit. The second raises an alert.
EAGER = Thresholds(structuring_limit_minor=120_000, structuring_payments=2, structuring_total_minor=1)


@pytest.fixture
async def town(tmp_path):
    made = Watched(tmp_path)
    yield made
    made.node.store.close()


async def started(town, records):
    class Local(TransactionMonitoring):
        async def owners_of(self, numbers, position):
            return account_owners(CustomerStates(town.leader().view), numbers)

    check = Local(Worker(records, None, (), time_ns=lambda: START_NS))
    await check.start()
    return check


async def monitor(town, records, pages):
    """Check pages as a worker does after a restart."""
    if write := await (await started(town, records)).prepare(pages):
        with records.transaction() as db:
            write(db)


def alerts(records):
    with records.reading() as db:
        return [one.alert for number in db.scalars(sa.select(cases.c.number)).all() for one in alerts_of(db, number)]


def eager(records):
    with records.transaction() as db:
        add_version(db, ThresholdVersion("KES", date.min, EAGER))
    return records


@pytest.mark.parametrize(
    ("way", "to", "circumstance", "counts"),
    [
        ("send", "customer", "paid", True), ("send", "customer", "released", True),
        ("send", "customer", "refused", False), ("send", "customer", "expired", False),
        ("send", "customer", "again", True), ("pay a bank account", "customer", "paid", True),
        ("send abroad", "customer", "paid", True), ("take cash", "agent", "paid", True),
        ("save", "customer", "paid", False), ("give back", "customer", "paid", False),
        ("an operator's reversal", "customer", "paid", False), ("refund of a till", "customer", "paid", False),
    ],
)  # fmt: skip
async def test_a_payment_counts_once_if_its_money_has_moved_and_stayed(
    town, tmp_path, copy_tables, way, to, circumstance, counts
):
    await town.play(way, to, circumstance)
    first = next(one for one in town.events() if one.HasField("payment"))
    (friend,) = town.parties([AccountKind.CUSTOMER])
    last = type(first)(position=10**6, timestamp_ns=town.node.store.last_timestamp_ns)
    last.payment.MergeFrom(type(first.payment)(
        state="PAYMENT_STATE_DONE", payer_account=first.payment.payer_account, payee_account=friend.account,
        payment={"kind": "PAYMENT_KIND_SEND_MONEY", "amount_minor": 120_000, "currency": "KES"},
    ))  # fmt: skip
    copy_tables(tmp_path / "data")
    with closing(eager(Records(tmp_path / "data"))) as records:
        await monitor(town, records, [*town.pages(), FollowResponse(events=[last])])
        places = place_of(first.position, first.offset), place_of(last.position, 0)
        assert [one.places for one in alerts(records)] == [places] * counts


async def test_sums_survive_a_restart_and_a_restore_removes_the_lost_payments(town, records):
    eager(records)
    await town.play("send")
    (event,) = (one for one in town.events() if one.HasField("payment"))

    async def pay_at(position):
        event.position = position
        await monitor(town, records, [FollowResponse(events=[event])])

    await pay_at(100)
    check = await started(town, records)
    with records.transaction() as db:
        check.forget_from(db, 100)
    await pay_at(101)
    assert not alerts(records)
    await pay_at(102)
    assert {one.places for one in alerts(records)} == {(place_of(101, 0), place_of(102, 0))}


async def test_accounts_with_the_same_id_have_one_owner_and_their_own_limits(town):
    counter = Counter(town)
    await counter.register(agent_msisdn="", agent_pin="")
    assert await counter.set_pin(await counter.show_id(), OWN_PIN) == "ok"
    typed, shown = counter.account(PHONE), await counter.join(msisdn=OTHER_PHONE)
    other = await counter.join("34567890", "254722000003")
    agent, fees = counter.agent.account, town.system("airtime")
    found = account_owners(CustomerStates(counter.leader.view), [typed, shown, other, agent, fees, 10**9])
    assert [(one.account_number, one.owner_account, one.payment_limit_minor) for one in found] == [
        (typed, typed, 5_000_00), (shown, typed, 250_000_00), (other, other, 250_000_00), (agent, agent, 0),
    ]  # fmt: skip
