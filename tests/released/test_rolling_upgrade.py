"""A cluster of release 0.3.0 is upgraded in the manual's order, under the benchmark's mix of payments."""

import asyncio
import itertools
import math
import os
import socket
import tomllib
from collections import Counter, defaultdict
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from functools import partial
from types import SimpleNamespace

import aiohttp
import pytest
import tomli_w
from kibubu.payments.v1 import payments_pb2 as pb
from kibubu.rails.v1 import rails_pb2

from cluster.bench.api.businesses import open_shop, url_of
from cluster.bench.api.journeys import checked_journeys
from cluster.bench.load import ArrivalSchedule, CallLoad, Payers
from cluster.bench.mix import Customers, drain, provider_requests
from cluster.bench.run import check_books
from cluster.clients import operator_client
from cluster.operations import documents
from cluster.setup import config_files, edges
from cluster.setup.demo import DEMO_PIN
from connectors.simulator import __main__ as partners
from connectors.simulator.bank import Bank
from connectors.simulator.network import Network
from kibubu_client import Client, TlsFiles
from kibubu_shared.admin.layout import (
    API,
    CONNECTORS,
    EDGE,
    FRAUD,
    LOOPBACK,
    NODE_IDS,
    OPERATOR,
    REVIEW,
    SIMULATOR,
    SMS,
)
from kibubu_shared.admin.nodes import processes
from kibubu_shared.process.tasks import cancel_all
from node.ledger.ruleset import NEWEST, SAFEGUARDS
from tests.released.mixed_cluster import WAIT_S_MAX, cluster_of_release
from tests.released.open_items import AMOUNT_MINOR, INSTALMENTS, LOCK_DAYS, UNSERVED, OpenItems, Wallets, settles

pytestmark = [
    pytest.mark.skipif(not os.environ.get("KIBUBU_ROLLING_UPGRADE"), reason="set KIBUBU_ROLLING_UPGRADE=1"),
    pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(1_200),
]  # fmt: skip
CUSTOMERS, CALLERS, MIX_PER_S, OTHERS_PER_S, STEADY_S = 400, 64, 20, 2, 3
SERVICES = (FRAUD, EDGE, SMS, REVIEW, API, CONNECTORS)


