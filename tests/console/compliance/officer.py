"""A compliance officer in front of a ledger in which one registered customer has received and sent money."""

from pathlib import Path
from types import SimpleNamespace

import sqlalchemy as sa

from console.compliance.cases.alerts import MONITORING, Alert, open_case
from console.compliance.goaml.document import SAMPLE_PROFILE
from console.index.tables import payments
from tests.service.products.compliance.test_servicer import register
from tests.service.products.customers.counter import OWN_PIN, PHONE

SCHEMA_FILE = Path(__file__).parent / "goaml" / "schema.xsd"
DRAFT = {
    "narrative": "The deposits stay just below the limit.", "gender": "female", "nationality1": "ke",
    "residence": "KE", "address": "12 Jacaranda Lane", "city": "Kisumu",
}  # fmt: skip


class Officer:
    def __init__(self, office):
        self.office, self.parts, bank = office, office.served.parts, office.bank
        self.account = office.run(register(bank))
        outcomes = [office.run(bank.pay(payee=PHONE, amount_minor=minor)) for minor in (290_050, 280_000)]
        outcomes.append(office.run(bank.pay(SimpleNamespace(phone=PHONE), OWN_PIN, amount_minor=150_000)))
        assert not any(one.status for one in outcomes)
        self.receipts = [one.receipt for one in outcomes]
        office.index()
        with self.parts.index.reading() as db:
            self.places = tuple(db.scalars(sa.select(payments.c.place).where(payments.c.receipt.in_(self.receipts))))
        self.client = office.user("halima", "compliance")

    def alert(self, key="first", **changes):
        """Raise an alert, and return the path of its case."""
        usual = {
            "key": key, "kind": MONITORING, "rule": "structuring", "account": self.account, "currency": "KES",
            "places": self.places, "figures": {"total_minor": 570_050},
        }  # fmt: skip
        with self.parts.records.transaction() as db:
            return f"/compliance/cases/{open_case(db, Alert(**usual | changes), self.office.served.now_ns)}"

    def upload(self, name, content):
        return self.client.post("/compliance/settings/files", files={"file": ("file", content)}, name=name)

    def decide(self, case, decision="reporting", why="No lawful purpose is apparent.", alerts_seen=1):
        return self.client.post(f"{case}/decide", decision=decision, why=why, alerts_seen=alerts_seen)

    def begin_report(self, **alert):
        assert "applied" in self.upload("schema", SCHEMA_FILE.read_bytes())
        assert "applied" in self.upload("profile", SAMPLE_PROFILE)
        self.decide(case := self.alert(**alert))
        return case

    def validate(self, case, **changes):
        return self.client.post(f"{case}/report", step="validate", **DRAFT | changes)

    def download(self, case):
        return self.client.http.get(f"{case}/report.xml").content

    def file(self, case, reference="FIU-2027-0042"):
        self.client.get(f"{case}/report")
        return self.client.post(
            f"{case}/report/filed", digest=self.client.hidden().get("digest", ""), reference=reference
        )
