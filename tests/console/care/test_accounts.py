from console.care.accounts import TEMPORARY_PINS
from kibubu_client.errors import NotAppliedError
from kibubu_client.reasons import METADATA, REASON_KEY
from kibubu_shared.admin.calls import Caller
from node.payments.pin import problem_with


def test_the_ledger_takes_every_temporary_pin():
    assert len(TEMPORARY_PINS) > 5_000
    assert [pin for pin in TEMPORARY_PINS if problem_with(pin)] == []


def test_the_reason_on_a_form_goes_with_its_calls(served, invite, monkeypatch):
    sent = []

    def leader(*_):
        sent.append(METADATA.get())
        raise NotAppliedError("no leader")

    client = invite(served, "neema", "care").begin().client
    monkeypatch.setattr(Caller, "leader", leader)
    client.post("/accounts/7/freeze", freeze_reason="Stolen\x07phone,\n ticket 12")
    client.get("/accounts/7")
    assert sent == [((REASON_KEY, b"Stolen phone, ticket 12"),), None]


def test_an_erasure_removes_the_terms_of_a_search_without_results(served, invite):
    client, log = invite(served, "neema", "care").begin().client, served.parts.audit_log
    client.get("/search", q="Zawadi Mwangi")
    assert [entry["detail"] for entry in log.newest(action="searched")] == ["Zawadi Mwangi"]
    log.erase_details(7)
    assert [entry["detail"] for entry in log.newest(action="searched")] == [""]
