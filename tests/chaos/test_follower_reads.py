"""On a real cluster, followers answer a session's reads. A follower that lags, is cut off, hangs or dies causes no
wrong payment and no false "nothing was paid"."""

from __future__ import annotations

import contextlib
import itertools
from collections import Counter

import httpx
import pytest
from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc
from prometheus_client.parser import text_string_to_metric_families

from cluster.chaos.scenarios import forbidden
from cluster.chaos.testbed import open_testbed
from cluster.operations import lifecycle
from cluster.operations.accounts import find_account
from cluster.setup import demo
from cluster.setup.demo import DEMO_PIN, DemoAccount
from kibubu_shared.admin.calls import operator_caller
from kibubu_shared.admin.ids import new_id
from kibubu_shared.admin.layout import NODE_IDS, Layout
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import find_leader
from kibubu_shared.admin.vocabulary import AccountKind
from tests.cluster.phone import dial_now, pay, wait_for
from ussd_edge.menu import texts

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(400)]
_NUMBERS = itertools.count(254_714_000_000)
_NO_NETWORK = forbidden(("hub",))
needs_network = pytest.mark.skipif(bool(_NO_NETWORK), reason="; ".join(_NO_NETWORK))


class Cluster:
    def __init__(self, testbed, operator):
        self.layout, self.network, self.operator = testbed.layout, testbed.network, operator
        self._http = httpx.Client(trust_env=False)

    def customer(self, name, opening_minor=1_000_000):
        """Return the phone number and the account."""
        msisdn = str(next(_NUMBERS))
        account = DemoAccount(name, "msisdn", msisdn, AccountKind.CUSTOMER, pin=DEMO_PIN, opening_minor=opening_minor)
        return msisdn, demo.create_accounts(self.operator, [account])[msisdn]

    def move_number(self, msisdn, old, new):
        handle = ledger_pb2.Handle(key="msisdn", value=msisdn)
        updates = [
            ledger_pb2.AccountUpdate(request_id=new_id(), account_number=old, remove_handle=handle),
            ledger_pb2.AccountUpdate(request_id=new_id(), account_number=new, add_handle=handle),
        ]
        request = ledger_pb2.UpdateAccountsRequest(updates=updates)
        response = self.operator.leader(lambda c: ledger_pb2_grpc.LedgerServiceStub(c).UpdateAccounts, request)
        assert [one.status for one in response.results] == [0, 0]

    def credited_minor(self, account):
        request = ledger_pb2.LookupAccountsRequest(account_numbers=[account])
        (found,) = self.operator.leader(lambda c: ledger_pb2_grpc.LedgerServiceStub(c).LookupAccounts, request).accounts
        return found.credits_posted_minor + found.credits_pending_minor

    def walk(self, msisdn, session, *inputs):
        """Dial, enter each input in its own request, and return the last screen."""
        return [dial_now(self.layout, msisdn, "*".join(inputs[:count]), session) for count in range(len(inputs) + 1)][
            -1
        ]

    def calls(self):
        found = Counter()
        for node in NODE_IDS:
            page = self._http.get(f"http://{self.layout.metrics_address(node)}/metrics").text
            for metric in text_string_to_metric_families(page):
                for one in metric.samples:
                    if one.name == "kibubu_calls_total" and one.labels["method"] != "ListInstitutions":  # on a timer
                        found[node, one.labels["method"]] += int(one.value)
        return found

    def reading_follower(self):
        """Wait until a follower answers the edge's reads, and return it."""
        found, (msisdn, _) = [], self.customer("Probe")

        def is_served():
            before = self.calls()
            self.walk(msisdn, f"probe{next(_NUMBERS)}")
            nodes = {node for node, method in self.calls() - before if method == "ScreenRead"}
            found[:] = nodes - {find_leader(self.operator, self.layout)}
            return len(found) == 1

        wait_for(is_served)
        return found[0]


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    beside, needs = Layout(home=tmp_path_factory.mktemp("reads"), port_base=0), () if _NO_NETWORK else ("hub",)
    with open_testbed(beside, needs, print) as testbed, operator_caller(testbed.layout) as operator:
        made = Cluster(testbed, operator)
        with made._http:
            yield made