class Traffic(Wallets):
    """The mix, and beside it the payments that it lacks: by USSD, and to and from billers, banks and other wallets."""

    def __init__(self, cluster, operator, edge, customers, journeys, http):
        super().__init__(cluster, operator, edge, "254715000", sender=100_000_000, receiver=0)
        self._customers, self._journeys, self._http = customers, journeys, http
        # A production proxy sends requests to another edge or connector while one restarts. Here they wait.
        self.entrances = defaultdict(asyncio.Lock)
        self._others = itertools.cycle((self._dial, self._pay_partner, self._dial, self._receive))
        self._institutions = itertools.cycle((
            (pb.PAYMENT_KIND_PAY_UTILITY, "water", "10000000001", 0),
            (pb.PAYMENT_KIND_SEND_TO_BANK, "bank", "1000000001", 1_300),
            (pb.PAYMENT_KIND_SEND_TO_WALLET, "wallet", "254770000001", 500),
        ))  # fmt: skip
        self._sources, self._turns = itertools.cycle(("bank", "wallets")), itertools.count()
        self.paid = self.orders = self._sent_minor = self._received_minor = 0
        self.answers = []

    @asynccontextmanager
    async def paying(self, step):
        """Pay before, during and after the block, and assert that every payment succeeds."""
        schedules = ArrivalSchedule(math.inf, MIX_PER_S), ArrivalSchedule(math.inf, OTHERS_PER_S)
        loads = CallLoad(self._pay_mix, CALLERS), CallLoad(lambda _: next(self._others)(), 2 * OTHERS_PER_S)
        running = asyncio.gather(*map(CallLoad.follow, loads, schedules, strict=True))
        try:
            await asyncio.sleep(STEADY_S)
            yield
            await asyncio.sleep(STEADY_S)
        finally:
            for schedule in schedules:
                schedule.end_s = 0
            tallies = await asyncio.wait_for(running, WAIT_S_MAX)
        self.paid += (paid := sum(one.done for one in tallies))
        print(f"{step}: {paid} payments, and at most {tallies[0].silence_s:.1f} s without an answer")
        assert paid
        assert not sum((one.others for one in tallies), Counter()), f"payments failed during {step!r}"

    async def _pay_mix(self, failed):
        return await self._customers.pay(SimpleNamespace(pay=self._pay), SimpleNamespace(one=self._request), failed)

    async def _pay(self, request):
        self.answers.append((request, outcome := await self.edge.pay(request)))
        return outcome

    async def _request(self):
        async with self.entrances[API]:
            return await self._journeys.one()

    async def _post(self, entrance, url, **form):
        async with self.entrances[entrance], self._http.post(url, data=form) as response:
            assert response.ok, await response.text()
            return await response.text()

    async def _dial(self):
        turn = next(self._turns)
        screen = await self._post(
            EDGE, f"http://{self.cluster.new.edge_address}/ussd/africastalking", sessionId=f"s{turn}",
            serviceCode=config_files.SERVICE_CODE, phoneNumber=f"+{self.phones['sender']}",
            text=f"1*0{self.phones['receiver'][3:]}*{101 + turn}*{DEMO_PIN}",
        )  # fmt: skip
        assert screen.startswith("END Sent"), screen
        self._received_minor += (101 + turn) * 100
        self._sent_minor += (101 + turn) * 100 + 700
        return 1

    async def _pay_partner(self):
        kind, institution, payee, fee_minor = next(self._institutions)
        async with self.entrances[CONNECTORS]:
            await self.pay("sender", kind, AMOUNT_MINOR, institution=institution, payee=payee)
        self._sent_minor += AMOUNT_MINOR + fee_minor
        self.orders += institution != "wallet"
        return 1

    async def _receive(self):
        url = f"http://{self.cluster.new.simulator_address}/{next(self._sources)}/send"
        await self._post(CONNECTORS, url, to=self.phones["receiver"], amount=str(AMOUNT_MINOR // 100))
        self._received_minor += AMOUNT_MINOR
        return 1

    async def check_balances(self):
        await self.holds("sender", 100_000_000 - self._sent_minor)
        await self.holds("receiver", self._received_minor)

    async def check_retries(self):
        """Assert that this version answers a retry of each payment of the mix with its first receipt."""
        for at in range(0, len(self.answers), CALLERS):
            requests, first = zip(*self.answers[at : at + CALLERS], strict=True)
            again = await asyncio.gather(*map(self.edge.pay, requests))
            assert [(one.receipt, one.duplicate) for one in again] == [(one.receipt, True) for one in first]


@contextmanager
def edited_partners(layout):
    connector = tomllib.loads(layout.config_file(CONNECTORS).read_text())
    yield connector["partners"]
    layout.config_file(CONNECTORS).write_text(tomli_w.dumps(connector))


async def start_partners(cluster, stack, monkeypatch):
    """Run the simulator in this process, where the test can finish its orders. Return its network."""
    layout, made = cluster.old, asyncio.get_running_loop().create_future()
    processes.stop(layout.pid_file(SIMULATOR))

    async def post_as_bank(post, body):
        """A leader of 0.3.0 that hands over has the bank repeat a message, as the bank's protocol provides."""
        answer = await post(body)
        return await post(body) if answer.status == 503 and cluster.has_old_nodes else answer

    monkeypatch.setattr(partners, "Bank", lambda orders, post: Bank(orders, partial(post_as_bank, post)))
    monkeypatch.setattr(partners, "Network", lambda *given: made.set_result(Network(*given)) or made.result())
    monkeypatch.setattr(partners, "Wallets", partial(partners.Wallets, clock_ns=cluster.time_ns))
    file = partners.load_config(layout.config_file(SIMULATOR)).file
    stack.push_async_callback(cancel_all, [asyncio.create_task(partners.serve(file, file.secret_file.read_text()))])
    with edited_partners(layout) as tables:
        del tables[UNSERVED]
    await asyncio.to_thread(cluster.restart, layout, CONNECTORS)
    return await made


async def upgrade(cluster, traffic, items):
    """Follow docs/operate/hosts/upgrade.md. A night passes before each step, so every mix of releases has one."""

    @asynccontextmanager
    async def next_day(step):
        async def open_payments():
            return (await items.ask(rails_pb2.ListOutgoingPaymentsRequest())).total

        await settles(open_payments, items.partner_payments, "the open partner payments")
        cluster.pass_days(1)
        await items.check_day()  # The nodes take a second to agree on the date, so the payments start afterwards.
        await items.check_partner_states()
        async with traffic.paying(step):
            yield
        await traffic.check_balances()

    async def pass_the_lead(nodes):
        for node in nodes:
            await asyncio.to_thread(cluster.hand_lead_to, node)
            await asyncio.sleep(1)

    first = NODE_IDS[0]
    async with next_day("upgrade the first node"):
        assert cluster.running_release() == {*NODE_IDS, *SERVICES}
        await asyncio.to_thread(cluster.restart_nodes, cluster.new, [first])
        await pass_the_lead((first, NODE_IDS[1]) * 2 + (first,))
    async with next_day("roll back"):
        assert await asyncio.to_thread(cluster.rules) == {SAFEGUARDS}
        await asyncio.to_thread(cluster.restart_nodes, cluster.old, [first])
    async with next_day("upgrade all nodes"):
        await asyncio.to_thread(cluster.restart_nodes, cluster.new, NODE_IDS)
        await settles(lambda: asyncio.to_thread(cluster.rules), {NEWEST}, "the rules")
        cluster.has_old_nodes = False
        await pass_the_lead(NODE_IDS * 2)
    async with next_day("upgrade the configuration and the other services"):
        assert cluster.running_release() == {*SERVICES}
        await asyncio.to_thread(write_configuration, cluster.new)
        await asyncio.to_thread(cluster.restart_nodes, cluster.new, NODE_IDS)
        for name in SERVICES:
            async with traffic.entrances[name]:
                await asyncio.to_thread(cluster.restart, cluster.new, name)
    assert not cluster.running_release()


def write_configuration(layout):
    config_files.prepare(layout)
    edges.prepare_api_edge(layout, with_sandbox=True)
    edges.prepare_simulator(layout)
    with edited_partners(layout) as tables:
        tables["africastalking"]["bare_failed_is_final"] = True  # as in the release's demo


async def run(cluster, monkeypatch):
    layout, caller = cluster.new, cluster.caller
    cluster.pass_days(1)
    documents.change_fraud_mode(caller, documents.WATCH, OPERATOR)  # A challenge would not be the upgrade's failure.
    customers = Customers(caller, CUSTOMERS)
    tls = TlsFiles(*(layout.certificates / name for name in ("ca.crt", "edge-edge.crt", "edge-edge.key")))
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        network = await start_partners(cluster, stack, monkeypatch)
        operator, edge = await enter(operator_client(layout)), await enter(Client(layout.api_addresses, tls))
        http = await enter(aiohttp.ClientSession(connector=aiohttp.TCPConnector(force_close=True)))
        listener = stack.enter_context(socket.create_server((LOOPBACK, 0)))
        shops, shoppers = [open_shop(caller, "910001", url_of(listener))], Payers(customers.shoppers)
        journeys = await enter(
            checked_journeys(layout.api_edge_address, operator, shops, [listener], shoppers, 0, edge)
        )
        traffic, items = Traffic(cluster, operator, edge, customers, journeys, http), OpenItems(cluster, operator, edge)
        await customers.open_products(operator, edge)
        await items.open()

        await upgrade(cluster, traffic, items)

        await items.finish_partner_payments(network)
        await items.repay("debtor")
        await drain(layout)
        await traffic.check_retries()
        assert await customers.debited_minor(operator) == customers.confirmed_minor
        orders = customers.airtime_purchases + traffic.orders + items.partner_payments
        assert await asyncio.to_thread(provider_requests, layout) == orders
        texts = layout.sms_file.read_text()
        assert not [one.receipt for _, one in traffic.answers if one.receipt not in texts], "receipts without an SMS"
        for days in (1, LOCK_DAYS - INSTALMENTS - 1, 1):
            cluster.pass_days(days)
            await items.check_day()
        await items.repay("defaulter")
        await items.withdraw_savings()
    check_books(layout, caller, print)
    assert not [line for name in (*NODE_IDS, *SERVICES) for line in cluster.errors(name)]
    print(f"{traffic.paid} payments in all")


def test_upgrade_loses_nothing_and_fails_no_payment(tmp_path, monkeypatch):
    with cluster_of_release(tmp_path) as cluster:
        asyncio.run(run(cluster, monkeypatch))


def test_fault_planted_in_the_new_nodes_is_found(tmp_path, monkeypatch):
    is_found = pytest.raises(AssertionError, match="the debtor's debt: 1, not 0")
    with cluster_of_release(tmp_path, "repayment_leaves_a_cent") as cluster, is_found:
        asyncio.run(run(cluster, monkeypatch))
