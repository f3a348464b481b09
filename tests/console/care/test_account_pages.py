"""Customer care's work on an account, against a real node."""

import csv
import io
import re
from decimal import Decimal

import pytest

from console.web.templates import _phone
from kibubu_shared.admin.ids import new_id
from node.ledger.columns import AccountKind
from tests.console.conftest import database_table

HOUR_NS = 3_600 * 10**9


@pytest.fixture
def database_settings(place):
    return database_table(place)


@pytest.fixture
def care(office):
    return office.user("neema", "care")


@pytest.fixture
def account(office):
    return f"/accounts/{office.bank.me.account}"


def menu_of(client):
    return dict(re.findall(r'<a href="([^"]+)"[^>]*>[^<]*<span class="count">(\d+)', client.last.text))


def test_care_sees_an_analysts_freeze_and_needs_a_second_approver(office, care, account):
    analyst, finance = office.user("imani", "analyst"), office.user("juma", "finance")
    analyst.post(f"{account}/freeze", froze_reason="Mule account")
    for _ in range(12):  # more than the access history shows at once
        seen = care.get(account)
    assert re.search(r"Frozen by imani \(Fraud analyst\), .*: Mule account", seen)
    assert "froze the account" in care.follow("visits")
    assert "pending approval" in care.post(f"{account}/thaw", thawed_reason="The customer called")
    proposal = care.last.url.path
    assert "Reason for the freeze Mule account" in finance.get(proposal)
    assert menu_of(finance) == {"/approvals": "1"}
    form = finance.hidden()
    assert "Give a reason" in finance.post(proposal, **form, decision="refuse")
    finance.post(proposal, **form, decision="refuse", audit_reason="The case is open")
    assert menu_of(finance) == {}
    assert "Reason for the rejection The case is open" in care.get(proposal)
    assert "Unfreeze: " in care.get("/approvals", decided=1)
    assert "Frozen by imani" in care.get(account)


def test_a_statement_has_receipts_and_fees_and_its_download_adds_up(office, care, account):
    paid = office.run(office.bank.pay(amount_minor=150_000))
    fee = f"-{paid.fee_minor / 100:.2f}"
    assert re.search(rf"{paid.receipt} .* -1,500.00 {fee} ", care.get(f"{account}/statement"))
    assert "No payments yet" in care.get(f"{account}/statement", **{"from": "2020-01-01", "to": "2020-01-31"})
    assert "must not be after" in care.get(f"{account}/statement", **{"from": "2020-02-01", "to": "2020-01-31"})
    care.get(f"{account}/statement", **{"as": "csv"})
    *lines, opening, closing = csv.DictReader(io.StringIO(care.last.content.decode("utf-8-sig")))
    assert (lines[0]["Receipt"], lines[0]["Fee"]) == (paid.receipt, fee)
    moved = sum(Decimal(line[column]) for line in lines for column in ("Amount", "Fee", "Commission"))
    assert Decimal(opening["Balance"]) + moved == Decimal(closing["Balance"]) == Decimal(lines[0]["Balance"])


def test_a_complaint_is_recorded_once_ages_and_is_resolved_once(office, care, account):
    other, form = office.user("baraka", "care"), {"id": new_id().hex(), "note": "Paid twice <b>", "is_complaint": "on"}
    for _ in range(2):
        care.post(f"{account}/notes", **form)
    care.post(f"{account}/notes", note="Prefers Swahili")
    office.served.now_ns += HOUR_NS // 3
    listed = care.get("/complaints")
    assert (listed.count("Paid twice <b>"), "Swahili" in listed, menu_of(care)) == (1, False, {"/complaints": "1"})
    assert "0 d 0 h" in listed
    assert "is resolved" in care.post(f"{account}/resolve", complaint=1, resolution_1="Reversed")
    assert "already been decided" in other.post(f"{account}/resolve", complaint=1, resolution_1="Refunded")
    assert "no such page" in care.post("/accounts/1/resolve", complaint=1, resolution_1="Reversed")
    assert "no complaints" in care.get("/complaints")
    assert "neema: Reversed" in care.get("/complaints", status="resolved")


def test_sim_swap_id_correction_and_closure(office, care, account):
    assert "SIM swapped" in care.post(f"{account}/sim", swapped_sim_reason="New SIM at the shop")
    identity = {"id_kind": "national_id", "born": "1980-01-31", "corrected_id_reason": "A typing error"}
    assert "identity.id_number: must be" in care.post(f"{account}/identity", id_number="x", **identity)
    assert "ID ends with …234" in care.post(f"{account}/identity", id_number="87651234", **identity)
    assert "This one holds KES" in care.post(f"{account}/close", closed_reason="Leaving")
    (empty,) = office.bank.town.parties([AccountKind.CUSTOMER], shillings=0)
    assert "cannot be opened again" in care.post(f"/accounts/{empty.account}/close", closed_reason="Leaving")
    assert "The account is closed" in care.confirm()


def test_new_phone_number_needs_a_second_approver(office, care, account):
    assert "valid mobile number" in care.post(f"{account}/new-number", phone="07", phone_reason="Lost line")
    assert "254799000077" in care.post(f"{account}/new-number", phone="0799000077", phone_reason="Lost line")
    office.user("juma", "finance").approve(care.last.url.path)
    assert "SIM swapped" in care.get("/search", q="0799000077")
    assert care.last.url.path == account


def test_a_meter_is_not_shown_as_a_foreign_phone():
    shown = [_phone(one, "KES") for one in ("54401234567", "256772000001", "254712000001")]
    assert shown == ["54401234567", "+256772000001", "0712000001"]


def test_every_pending_proposal_can_be_reached(office):
    for number in range(52):
        office.run(office.bank.move(100 + number))
    finance = office.user("juma", "finance")
    seen = finance.get("/approvals") + finance.follow("after")
    assert (len(set(re.findall(r"Issue float: KES [\d.]+", seen))), menu_of(finance)) == (52, {"/approvals": "52"})
