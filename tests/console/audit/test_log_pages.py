"""The auditor reads and exports the audit log, and can change nothing."""

import csv
import io
import re
from types import SimpleNamespace

import pytest
import sqlalchemy as sa

from console.app import ROUTES
from console.database.tables.base import metadata
from console.navigation import MENUS
from console.operations import status_pages
from kibubu_shared.admin.nodes.services import ClusterError
from tests.console.conftest import database_table
from tests.console.fraud.test_reports import CASE, protect, report

DAY_NS = 86_400 * 10**9
OWN_LOGIN = {"/logout", "/me/password", "/me/passkey", "/me/passkey/remove", "/me/unlock-code"}
OF_LOGINS = {"trail", "trail_details", "logins"}  # these record that the auditor was here


@pytest.fixture
def database_settings(place):
    return database_table(place)


def test_the_log_is_filtered_paged_and_exported(served, invite, monkeypatch):
    monkeypatch.setattr("console.audit._EXPORT_PAGE_ROWS", 20)
    log = served.parts.audit_log
    log.add("neema", "care", "froze", "/accounts/7", "long ago")
    served.now_ns += 40 * DAY_NS
    for number in range(52):
        log.add("neema", "care", "froze", "/accounts/7", f"=case {number}.")
    log.add("neema", "care", "thawed", "//elsewhere.example/accounts", "another action")
    log.add("imani", "analyst", "froze", "/accounts/8", "another person")
    auditor, wanted = invite(served, "asha", "auditor").begin().client, {"person": "Neema", "action": "froze"}
    assert 'href="//' not in auditor.last.text
    seen = auditor.get("/trail", **wanted) + auditor.follow("before")
    assert re.findall(r"case (\d+)", seen) == [str(number) for number in range(52)][::-1]
    assert not re.search("long ago|another", seen)
    auditor.get("/trail", **wanted, **{"from": "2020-01-01", "as": "csv"})
    rows = list(csv.DictReader(io.StringIO(auditor.last.content.decode("utf-8-sig"))))
    assert (len(rows), rows[-1]["Details"], rows[-1]["Subject"]) == (53, "long ago", "Account #7")
    assert not rows[0]["Details"].startswith("=")
    assert "Choose an option" in auditor.get("/trail", action="nothing")


def test_analysts_see_only_the_decisions_of_analysts(served, invite):
    log = served.parts.audit_log
    log.add("chege", "analyst", "refused", f"/payments/{'01' * 16}", "a mule")
    log.add("chege", "analyst", "looked", "/accounts/7", "a look")
    log.add("juma", "finance", "approved", "/proposals/1", "some float")
    analyst = invite(served, "imani", "analyst").begin().client
    assert re.findall("a mule|a look|some float", analyst.get("/decisions")) == ["a mule"]
    assert "Choose an option" in analyst.get("/decisions", action="looked")


def test_the_auditor_changes_nothing_on_any_route(office):
    bank, served = office.bank, office.served
    payment_id = office.run(bank.id_of(office.run(bank.pay()).receipt)).hex()
    proposal_id = office.run(bank.move(100)).proposal_id
    protect(office)
    report(office.user("neema", "care"), bank.me, hours=1)
    office.index()
    auditor = office.user("asha", "auditor")

    def state():
        with served.parts.records.reading() as db:
            tables = {name: db.execute(sa.select(one)).all() for name, one in metadata.tables.items()}
        people = served.parts.config.file.people_file.read_bytes()
        return bank.store.applied_position, people, {name: tables[name] for name in tables.keys() - OF_LOGINS}

    before, opened = state(), set()
    for route in (one for one in ROUTES if one.roles is not None and one.path not in OWN_LOGIN and one.method != "*"):
        names = {
            "number": 1 if "/fraud-reports" in route.path else bank.me.account,
            "id": payment_id,
            "key": proposal_id,
        }
        path = re.sub(r"\{(\w+)[^}]*\}", lambda found, names=names: str(names.get(found[1], 1)), route.path)
        auditor.get(path) if route.method == "GET" else auditor.post(path, decision="approve")
        assert auditor.last.status_code in ((200, 403) if route.method == "GET" else (403,)), route.path
        if auditor.last.status_code == 200 and path != "/me":
            opened.add(path)
            assert 'method="post"' not in auditor.last.text.partition("<main")[2].partition("</main>")[0], path
    assert {path for path, _ in MENUS["auditor"]} | {f"/stories/{payment_id}", CASE} <= opened
    assert state() == before


def test_a_job_is_recorded_as_pending_and_then_with_its_outcome(served, invite, monkeypatch):
    def fail(*_):
        raise ClusterError("n2 is behind")

    operations = invite(served, "wafula", "operations").begin().client
    monkeypatch.setattr(status_pages, "_statuses", lambda _: None)
    monkeypatch.setattr(status_pages, "_layout", lambda *_: SimpleNamespace(node_ids=["n1"]))
    for work in (fail, lambda *_: None):
        monkeypatch.setattr(status_pages, "_lead_to", work)
        operations.http.post("/nodes/hand-over", data={"form_token": operations.form_token, "node": "n1"})
        assert served.parts.jobs.find(status_pages._JOB).ended.wait(60)
    entries = served.parts.audit_log.newest(action="handed_over")[::-1]
    assert [one["outcome"] for one in entries] == ["pending", "failed", "pending", "done"]
    assert entries[1]["detail"] == "n1: n2 is behind"
