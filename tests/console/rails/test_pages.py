"""The pages about partners, against a leader in this process."""

import re

import pytest
from kibubu.rails.v1 import rails_pb2 as pb

from console.web.context import RequestContext
from kibubu_client.country_clock import HOME
from tests.service.products.rails.exchange import FUNDS_MINOR
from tests.service.products.rails.hub import AMOUNT_MINOR, BANK, BILL
from tests.service.products.rails.hub_caller import hub_caller

pytestmark = pytest.mark.timeout(400)  # the first payment of a machine waits for the compiler
PAGE = f"/outgoing/{1:032x}"


@pytest.fixture
def caller(tmp_path, monkeypatch):
    """Payment 1 is in review, and one incoming payment is in the suspense account."""
    (folder := tmp_path / "ledger").mkdir()
    with hub_caller(folder) as caller:
        monkeypatch.setattr(RequestContext, "caller", caller)
        monkeypatch.setattr("console.web.routes._of_staff", lambda *_: {})  # This leader has no such services.
        hub = caller.hub
        caller.run(hub.leader.pay(1, **BANK))
        caller.run(hub.claims())
        caller.run(hub.report(1, pb.OUTCOME_ACCEPTED, partner="hub", detail="<b>ACSP"))
        caller.run(hub.receive(payee="=1+1", payer_name="<b>Ada"))
        caller.run(hub.wait(1_000))
        yield caller


def approve(caller, client) -> None:
    assert caller.run(caller.hub.approve(client.last.url.path.removeprefix("/proposals/"))).outcome == "ok"


def test_finance_resolves_a_payment_and_its_timeline_shows_each_step(served, invite, caller):
    amina = invite(served, "amina", "finance").begin().client
    assert "The partner has not confirmed the outcome." in amina.get("/outgoing")
    assert PAGE in amina.last.text
    assert "First Bank" in amina.get(PAGE)
    assert "<b>ACSP" not in amina.last.text
    for fields in ({"resolution": "", "reason": "Line 7"}, {"resolution": pb.RESOLUTION_REFUND, "reason": ""}):
        assert "This field is required." in amina.post(PAGE, **fields)
    assert "pending approval" in amina.post(PAGE, resolution=pb.RESOLUTION_REFUND, reason="Line 7")
    approve(caller, amina)
    assert caller.hub.available("wanjiku") == FUNDS_MINOR
    story = amina.get(f"/stories/{1:032x}")
    for step in ("Sent to the partner", "Accepted by the partner", "Pending review", "Partner hub: Line 7"):
        assert step in story


def test_finance_cancels_resolves_in_bulk_and_enters_tokens(served, invite, caller):
    amina, hub = invite(served, "amina", "finance").begin().client, caller.hub
    unsent, bill = f"/outgoing/{2:032x}", f"/outgoing/{3:032x}"
    for number in (2, 3):
        caller.run(hub.leader.pay(number, **BILL, amount_minor=10_000 * number))
    assert "Pending payments: 3" in amina.get("/outgoing?all=1")
    assert "Cancel and refund" in amina.get(unsent)
    assert "was cancelled" in amina.post(f"{unsent}/cancel", reason="Wrong meter")
    assert len([one for one in caller.run(hub.claims()) if one.action == pb.ACTION_SEND]) == 1
    assert "may have received it" in amina.post(f"{bill}/cancel", reason="Wrong meter")
    caller.run(hub.wait(1_000))
    form, ticks = (
        {"resolution": pb.RESOLUTION_DELIVERED, "reason": "Line 7"},
        {f"payment:{n:032x}": "on" for n in (1, 3)},
    )
    assert "Select at least one" in amina.post("/outgoing", **form)
    amina.post("/outgoing", **ticks)  # A refused form keeps its selection.
    assert all(f'name="{name}" checked' in amina.last.text for name in ticks)
    assert "2 outgoing payments" in amina.post("/outgoing", **form, **ticks)
    approve(caller, amina)
    assert "Prepaid tokens" in amina.get(bill)
    assert "Token: ****4" in amina.post(bill, tokens="12 34, 56", **form)
    approve(caller, amina)
    assert (caller.run(hub.in_review()), hub.events()[-1].token.tokens) == ([], ["12 34", "56"])


def test_finance_closes_a_payment_that_was_taken_back(served, invite, caller):
    caller.run(caller.hub.amend(detail="<b>AB05"))
    amina = invite(served, "amina", "finance").begin().client
    assert "Reversed by the partner" in amina.get("/incoming")
    assert "<b>AB05" not in amina.last.text
    (choice,) = re.findall('value="([0-9a-f]{32}/[0-9])"', amina.last.text)
    assert "Choose an option" in amina.post("/incoming", choice="", reason="Line 7")
    assert "pending approval" in amina.post("/incoming", choice=choice, reason="Line 7")
    approve(caller, amina)
    assert "No incoming payment" in amina.get("/incoming")


def test_finance_allocates_money_in_suspense(served, invite, caller):
    amina = invite(served, "amina", "finance").begin().client
    assert "REF-1" in amina.get("/suspense")
    assert "<b>Ada" not in amina.last.text
    (payment,) = caller.run(caller.hub.in_suspense())
    form = {"incoming_id": payment.incoming_id, "kind": "msisdn", "reason": "The sender called"}
    assert "no such account" in amina.post("/suspense", number="0712000009", **form)
    assert "pending approval" in amina.post("/suspense", number="0712 000 002", **form)
    approve(caller, amina)
    assert caller.hub.available("otieno") == FUNDS_MINOR + AMOUNT_MINOR
    assert "is empty" in amina.get("/suspense")


def test_daily_report_has_both_directions(served, invite, caller):
    amina = invite(served, "amina", "finance").begin().client
    assert "silent" in amina.get("/partners")
    day = HOME.date_of(caller.hub.leader.now_ns)
    amina.get(f"/partners/report?partner=hub&day={day}&as=csv")
    _, booked = amina.last.text.splitlines()
    assert ("credited" in booked, ",=1+1" in booked) == (True, False)
    amina.get(f"/partners/report?partner=hub&day={day}&as=csv&current=yes")
    _, sent, received = amina.last.text.splitlines()
    assert ("needs_review" in sent, "in_suspense" in received, ",=1+1" in received) == (True, True, False)
    assert "Enter a date" in amina.get("/partners/report?partner=hub&day=x")


def test_bank_account_is_registered_with_a_second_approver(served, invite, caller):
    amina, till = invite(served, "amina", "operations").begin().client, {"kind": "till", "number": "123456"}
    assert "No bank account" in amina.get("/settlement-accounts?kind=till&number=123456")
    form = till | {"institution": "first", "name": "Shop Ltd"}
    assert "check digit" in amina.post("/settlement-accounts", account="0000014578", **form)
    assert "pending approval" in amina.post("/settlement-accounts", account="0000014579", **form)
    approve(caller, amina)
    amina.get("/settlement-accounts?kind=till&number=123456")
    assert 'value="0000014579"' in amina.last.text


def test_customer_care_only_reads(served, invite, caller):
    neema = invite(served, "neema", "care").begin().client
    for page, fields in ((PAGE, {"resolution": pb.RESOLUTION_REFUND}), ("/suspense", {"kind": "sender"})):
        assert "KES 500.00" in neema.get(page).replace("\xa0", " ")
        assert "Submit for approval" not in neema.last.text
        neema.post(page, reason="Line 7", **fields)
        assert neema.last.status_code == 403
