"""A leader that takes fraud reports. `me` is the victim, and the mules have no money of their own."""

from node.ledger.columns import AccountKind
from node.service.settings.protection import TERMS
from tests.service.one_node import PIN
from tests.service.outputs.audit.bank import Bank

ANALYST, CARE, DAY_S = "analyst/amina", "care/neema", 86_400
SCAM, TAKEOVER = "FRAUD_KIND_SCAM", "FRAUD_KIND_TAKEOVER"


def take_reports(town, more="wait_h = 0"):
    body = f'currency = "KES"\neffective = 2020-01-01T00:00:00Z\nreporters_min = 0\n{more}'.encode()
    town.document("protection", TERMS.check_document("", body), body)


async def upheld_report(bank, call):
    """Return the fields that propose to reimburse a payment of KES 500, of which nothing is held."""
    take_reports(bank.town)
    await bank.pay()
    made = await call("ReportFraud", CARE, request_id=bank.new_id(), kind=SCAM, account_number=bank.me.account)
    fields = {"request_id": bank.new_id(), "number": made.number}
    await call(
        "DecideFraudReport", ANALYST, state="REPORT_STATE_UPHELD", spared_accounts=[bank.friend.account], **fields
    )
    bank.town.fund([(bank.leader.view.parties.system(bank.me.ledger, "fraud-reimbursements"), 50_000)])
    return fields | {"reimburses": True}


class Hotline(Bank):
    def __init__(self, folder):
        super().__init__(folder)
        self.node.put_rules()
        take_reports(self.town)
        self.fund = self.node.account("system", "KES/fraud-reimbursements", kind=AccountKind.SUSPENSE)
        self.town.fund([(self.fund, 10**8)])
        self.new_people()

    def new_people(self):
        (self.me,) = self.town.parties([AccountKind.CUSTOMER], shillings=100_000)
        self.mule, self.other = self.town.parties([AccountKind.CUSTOMER] * 2)

    async def send(self, payer, payee, amount_minor):
        """Amounts up to KES 100 have no fee."""
        outcome = await self.pay(payer, payee=payee.phone, amount_minor=amount_minor)
        assert outcome.status_name == "ok"
        return outcome.receipt

    async def report(self, **changes):
        usual = {"request_id": self.new_id(), "kind": SCAM, "msisdn": self.me.phone, "currency": "KES"}
        answer = await self.call("ReportFraud", **usual | {"pin": "" if "id_number" in changes else PIN} | changes)
        if answer.number:
            self.number = answer.number
        return answer

    async def case(self):
        return (await self.call("GetFraudReport", ANALYST, number=self.number)).report

    async def judge(self, state="UPHELD", **more):
        fields = {"request_id": self.new_id(), "number": self.number, "state": f"REPORT_STATE_{state}"}
        return (await self.call("DecideFraudReport", ANALYST, **fields | more)).report

    async def propose_payout(self, **more):
        fields = {"request_id": self.new_id(), "number": self.number}
        return (await self.call("ProposeFraudPayout", ANALYST, **fields | more)).proposal_id

    async def pay_out(self, **more):
        assert (await self.second(await self.propose_payout(**more))).outcome == "ok"

    def held(self, *parties):
        return [self.town.balance(one.account) - self.town.available(one.account) for one in parties]

    async def labels(self):
        return [one.is_fraud for one in (await self.call("ListLabels", "operator/amina")).labels]

    def notices(self, party):
        page = self.feed.read(1, 0, self.store.applied_position, payments=True, transfers=True, notices=True)
        found = (one.fraud_report for one in page.events if one.fraud_report.msisdn == party.phone)
        return [(one.occasion, one.amount_minor) for one in found]
