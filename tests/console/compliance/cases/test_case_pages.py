import re

import pytest

from console.compliance.cases import case_pages
from console.compliance.cases.alerts import SANCTIONS, THRESHOLD
from console.compliance.cases.evidence import VIEWS, AlertDecision, AlertView
from console.errors import RefusedError
from console.index.tables import HOUR_NS, payments
from tests.console.conftest import database_table

QUEUE = "/compliance/cases"


@pytest.fixture
def database_settings(place):
    return database_table(place)


def test_the_queue_is_ordered_by_deadline_and_shows_what_is_overdue(officer, monkeypatch):
    served, client = officer.office.served, officer.client
    served.now_ns -= 50 * HOUR_NS
    officer.alert(kind=THRESHOLD)
    late = officer.alert("second")
    served.now_ns += 50 * HOUR_NS
    said = client.get("/")
    assert re.findall(r"Case (\d)", said) == ["2", "1"]
    assert ("Active cases 2 Overdue 1" in said, "Hours left: 70.0" in said) == (True, True)
    assert '<span class="count">2</span>' in client.last.text
    with monkeypatch.context() as patched:
        patched.setattr(case_pages, "PAGE_ROWS", 1)
        assert "Case 1" not in client.get(QUEUE)
        assert "Case 2" not in client.follow("after")
    officer.decide(late, "dismissed")
    hours = {"sanctions": 24, "monitoring": 100, "threshold": 1}
    assert "from 1 to" in client.post("/compliance/settings/deadlines", **hours | {"sanctions": 0})
    client.post("/compliance/settings/deadlines", **hours)
    assert "Active cases 1 Overdue 1" in client.get(QUEUE)
    assert "Closed late" in client.get(QUEUE, view="closed")  # a longer deadline does not change the past


def test_a_case_shows_its_evidence_and_is_decided_once_by_its_officer_with_a_reason(officer, monkeypatch):
    case, client, other = officer.alert(), officer.client, officer.office.user("otieno", "compliance")
    said = client.get(case)
    for expected in ("Zawadi Mwangi", "1990-12-31", "just below a limit", "+ KES 5,700.50 − KES 1,500.00"):
        assert expected in said
    assert all(receipt in said for receipt in officer.receipts)
    other.post(f"{case}/take")
    assert "otieno has taken this case" in client.post(f"{case}/take")  # her page was older
    assert "otieno has taken this case" in officer.decide(case)
    assert "otieno has taken this case" in client.post(f"{case}/release")
    client.post(f"{case}/take", officer="otieno")
    assert ("Case 1" in client.get(QUEUE, view="mine"), "Case 1" in other.get(QUEUE, view="mine")) == (True, False)
    for _ in range(2):
        said = other.post(f"{case}/notes", id="07" * 16, note="<b>She sells fish.</b>")
    assert said.count("<b>She sells fish.</b>") == 1
    assert "This field is required" in officer.decide(case, "dismissed", why=" ")
    with officer.parts.index.writing() as db:  # as if one payment had been held, and the alert named its release
        db.execute(payments.update().where(payments.c.place == officer.places[0]).values(end_place=1 << 50))
    officer.alert("second", places=(1 << 50, 1 << 51))
    said = officer.decide(case, "dismissed")
    assert ("A new alert has been added" in said, "not in the search index: 1." in said) == (True, True)
    assert "decision was saved" in officer.decide(case, "dismissed", "A trader's takings.", alerts_seen=2)
    assert "already been decided" in officer.decide(case, alerts_seen=2)
    assert "halima: closed the case without a report" in client.get(case)
    assert "not in the search index: 3." in client.get(officer.alert("restored", kind=THRESHOLD, to_ns=1))
    monkeypatch.setattr(case_pages, "FLOW_PAYMENTS_MAX", 2)
    said = client.get(officer.alert("third"))
    assert ("Closed without a report Case 1" in said, "shows only the newest" in said) == (True, True)
    assert "fish" not in client.get("/compliance/log")
    for missing in ("4", "x", "9" * 30, "1/report", "1/report.xml"):
        assert client.http.get(f"{QUEUE}/{missing}").status_code == 404


def test_alerts_with_their_own_decisions_are_each_decided_before_the_case(officer, monkeypatch):
    applied, errors = [], [RefusedError("Not now.")]

    def confirm(_ctx, stored):
        if errors:
            raise errors.pop()
        applied.append(stored.alert.key)

    decision = AlertDecision("confirm", "Confirm the match", "Confirmed match", confirm, "This freezes the account.")
    monkeypatch.setitem(VIEWS, SANCTIONS, AlertView("compliance/case_parts.html", lambda *_: {}, [decision]))
    case, client = officer.alert(kind=SANCTIONS), officer.client
    assert "Decide each alert" in officer.decide(case, "dismissed")
    form = {"alert": 1, "decision": "confirm"}
    assert "This field is required" in client.post(f"{case}/alerts", **form)
    assert "This freezes the account" in client.post(f"{case}/alerts", **form, why_1="Same passport.")
    confirmed = client.hidden()
    assert "Not now" in client.confirm()
    for _ in range(2):
        assert "halima: Confirmed match" in client.post(f"{case}/alerts", **confirmed)
    assert "already been decided" in client.post(f"{case}/alerts", **form, why_1="Again.")
    assert (applied, "decision was saved" in officer.decide(case)) == (["first"], True)
