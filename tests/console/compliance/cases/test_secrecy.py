"""Nothing that another role, an operator or the customer can see changes when a case is opened and reported."""

import logging
import re

import pytest
import sqlalchemy as sa
from sqlalchemy.exc import DBAPIError

from console.access.audit_log import AuditLog, verify
from console.app import ROUTES
from console.compliance.cases import evidence
from console.database.tables import metadata
from console.database.transfer import export_file
from kibubu_shared.admin.vocabulary import CONSOLE_ROLES

OTHER_ROLES = [role for role in CONSOLE_ROLES if role != "compliance"]
OWN_LOGIN = {"/logout", "/me/password", "/me/passkey", "/me/passkey/remove", "/me/unlock-code"}
EXPORTS = ["/trail?as=csv", "/decisions?as=csv", "/transactions?as=csv", "/search?q=Zawadi", "/trail?person=halima"]


def work_a_case(officer):
    client, case = officer.client, officer.begin_report()
    payment_id = officer.office.run(officer.office.bank.id_of(officer.receipts[0])).hex()
    account = f"/accounts/{officer.account}"
    for path in (case, account, f"{account}/statement", f"/stories/{payment_id}", "/search?q=Zawadi", "/transactions"):
        assert client.http.get(path, follow_redirects=True).status_code == 200, path
    client.post(f"{case}/notes", note="A note.")
    officer.validate(case, gender="")
    officer.validate(case)
    officer.download(case)
    assert "marked as filed" in officer.file(case)
    officer.alert("second")


def requests_of(officer):
    """Return (role, method, path) for every route and other role, and whether the route admits that role."""
    payment_id = officer.office.run(officer.office.bank.id_of(officer.receipts[0])).hex()
    names, admitted = {"number": officer.account, "id": payment_id}, {}
    for route in (one for one in ROUTES if one.roles is not None and one.method != "*" and one.path not in OWN_LOGIN):
        path = re.sub(r"\{(\w+)[^}]*\}", lambda found: str(names.get(found[1], 1)), route.path)
        admitted |= {(role, route.method, path): role in route.roles for role in OTHER_ROLES}
    return admitted | {(role, "GET", path): True for role in OTHER_ROLES for path in EXPORTS}


@pytest.mark.long
@pytest.mark.timeout(600)
def test_no_route_answers_another_role_differently_once_a_case_is_reported(officer, monkeypatch):
    clients, add = {role: officer.office.user(role, role) for role in OTHER_ROLES}, AuditLog.add

    def add_only_the_officers(log, person, *arguments, **keywords):  # The walk itself must not change the audit log.
        if person not in clients:
            add(log, person, *arguments, **keywords)

    def answer(role, method, path):
        """Return the response without the form's ID, which is new for each request."""
        form = {"form_token": clients[role].form_token} if method == "POST" else None
        response = clients[role].http.request(method, path, data=form)
        return response.status_code, re.sub(r'value="[0-9a-f]{32}"', "", response.text)

    monkeypatch.setattr(AuditLog, "add", add_only_the_officers)
    monkeypatch.setattr(logging.getLogger("kibubu.console"), "disabled", True)  # This ledger lacks some services.
    requests = requests_of(officer)
    before = {one: answer(*one) for one, is_admitted in requests.items() if is_admitted or "/cases/" in one[2]}
    work_a_case(officer)
    for request in requests:
        status, text = answer(*request)
        assert (status, text) == before.get(request, (403, text)), request
        assert status == 403 or not request[2].startswith("/compliance/"), request
    account = f"/accounts/{officer.account}"
    officer.parts.audit_log.add("halima", "care", "looked", account)  # a planted leak
    assert all(answer("auditor", "GET", path) != before["auditor", "GET", path] for path in (account, EXPORTS[0]))


def test_the_ledger_the_process_log_the_metrics_and_a_backups_summary_reveal_nothing(
    officer, caplog, tmp_path, monkeypatch
):
    served, records = officer.office.served, officer.parts.records

    def state(name):
        samples = (one for family in served.registry.collect() for one in family.samples)
        metrics = {(one.name, *one.labels.values(), one.value) for one in samples if "answers" not in one.name}
        counts = export_file(records, tmp_path / name)
        with records.reading() as db:
            rows = {name: db.execute(sa.select(metadata.tables[name])).all() for name in (*counts, "jobs")}
        return officer.office.bank.store.applied_position, metrics, counts, rows

    before = state("before")
    caplog.clear()
    with caplog.at_level(logging.DEBUG, "kibubu"):
        work_a_case(officer)
        monkeypatch.setattr(evidence, "subjects_of", lambda _: 1 / 0)
        officer.client.get("/compliance/cases/1")
    assert state("after") == before  # Without a log entry there is no SMS and no audit record in the ledger.
    logged = [(one.getMessage(), one.exc_info) for one in caplog.records if one.name.startswith("kibubu")]
    assert logged == [("a page failed: ZeroDivisionError", None)]
    assert "ZeroDivisionError: routes.py" in officer.client.get("/compliance/log")


def test_staff_cannot_request_a_compliance_login_or_reset_one(served, invite):
    invite(served, "halima", "compliance")
    operations = invite(served, "wafula", "operations").begin().client
    assert "Choose an option" in operations.post("/users", name="friend", role="compliance")
    assert "belongs to another user" in operations.post("/users", name="halima", role="care")


@pytest.mark.parametrize(
    "planted",
    ["UPDATE compliance_trail SET detail = 'x' WHERE number = 1", "DELETE FROM compliance_trail WHERE number = 2"],
)
def test_the_compliance_log_is_append_only_and_is_verified_with_the_audit_log(records, planted):
    log = AuditLog(records, lambda: 5)
    for action in ("logged_in", "looked", "took_case", "logged_out"):
        log.add("halima", "compliance", action, "/compliance/cases/1" * (not action.startswith("logged")))
    found = verify(records, [])
    assert (found.entries, found.problems) == (2, [])
    with pytest.raises(DBAPIError, match="append-only"), records.transaction() as db:
        db.exec_driver_sql(planted)
    with records.transaction() as db:
        if records.is_postgres:
            db.exec_driver_sql("ALTER TABLE compliance_trail DISABLE TRIGGER USER")
        else:
            db.exec_driver_sql(f"DROP TRIGGER compliance_trail_has_no_{planted.split()[0].lower()}")
        db.exec_driver_sql(planted)
    assert verify(records, []).problems == ["The compliance log has been changed, or some of its entries are missing."]
