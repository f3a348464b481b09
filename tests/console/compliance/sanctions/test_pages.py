"""A compliance officer imports a list, decides alerts, and lifts a freeze."""

import re
from itertools import product
from unittest.mock import Mock

import pytest
from kibubu.compliance.v1.compliance_pb2 import AccountHolder
from kibubu.feed.v1.feed_pb2 import OutsidePayment

from console.compliance.cases.alerts import open_case
from console.compliance.sanctions import lists, officer_pages, subjects
from console.compliance.sanctions.matching import Matcher, Subject
from kibubu_client import KibubuError
from node.service.accounts.freezes import has_legal_freeze
from node.service.payments.screening import NAMED, BlockedParties, Named, NamedPerson
from tests.console.compliance.sanctions.test_files import SAMPLES
from tests.service.products.compliance.test_servicer import receive, screening
from tests.service.products.rails.exchange import payment_in_suspense

pytestmark = pytest.mark.timeout(400)  # the first payment of a machine waits for the compiler
PAGE, NAME = "/compliance/sanctions", "Barasa Wamulitse"


def upload(client, name, content=None, **fields):
    client.get(PAGE)
    return client.post(PAGE, files={"file": (name, content or (SAMPLES / name).read_bytes())}, **fields)


def raise_alert(office):
    """Rename a customer, and raise the alert that the worker would. Return the case's path."""
    bank, records = office.bank, office.served.parts.records
    update = {"request_id": bank.new_id(), "account_number": bank.me.account, "set_name": NAME}
    office.run(bank.call("UpdateAccounts", "operator/juma", updates=[update]))
    page = office.run(bank.call("ListAccountHolders", "review/review", account_numbers=[bank.me.account]))
    holder: AccountHolder = page.holders[0]
    with records.transaction() as db:
        (match,) = Matcher(lists.current_entries(db)).matches(subjects.subject_of(holder))
        return f"/compliance/cases/{open_case(db, subjects.holder_alert(records.secret, holder, match), 1)}"


def test_only_a_compliance_officer_imports_a_list_and_a_short_file_needs_permission(office):
    officer, care = office.user("amina", "compliance"), office.user("neema", "care")
    assert "nobody is screened" in officer.get(PAGE)
    assert "does not have access" in care.get(PAGE)
    assert "Imported UN: 3 entries added" in upload(officer, "un.xml")
    assert "Imported KE: 4 entries added" in upload(officer, "domestic.csv", list="ke")
    short = b"".join((SAMPLES / "domestic.csv").read_bytes().splitlines(keepends=True)[:2])
    assert "would remove 3 of 4 entries" in upload(officer, "domestic.csv", short, list="KE")
    assert "3 removed" in upload(officer, "domestic.csv", short, list="KE", allow_removals="on")


def test_a_confirmed_match_freezes_at_once_and_only_two_officers_lift_it(office):
    first, second = office.user("amina", "compliance"), office.user("baraka", "compliance")
    upload(first, "domestic.csv", list="KE")
    case, bank = raise_alert(office), office.bank
    shown = first.get(case)
    assert all(text in shown for text in (NAME, "Barasa Nyondekwa Wamulitse", "1984-06-23", "KE-001"))
    decide = {"alert": 1, "why_1": "Seen in person."}
    assert "must be frozen" in first.post(f"{case}/alerts", decision="confirm_number", **decide)
    first.post(f"{case}/alerts", decision="confirm", **decide)
    assert not has_legal_freeze(bank.store, bank.me.account)
    assert "Confirmed and frozen" in first.confirm()
    assert has_legal_freeze(bank.store, bank.me.account)
    assert not office.run(bank.listed(method="SetLegalFreeze"))
    seen_by_care = office.user("neema", "care").get(f"/accounts/{bank.me.account}")
    assert not re.search("(?i)sanction|complian|amina|in person", seen_by_care)

    def lift(client, step, **fields):
        client.get(PAGE)
        said = client.post(f"{PAGE}/lift", alert=1, step=step, **fields)
        with office.served.parts.records.reading() as db:
            return said, [bool(row.lifted_ns) for row in lists.all_freezes(db)]

    assert lift(second, "approve")[1] == [False]
    assert "amina: Delisted." in lift(first, "request", why="Delisted.")[0]
    assert lift(first, "approve")[1] == [False]
    assert lift(second, "approve")[1] == [True]
    shown = second.get(case)
    assert all(text in shown for text in ("amina: asked to lift the freeze", "Delisted.", "baraka: lifted the freeze"))
    assert "Delisted." not in second.get("/compliance/log")  # An erasure could not remove a name from that log.


