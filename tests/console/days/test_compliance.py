"""A compliance officer's day, from the alert that transaction monitoring raises to the filed report."""

from xml.etree import ElementTree

import pytest

from console.compliance.goaml.document import SAMPLE_PROFILE
from tests.cluster.phone import wait_for
from tests.console.compliance.officer import DRAFT, SCHEMA_FILE
from tests.console.days.conftest import ensure_worker

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(600)]

SENDERS = {"Kiprono Bett": 140_000_00, "Nasieku Lenku": 125_000_00, "Yusuf Warsame": 110_000_00}
OWNER = {"birthdate": "1984-06-09", "id_kind": "national_id", "id_number": "28114455"}


def test_an_officer_takes_an_alert_to_a_filed_report(desk, town, at_desk, tmp_path):
    ensure_worker(town.layout)
    subject = town.customer("Mumbua Kilonzo")
    paid = [town.pay(town.customer(name, 150_000_00), subject, minor) for name, minor in SENDERS.items()]
    onward = [town.pay(subject, town.customer("Otieno Ouma"), 90_000_00)]
    onward.append(town.pay(subject, town.outlet("till", "Ziwa Electronics"), 20_000_00, "PAY_TILL"))
    assert [one.status_name for one in (*paid, *onward)] == ["ok"] * 5

    desk.log_in("compliance")
    desk.follow("Settings")
    (profile := tmp_path / "profile.toml").write_bytes(SAMPLE_PROFILE)
    desk.send("#schema", file=SCHEMA_FILE)
    desk.send("#profile", file=profile)
    assert desk.see("compliance-settings").count("Uploaded by compliance") == 2

    officer = at_desk("compliance")
    wait_for(lambda: "Mumbua Kilonzo" in officer.get("/compliance/cases"), 240)
    desk.follow("Cases")
    assert "Hours left" in desk.see("compliance-queue")
    row = next(one for one in desk.all("#queue tbody tr") if "Mumbua Kilonzo" in one.text)
    desk.until_next_page(row.find_element("css selector", "a").click)
    case = desk.path
    desk.shows("Ziwa Electronics", "#flows", reloads=True)
    desk.send("#take")
    desk.send("#note", note="The three senders have no known link to the customer.")
    said = desk.see("compliance-case")
    assert ("Payments just below a limit" in said, "KES 375,000.00" in desk.text("#flows")) == (True, True)
    desk.send("#decide", '[value="reporting"]', why="The amounts do not fit the customer's history.")

    desk.send("#draft", '[value="validate"]', narrative=DRAFT["narrative"])
    assert "Nationality: This field is required." in desk.see("compliance-report-incomplete")
    desk.send("#draft", '[value="validate"]', **DRAFT, **OWNER)
    assert "The report is valid" in desk.see("compliance-report")
    report = ElementTree.fromstring(officer.http.get(desk.one("#download").get_attribute("href")).content)
    assert [one.text for one in report.iter("transactionnumber")] == [one.receipt for one in paid]
    desk.send("#filed", reference="FIU-2027-0042")
    desk.go("/compliance/cases?view=closed")
    assert "Report filed" in desk.text("#queue")
    desk.follow("Compliance log")
    assert "filed the report" in desk.see("compliance-log")

    care, account = at_desk("care"), town.account(subject).account_number
    assert "compliance" not in care.get(f"/accounts/{account}").lower()
    assert care.http.get(case).status_code == 403
    assert "Cases" not in at_desk("auditor").get("/trail", person="compliance")
    town.kibubu("console", "verify-audit-log")
