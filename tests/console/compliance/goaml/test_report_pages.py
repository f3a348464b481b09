from xml.etree import ElementTree

import pytest
import sqlalchemy as sa
from kibubu.compliance.v1.compliance_pb2 import GetOutsidePaymentRequest, GetOutsidePaymentResponse

from console.compliance.cases.alerts import THRESHOLD
from console.compliance.goaml.document import SAMPLE_PROFILE
from console.compliance.goaml.schema import load_schema
from console.database.tables import metadata
from console.erasure import Erasures, erase_from_cases
from console.index.tables import accounts, erasures
from console.web.context import RequestContext
from kibubu_shared.admin.vocabulary import AccountKind
from node.service.accounts.sub_accounts import opening
from tests.console.compliance.officer import DRAFT, SCHEMA_FILE
from tests.console.conftest import database_table
from tests.service.products.customers.counter import ID_NUMBER, PHONE


def texts(content, path):
    report = ElementTree.fromstring(content)
    assert load_schema(SCHEMA_FILE.read_bytes()).is_valid(report)
    return [one.text for one in report.findall(path)]


def rename(officer, party, **values):
    with officer.parts.index.writing() as db:
        db.execute(accounts.update().where(accounts.c.number == party.account).values(**values))


class TestOnBothDatabases:
    @pytest.fixture
    def database_settings(self, place):
        return database_table(place)

    def test_a_report_is_validated_downloaded_filed_and_later_erased(self, officer):
        case, bank = officer.begin_report(), officer.office.bank
        rename(officer, bank.friend, name="Aïssatou & Sons\x0b")
        assert "The report has changed" in officer.file(case)
        assert "report is valid" in officer.validate(case)
        assert "Download the report" in officer.file(case)
        officer.download(case)
        old_digest = officer.client.hidden()["digest"]
        officer.client.post(f"{case}/report", step="save", **DRAFT | {"occupation": "Fishmonger"})
        assert b"The report has changed" in officer.download(case)
        officer.validate(case, occupation="Fishmonger")
        content = officer.download(case)
        assert "has changed" in officer.client.post(f"{case}/report/filed", digest=old_digest, reference="1")
        assert "This field is required" in officer.file(case, "")
        assert "Regulator's reference FIU-2027-0042" in officer.file(case)
        assert "already been decided" in officer.validate(case)
        assert "already been decided" in officer.decide(case, "dismissed")
        assert officer.download(case) == content
        assert texts(content, "report_code") + texts(content, ".//indicator") == ["STR", "SPOS"]
        assert texts(content, "transaction/transactionnumber") == officer.receipts
        assert texts(content, "transaction/amount_local") == ["2900.50", "2800.00", "1500.00"]
        assert texts(content, ".//t_to_my_client/to_account/account") == [PHONE] * 2
        assert texts(content, ".//t_to/to_account/account_name") == ["Aissatou Sons"]
        assert texts(content, ".//t_from_my_client//t_person/*")[:7] == [
            "F", "Zawadi", "Mwangi", "1990-12-31T00:00:00", ID_NUMBER, "KE", "KE",
        ]  # fmt: skip

        def stored_after_erasing(account):
            with officer.parts.index.writing() as db:
                db.execute(erasures.insert(), {"account": account, "place": account, "is_scrubbed": True})
            assert Erasures(officer.parts.records, officer.parts.index, officer.parts.time_ns).apply()
            with officer.parts.records.reading() as db:
                tables = (one for one in metadata.tables.values() if one.name.startswith(("case", "goaml", "compl")))
                return repr([tuple(row) for table in tables for row in db.execute(sa.select(table))])

        personal = ("Zawadi", ID_NUMBER, "1990-12-31", "Jacaranda", "Fishmonger", "lawful purpose", "just below")
        stored = stored_after_erasing(bank.friend.account)
        assert ("Aissatou" in stored, all(one in stored for one in personal)) == (False, True)
        stored = stored_after_erasing(officer.account)
        assert ([one for one in personal if one in stored], "FIU-2027-0042" in stored) == ([], True)


