"""What becomes of a form when the ledger does not answer."""

from types import SimpleNamespace

import pytest
from kibubu.ledger.v1 import ledger_pb2

from console.access import roster
from console.web.context import RequestContext
from kibubu_client.errors import NotAppliedError, UnknownOutcomeError
from kibubu_shared.admin.access import console_users
from tests.console.access.invited import Invited

OUTLET = {"id": "07" * 16, "kind": "till", "number": "123456", "name": 'Duka "la" <Mama>'}


@pytest.mark.parametrize(
    ("error", "said"),
    [(UnknownOutcomeError, "the outcome is unknown"), (NotAppliedError, "Nothing was changed")],
)
def test_the_same_form_is_sent_again_with_the_same_id(served, invite, monkeypatch, error, said):
    sent = []

    def ask(_visit, request):
        if isinstance(request, ledger_pb2.LookupAccountsRequest):
            return SimpleNamespace(accounts=[ledger_pb2.Account()])
        if isinstance(request, ledger_pb2.CreateAccountsRequest):
            sent.extend(request.accounts)
        raise error("no answer")

    amina, baraka = (invite(served, name, console_users.OPERATIONS).begin().client for name in ("amina", "baraka"))
    monkeypatch.setattr(RequestContext, "ask", ask)
    assert said in amina.post("/outlets", **OUTLET)
    assert amina.last.status_code == 503
    assert "Resend" in amina.confirm()
    amina.post("/outlets", **OUTLET | {"id": "08" * 16})
    baraka.post("/outlets", **OUTLET)
    first, again, of_another_form, of_another_person = sent
    assert (again, again.name) == (first, OUTLET["name"])
    assert len({one.request_id for one in (first, of_another_form, of_another_person)}) == 3


def test_a_node_that_takes_no_connection_is_given_up(serve, config_file, authority_folder, deaf_address, monkeypatch):
    monkeypatch.setattr(roster, "LEDGER_DEADLINE_S", 0.05)
    text = config_file.read_text(encoding="utf-8")
    config_file.write_text(text.replace('"127.0.0.1:1"', f'"{deaf_address}"'), encoding="utf-8")
    demo = Invited(serve(), authority_folder, "amina", console_users.OPERATIONS, is_demo=True)
    demo.client.http.post("/login", data={"name": "amina", "password": demo.token})
    demo.client.get("/me")
    assert "The ledger is not available. Nothing was changed. Try again in a moment." in demo.client.post(
        "/outlets", **OUTLET
    )
    assert OUTLET.items() <= demo.client.hidden().items()


def test_what_may_have_been_done_stays_so_when_the_next_try_surely_fails(served, invite, monkeypatch):
    errors = [NotAppliedError, UnknownOutcomeError]

    def ask(*_):
        raise errors.pop()("no answer")

    amina = invite(served, "amina", console_users.OPERATIONS).begin().client
    monkeypatch.setattr(RequestContext, "ask", ask)
    assert "outcome is unknown" in amina.post("/outlets", **OUTLET)
    assert "outcome is unknown" in amina.confirm()
    assert errors == []


def test_a_fault_is_a_page_and_a_line_in_the_log(served, invite, monkeypatch, caplog):
    amina = invite(served, "amina", console_users.OPERATIONS).begin().client
    monkeypatch.setattr(RequestContext, "ask", lambda *_: 1 / 0)
    assert "Check whether your change was applied" in amina.post("/outlets", **OUTLET)
    assert (amina.last.status_code, "a page failed: POST /outlets" in caplog.text) == (500, True)


def test_pages_and_the_authenticator_carry_the_brand(served, invite, as_operator, monkeypatch):
    as_operator(brand="A&B Cash")
    issuers, amina = set(), invite(served, "amina", console_users.OPERATIONS)
    monkeypatch.setattr("pyotp.TOTP.provisioning_uri", lambda *_, issuer_name: issuers.add(issuer_name) or "otpauth:")
    page = amina.begin().client.http.get("/me").text
    assert (page.count("A&amp;B Cash"), "kibubu" in page.lower(), issuers) == (2, False, {"A&B Cash"})
