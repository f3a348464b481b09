"""Two consoles on PostgreSQL, of which one is killed in the middle of a request.

The test holds the audit log's lock, so the request stops just before it records what it did. Then its console is
killed, and the browser sends the same form to the other console.
"""

import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import httpx
import pytest
from kibubu.staff.v1 import staff_pb2

from console.config import load_config
from console.records import Records
from kibubu_client.country_clock import HOME
from kibubu_shared.admin.calls import ask_leader
from kibubu_shared.admin.ids import new_id
from kibubu_shared.admin.layout import PROJECT_ROOT, REVIEW, free_port_base
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import answers_http
from kibubu_shared.admin.nodes.services import process_environment, start_service
from tests.cluster.phone import wait_for
from tests.console.days.test_finance import camt

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(400)]
_WAITING = "SELECT count(*) FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY(pg_blocking_pids(pid))"


class Pair:
    """The town's console, which follows the feed at first, and a second console."""

    def __init__(self, layout, folder):
        self.layout, port = layout, free_port_base()
        self.records = Records(load_config(layout.config_file(REVIEW)).place)
        self.addresses = {"first": layout.review_address, "second": f"127.0.0.1:{port}"}
        settings = layout.config_file(REVIEW).read_text(encoding="utf-8")
        settings = settings.replace(layout.review_address, self.addresses["second"])
        (file := folder / "second.toml").write_text(
            settings.replace(layout.metrics_address(REVIEW), f"127.0.0.1:{port + 1}"), encoding="utf-8"
        )
        self._pid_files = {"first": layout.pid_file(REVIEW), "second": folder / "second.pid"}
        processes.start(
            "second", [sys.executable, "-m", "console", "--config", str(file)], pid_file=self._pid_files["second"],
            log_file=folder / "second.log", cwd=PROJECT_ROOT, environment=process_environment(),
        )  # fmt: skip

    def wait_until_up(self, name):
        wait_for(lambda: answers_http(f"http://{self.addresses[name]}/healthz"), 120)

    def direct(self, client, name):
        """Send the browser's next requests to one console. The host name stays, and so do the cookies."""
        client.http.base_url = client.http.base_url.copy_with(port=int(self.addresses[name].rpartition(":")[2]))

    def kill_during(self, name, client, request):
        """Send the request to one console and kill it halfway, then direct the browser to the other console."""
        self.direct(client, name)
        with ThreadPoolExecutor(1) as pool, self.records.transaction("audit log") as db:
            sent = pool.submit(request)
            wait_for(lambda: sent.done() or db.exec_driver_sql(_WAITING).scalar_one(), 50)
            processes.kill(self._pid_files[name])
            assert isinstance(sent.exception(), httpx.TransportError)
        self.direct(client, "second" if name == "first" else "first")

    def count(self, rows):
        with self.records.reading() as db:
            return db.exec_driver_sql(f"SELECT count(*) FROM {rows}").scalar_one()

    def close(self):
        processes.kill(self._pid_files["second"])
        self.records.close()
        if processes.find_process(self.layout.pid_file(REVIEW)) is None:
            start_service(self.layout, REVIEW)
            self.wait_until_up("first")


@pytest.fixture
def pair(town, tmp_path):
    if not load_config(town.layout.config_file(REVIEW)).file.database.url:
        pytest.skip("only PostgreSQL serves two consoles")
    with closing(Pair(town.layout, tmp_path)) as made:
        made.wait_until_up("second")
        yield made


@pytest.mark.parametrize("killed", ["first", "second"])
def test_an_approval_is_applied_once(pair, town, at_desk, killed):
    agent, finance, operations = town.outlet("agent", "Duka la Pili"), at_desk("finance"), at_desk("operations")
    finance.post("/float", kind="agent", number=agent, amount="50,000", reference=(reference := f"TWO{agent}"))
    finance.confirm()
    operations.get(path := finance.last.url.path)
    form = {"id": new_id().hex()} | operations.hidden() | {"decision": "approve"}
    pair.kill_during(killed, operations, lambda: operations.post(path, **form))
    assert town.account(f"agent:{agent}").balance_minor == 5_000_000
    assert "The change has been applied" in operations.post(path, **form)
    assert town.account(f"agent:{agent}").balance_minor == 5_000_000
    assert pair.count(f"trail WHERE subject = '{path}' AND action = 'approved'") == 1
    later = town.pay(town.customer("Njoki"), town.customer("Kibet"), 10_000)  # the survivor follows the feed
    wait_for(lambda: pair.count(f"search_index.payments WHERE receipt = '{later.receipt}'") == 1, 60)
    assert pair.count(f"search_index.issues WHERE text = '{reference}' AND amount_minor = 5000000") == 1


@pytest.mark.parametrize("killed", ["first", "second"])
def test_a_statement_is_imported_once(pair, at_desk, killed):
    def upload():
        return finance.post("/trust/statement", files={"file": ("statement.xml", file)}, currency="KES")

    finance, today, account = at_desk("finance"), HOME.date_of(time.time_ns()), f"0999{len(killed)}"
    file = camt(account, today, today, 0, *((today, len(killed) * 1_000 + at, f"R{at}", "Cash") for at in range(50)))
    lines = f"bank_lines WHERE bank_account = '{account}'"
    pair.kill_during(killed, finance, upload)
    assert pair.count(lines) == 0
    assert "New lines: 50." in upload()
    assert "New lines: 0." in upload()
    assert pair.count(lines) == 50


def test_a_file_uploaded_at_one_console_is_submitted_at_the_other(pair, town, at_desk):
    till, payee, finance = town.outlet("till", "Shamba", 1_000_000), town.customer("Akinyi"), at_desk("finance")
    finance.post(
        "/bulk", files={"file": ("pay.csv", f"phone,amount\n{payee},100\n".encode())}, kind="till", number=till
    )
    path = finance.last.url.path
    wait_for(lambda: "Akinyi" in finance.get(path))
    pair.direct(finance, "second")
    finance.post(path)
    pair.direct(finance, "first")
    wait_for(lambda: finance.get(path) and finance.last.url.path == path.replace("/uploads", ""))


def test_the_audit_log_is_anchored_and_verified(town, at_desk):
    at_desk("care")
    wait_for(lambda: ask_leader(town.caller, staff_pb2.ListAuditLogAnchorsRequest()).anchors, 150)
    said = town.kibubu("console", "verify-audit-log")
    assert "is intact" in said
    assert "confirm the first 0." not in said