def test_confirming_an_outside_party_blocks_it_at_once(office):
    officer, bank, records = office.user("amina", "compliance"), office.bank, office.served.parts.records
    upload(officer, "list.csv", f"name\nTesfaye Bekele\n{NAME}".encode(), list="KE")
    office.run(payment_in_suspense(bank, bank.business.parts))
    start, blocked = bank.store.applied_position, BlockedParties(bank.store)
    for reference in "23":
        office.run(receive(bank, bank.me, reference))
    named = Named(bank.me.account, 700, "KES", (NamedPerson("Grace Otieno", False), NamedPerson(NAME.upper(), True)))
    office.run(bank.business.parts.admission.submit(commands=[NAMED.put(77, named)]))
    with records.transaction() as db:
        for payment in screening(bank, start).outside_payments:
            for match in Matcher(lists.current_entries(db)).matches(subjects.party_of(payment)):
                number = open_case(db, subjects.payment_alert(db, records.secret, payment, match), 1)
    case = f"/compliance/cases/{number}"
    assert NAME.upper() in officer.get(case)
    assert "has no number" in officer.post(f"{case}/alerts", decision="confirm_number", alert=3, why_3="It is him.")
    for alert, decision in enumerate(("confirm_number", "confirm_only", "confirm_only"), 1):
        officer.post(f"{case}/alerts", decision=decision, alert=alert, **{f"why_{alert}": "The bank confirmed it."})
        if decision == "confirm_only":
            officer.confirm()
        found = [blocked.has("0011"), blocked.has(name="Tesfaye Bekele"), blocked.has(name=NAME)]
        assert found == [True, alert > 1, alert > 2]
    assert not has_legal_freeze(bank.store, bank.me.account)
    assert not office.run(bank.listed(method="SetPartyBlock"))
    assert officer.get(PAGE).count("Outside party") == 3


def test_the_block_and_the_freeze_of_the_partys_own_wallet_are_stored_although_the_ledger_fails(office, monkeypatch):
    officer, bank, records = office.user("amina", "compliance"), office.bank, office.served.parts.records
    upload(officer, "list.csv", b"name\nTesfaye Bekele", list="KE")
    office.run(payment_in_suspense(bank, bank.business.parts))
    start = bank.store.applied_position
    for number in (bank.friend.phone, f"0{bank.friend.phone[3:]}"):  # The second may be a stranger's bank account.
        office.run(receive(bank, bank.me, number, number))
    with records.transaction() as db:
        for payment in screening(bank, start).outside_payments:
            (match,) = Matcher(lists.current_entries(db)).matches(subjects.party_of(payment))
            case = f"/compliance/cases/{open_case(db, subjects.payment_alert(db, records.secret, payment, match), 1)}"
    monkeypatch.setattr(officer_pages, "ask_leader", Mock(side_effect=KibubuError("no leader")))
    for alert in (1, 2):
        assert f"#{bank.friend.account}" in officer.get(case)
        officer.post(f"{case}/alerts", decision="confirm", alert=alert, **{f"why_{alert}": "It is him."})
        officer.confirm()
    with records.reading() as db:
        stored = {(row.alert, row.account) for row in lists.all_freezes(db) if row.account or row.party_marks}
    assert stored == {(1, bank.friend.account), *product((1, 2), (lists.OUTSIDE, bank.me.account))}


def test_an_alert_about_a_payment_does_not_freeze_an_account_that_was_opened_after_it(office):
    """After a restore, the alert's account number may belong to somebody else."""
    officer, bank, records = office.user("amina", "compliance"), office.bank, office.served.parts.records
    upload(officer, "domestic.csv", list="KE")
    payment = OutsidePayment(payment_id=bank.new_id(), account_number=bank.me.account, currency="KES", name=NAME)
    payment.timestamp_ns = payment.position = 1
    with records.transaction() as db:
        (match,) = Matcher(lists.current_entries(db)).matches(Subject((NAME,)))
        case = f"/compliance/cases/{open_case(db, subjects.payment_alert(db, records.secret, payment, match), 1)}"
    officer.get(case)
    officer.post(f"{case}/alerts", decision="confirm", alert=1, why_1="Seen in person.")
    assert "account to freeze" in officer.confirm()
    assert not has_legal_freeze(bank.store, bank.me.account)