def test_a_send_makes_two_calls_to_a_follower_and_only_the_payment_to_the_leader(world):
    (payer, _), (payee, _) = world.customer("Payer"), world.customer("Payee")
    assert world.walk(payer, "first", "1", payee, "50", DEMO_PIN).startswith("END Sent")
    amounts, by_role = itertools.count(51), Counter()

    def is_within_budget():  # on a busy machine a follower may be late once, and the leader answers instead
        follower, leader = world.reading_follower(), find_leader(world.operator, world.layout)
        before, amount = world.calls(), next(amounts)
        assert world.walk(payer, f"s{amount}", "1", "1", str(amount), DEMO_PIN).startswith("END Sent")
        roles = {leader: "leader", follower: "follower"}
        by_role.clear()
        for (node, method), count in (world.calls() - before).items():
            if method not in ("Status", "LookupAccounts", "Follow"):  # of this test and of the console
                by_role[roles.get(node), method] = count
        return by_role == {("follower", "ScreenRead"): 2, ("leader", "MakePayments"): 1} or amount > 55

    wait_for(is_within_budget)
    assert by_role == {("follower", "ScreenRead"): 2, ("leader", "MakePayments"): 1}


@contextlib.contextmanager
def struck(world, fault, follower):
    pid_file = world.layout.pid_file(follower)
    if fault == "lagging":  # the leader's messages still arrive steadily, but late
        world.network.set_links({f"{node}>{follower}": {"delay_ms": 3_000} for node in NODE_IDS if node != follower})
    elif fault == "partitioned":
        for node in set(NODE_IDS) - {follower}:
            world.network.cut(node, follower)
    else:
        (processes.pause if fault == "paused" else processes.kill)(pid_file)
    try:
        yield
    finally:
        if fault == "paused":
            processes.resume(pid_file)
        elif fault == "killed":
            lifecycle.up(world.layout, lambda _: None, with_prometheus=False, with_sms=False)
        else:
            world.network.heal()


@pytest.mark.parametrize(
    "fault",
    [
        pytest.param("lagging", marks=needs_network),
        pytest.param("partitioned", marks=needs_network),
        "paused",
        "killed",
    ],
)
def test_a_faulty_follower_causes_no_wrong_payment_and_no_false_statement(world, fault):
    (number, old), (_, new) = world.customer("Old Holder", 0), world.customer("New Holder", 0)
    early, late, dropped, twice, shop = (world.customer(name)[0] for name in ("Early", "Late", "Drop", "Twice", "Shop"))
    follower = world.reading_follower()
    assert "Old Holder" in world.walk(early, "a", "1", number, "70")
    assert texts.PIN in world.walk(dropped, "a", "1", shop, "60")
    with struck(world, fault, follower):
        # All of this happens while the follower may still answer from the ledger as it was.
        world.move_number(number, old, new)
        assert pay(world.operator, dropped, shop, 6_000).status_name == "ok"  # as if another edge had got the PIN
        assert pay(world.operator, twice, shop, 8_000).status_name == "ok"
        quoted, repeated = world.walk(late, "a", "1", number, "90"), world.walk(twice, "a", "1", shop, "80")
        assert "not paid" not in (redial := world.walk(dropped, "b").lower())
        assert "nothing was paid" not in redial

        assert texts.PAYEE_CHANGED in dial_now(world.layout, early, f"1*{number}*70*{DEMO_PIN}", "a")
        ended = dial_now(world.layout, late, f"1*{number}*90*{DEMO_PIN}", "a")
        assert (texts.PAYEE_CHANGED if "Old Holder" in quoted else "Sent KES 90.00 to New Holder") in ended
        assert (world.credited_minor(old), world.credited_minor(new)) == (0, 0 if "Old Holder" in quoted else 9_000)
        assert repeated.startswith("CON")
        assert dial_now(world.layout, twice, f"1*{shop}*80*{DEMO_PIN}", "a").startswith(
            "CON"
        )  # it asks before paying again
        assert find_account(world.operator, shop).balance_minor == 1_000_000 + 6_000 + 8_000

        # The stale answers end, and payments go on without that follower.
        sessions = (f"c{count}" for count in itertools.count())
        wait_for(lambda: "New Holder" in world.walk(early, next(sessions), "1", number, "75"))
        assert world.walk(early, "d", "1", number, "75", DEMO_PIN).startswith("END Sent KES 75.00 to New Holder")
        assert world.credited_minor(old) == 0