def test_every_missing_or_invalid_field_is_named(officer):
    officer.decide(case := officer.alert())
    assert "upload the goAML schema and profile" in officer.validate(case)
    officer.begin_report()
    said = officer.client.post(f"{case}/report", step="validate")
    problems = said.partition("must be corrected ")[2].partition(" Deadline")[0]
    assert problems.split(" : This field is required.") == [
        "Grounds for the report", " Gender", " Nationality", " Country of residence", " Street address", "",
    ]  # fmt: skip
    assert "Town or city : This field is required" in officer.validate(case, city="")
    said = officer.validate(case, nationality1="XX", indicators="SPOS, WRONG")
    assert ("Nationality : value doesn't match" in said, "Indicator codes : value" in said) == (True, True)
    for field, value in (("residence", "Kenya"), ("issue_date", "2020-02-30"), ("gender", "x"), ("city", "x" * 256)):
        officer.validate(case, **{field: value})
        assert f'name="{field}" aria-invalid' in officer.client.last.text
    officer.upload("profile", SAMPLE_PROFILE.replace(b'"STR"', b'"SUS"'))
    assert "report/report_code : value doesn't match" in officer.validate(case)
    assert "has changed" in officer.file(case)
    assert "decision was saved" in officer.decide(case, "dismissed")
    assert officer.client.http.get(f"{case}/report").status_code == 404


def test_the_reported_balance_includes_savings(officer):
    town = officer.office.bank.town
    town.commands([opening(town.node.store, officer.account, AccountKind.SAVINGS, "Savings")])
    town.fund([(town.node.store.accounts_total, 1_000_000 - town.balance(officer.account))])
    officer.validate(case := officer.begin_report())
    assert set(texts(officer.download(case), ".//balance")) == {"10000.00"}


def test_a_threshold_report_needs_no_grounds_but_all_its_payments_and_names_outside_parties(officer, monkeypatch):
    def ask(ctx, request, real=RequestContext.ask):
        if isinstance(request, GetOutsidePaymentRequest):
            party = {"name": "Jabari Odera", "number": "0011223344", "institution": "Lakeside Bank"}
            return GetOutsidePaymentResponse(payment={"payment_id": request.payment_id, **party})
        return real(ctx, request)

    monkeypatch.setattr(RequestContext, "ask", ask)
    rename(officer, officer.office.bank.friend, kind=AccountKind.OTHER)
    case = officer.begin_report(kind=THRESHOLD, rule="large_cash")
    assert "report is valid" in officer.validate(case, narrative="")
    content = officer.download(case)
    assert texts(content, "report_code") + texts(content, "reason") == ["CTR"]
    assert texts(content, ".//t_to/to_account/*") == ["Lakeside Bank", "Lakeside Bank", "0011223344", "Jabari Odera"]
    officer.decide(case := officer.alert("second", kind=THRESHOLD, places=(*officer.places, 1 << 50)))
    assert "not in the search index: 1." in officer.validate(case)


def test_a_ring_is_reported_with_the_payments_between_people_who_only_carried_its_money(officer):
    owner = {"first_name": "Jabari", "last_name": "Odera", "birthdate": "1961-04-02", "id_number": "7654321"}
    ring = {"rule": "commission_ring", "account": officer.office.bank.agent.account, "to_ns": 1 << 62}
    case = officer.begin_report(**ring)
    assert "report is valid" in officer.validate(case, **owner)
    assert texts(officer.download(case), "transaction/transactionnumber") == officer.receipts


def test_a_later_alert_does_not_make_a_newer_payment_the_evidence_of_an_earlier_one(officer):
    officer.alert("before a restore", places=officer.places[:1], to_ns=1)
    case = officer.alert("after it", places=officer.places[1:], to_ns=1 << 62)
    assert "not in the search index: 1." in officer.client.get(case)


def test_a_holder_is_erased_from_a_report_whose_schema_has_no_client_numbers(officer):
    case, lines = officer.begin_report(), SCHEMA_FILE.read_bytes().splitlines()
    assert "applied" in officer.upload("schema", b"\n".join(one for one in lines if b'"client_number"' not in one))
    assert "report is valid" in officer.validate(case)
    assert ID_NUMBER.encode() in officer.download(case)
    with officer.parts.records.transaction() as db:
        erase_from_cases(db, officer.account)
    content = officer.download(case).decode()
    assert [one for one in ("Zawadi", ID_NUMBER, officer.receipts[0]) if one in content] == officer.receipts[:1]


def test_a_suspicion_without_payments_is_reported_as_an_activity_of_the_owner_who_is_entered(officer):
    case = officer.begin_report(account=officer.office.bank.shop.account, places=())
    assert "First name : This field is required. Last name" in officer.validate(case)
    owner = {"first_name": "Jabari", "last_name": "Odera", "birthdate": "1961-04-02", "id_number": "7654321"}
    assert "report is valid" in officer.validate(case, **owner)
    content = officer.download(case)
    assert texts(content, "report_code") + texts(content, "activity//personal_account_type") == ["SAR", "BUS"]
    assert "must be a valid XSD" in officer.upload("schema", b"not XML")
    assert "rentity_id: missing" in officer.upload("profile", b"")
    assert officer.client.http.get("/compliance/settings/profile.toml").content == SAMPLE_PROFILE
