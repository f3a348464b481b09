"""A cluster of its own for the console's days, so that its books hold only what these tests have done."""

import itertools
import shutil
import time
from contextlib import ExitStack

import httpx
import pytest
from kibubu.payments.v1 import payments_pb2, payments_pb2_grpc

from cluster.bench.unary import ready
from cluster.operations import credentials, documents, lifecycle
from cluster.operations.accounts import find_account
from cluster.packages import ensure_packages
from cluster.setup import demo
from kibubu_client.country_clock import HOME
from kibubu_shared.admin.calls import operator_caller
from kibubu_shared.admin.ids import new_id
from kibubu_shared.admin.layout import REVIEW, Layout, free_port_base
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import answers_http
from kibubu_shared.admin.nodes.services import start_service
from kibubu_shared.admin.vocabulary import AccountKind
from tests.browser import chromium
from tests.cluster.command import kibubu
from tests.cluster.phone import avoid_midnight, wait_for
from tests.console.client import Client
from tests.console.conftest import database_table
from tests.console.days.desk import AXE, Desk, provide_axe
from tests.turns import in_turns

WORKER_AT_ONCE = "\n[compliance]\nstart_delay_s = 0\n"
_numbers = itertools.count(1)


class Town:
    """What happens outside the console."""

    def __init__(self, layout, caller):
        self.layout, self.caller = layout, caller

    def skip_after_its_first_day(self):
        """For tests that expect everything in the books to have happened today."""
        opened_ns = self.account("system:KES/issuance").create_time_ns
        if HOME.date_of(time.time_ns() + 120 * 10**9) != HOME.date_of(opened_ns):
            pytest.skip("midnight has passed since this cluster was started, or is about to")

    def customer(self, name, opening_minor=1_000_000, **more):
        phone = f"254733{next(_numbers):06}"
        one = demo.DemoAccount(
            name, "msisdn", phone, AccountKind.CUSTOMER, pin=demo.DEMO_PIN, opening_minor=opening_minor, **more
        )
        demo.create_accounts(self.caller, [one])
        return phone

    def outlet(self, kind, name, opening_minor=0):
        number = str(700_000 + next(_numbers))
        one = demo.DemoAccount(
            name, kind, number, AccountKind[kind.upper()], pin=demo.DEMO_PIN, opening_minor=opening_minor
        )
        demo.create_accounts(self.caller, [one])
        return number

    def pay(self, payer, payee, amount_minor, kind="SEND_MONEY", pin=demo.DEMO_PIN, reference=""):
        payment = payments_pb2.Payment(
            payment_id=new_id(), kind=f"PAYMENT_KIND_{kind}", payer_msisdn=payer, payee=payee,
            amount_minor=amount_minor, currency="KES", reference=reference,
        )  # fmt: skip
        request = payments_pb2.MakePaymentRequest(payment=payment, pin=pin)
        return self.caller.leader(lambda c: payments_pb2_grpc.PaymentsServiceStub(c).MakePayment, request).outcome

    def account(self, name):
        return find_account(self.caller, name)

    def kibubu(self, *arguments, fails=False):
        return kibubu(self.layout, *arguments, fails=fails)


def move_to(layout, database):
    """Move the running console to PostgreSQL, as the manual says."""
    processes.stop(layout.pid_file(REVIEW))
    with layout.config_file(REVIEW).open("a", encoding="utf-8") as file:
        file.write(f"\n{database_table(database)}")
    assert "Imported" in kibubu(layout, "console", "import", str(layout.data_dir(REVIEW) / "console.sqlite"))
    start_service(layout, REVIEW)
    wait_for(lambda: answers_http(f"http://{layout.review_address}/healthz"), 120)


def restart_console(layout):
    """Restart the console so that it starts its worker at once."""
    processes.stop(layout.pid_file(REVIEW))
    if "[compliance]" not in (settings := layout.config_file(REVIEW).read_text(encoding="utf-8")):
        layout.config_file(REVIEW).write_text(settings + WORKER_AT_ONCE, encoding="utf-8")
    start_service(layout, REVIEW)
    wait_for(lambda: answers_http(f"http://{layout.review_address}/healthz"), 120)


def ensure_worker(layout):
    if WORKER_AT_ONCE not in layout.config_file(REVIEW).read_text(encoding="utf-8"):
        restart_console(layout)


@pytest.fixture(scope="package", params=in_turns(["sqlite", "postgresql"]))
def town(request, tmp_path_factory):
    """Every day runs on both databases, which take turns in CI (`-k sqlite` selects one). Each has its own ledger,
    because a day uses up names and references."""
    layout = Layout(home=tmp_path_factory.mktemp("console"), port_base=free_port_base())
    opened = ExitStack()
    try:
        lifecycle.up(layout, lambda _: None, with_prometheus=False)
        if request.param == "postgresql":
            move_to(layout, opened.enter_context(request.getfixturevalue("postgres_server").database()))
        with operator_caller(layout, deadline_s=20) as caller:
            documents.change_fraud_mode(caller, documents.WATCH, "test")  # whom the model asks depends on the hour
            yield Town(layout, caller)
        assert " ERROR " not in layout.log_file("review").read_text(encoding="utf-8")
    finally:
        lifecycle.down(layout, lambda _: None)
        opened.close()


@pytest.fixture(autouse=True)
def _within_one_day(town):
    """The pages show "today" by the real clock, so a test that midnight would interrupt starts after it."""
    avoid_midnight()


@pytest.fixture(scope="package")
def browser():
    ensure_packages({"npm": "npm"})
    if not shutil.which("npm"):
        pytest.skip("Debian's npm is not here and cannot be installed")
    assert ready(AXE.parents[2]) == ""
    with chromium("--hide-scrollbars", log_level="SEVERE") as made:
        provide_axe(made)
        yield made


@pytest.fixture
def desk(browser, town, request):
    """Both databases give the same pages, so axe-core checks them only on SQLite."""
    made = Desk(browser, town.layout, runs_axe="postgresql" not in request.node.name)
    yield made
    browser.get("about:blank")
    made.forget()
    assert made.problems_of_the_browser() == []


@pytest.fixture
def at_desk(town):
    """Logs somebody in without a browser: a second person, or one who sends what no page offers."""
    opened = []

    def log_in(name):
        opened.append(client := Client(httpx.Client(base_url=town.layout.console_url, timeout=60, verify=False)))
        client.post("/login", name=name, password=credentials.demo_logins(town.layout)[1])
        return client

    yield log_in
    for client in opened:
        client.http.close()
