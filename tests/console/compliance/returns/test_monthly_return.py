"""The monthly return against figures that are calculated here, from what was paid."""

import pytest
from kibubu.review.v1 import review_pb2

from console.database.tables.care import account_notes
from console.database.tables.compliance import incidents
from console.index import tables
from node.ledger.columns import AccountKind
from node.ledger.statuses import FraudDecision, PaymentKind
from tests.console.compliance.returns.filing import go_to, index_until_now, local_ns, monthly, workbook
from tests.service.one_node import PIN

FORMULA = '=HYPERLINK("http://example.invalid")'


def pay(office, shillings, payer=None, *, decision=FraudDecision.ALLOW, **changes):
    """Pay at the clock's exact time."""
    bank = office.bank
    bank.town.check.decision = decision
    payment = bank.payment(payer, amount_minor=100 * shillings, **changes)
    outcome = office.run(bank.call("MakePayment", payment=payment, pin=PIN)).outcome
    return payment.payment_id, outcome


def decide(office, payment_id, verdict):
    office.run(office.bank.call("DecideHeldPayment", "analyst/imani", payment_id=payment_id, verdict=verdict))


def label_as_fraud(office, payment_id):
    bank, body = office.bank, b'label = "fraud"\nsource = "confirmed"'
    fields = {"request_id": bank.new_id(), "kind": "fraud_label", "key": payment_id.hex(), "body": body}
    assert not office.run(bank.call("PutDocument", "analyst/imani", **fields)).status


def import_statement(client, account, closing):
    lines = ":20:1", f":25:{account}", ":28C:1", f":60F:C261124KES{closing},00", f":62F:C261201KES{closing},00", "-"
    client.post("/trust/statement", files={"file": ("bank.sta", "\n".join(lines).encode())})


@pytest.fixture
def fees(office):
    """Make the payments of November and December, and return the fees of November's, with their excise duty."""
    bank, hold = office.bank, FraudDecision.HOLD
    idle, refused, held = bank.town.parties([AccountKind.CUSTOMER] * 3, shillings=10_000)
    sent, to_reverse = pay(office, 500)[1], pay(office, 700)
    assert office.run(bank.reverse(bank.friend, to_reverse[1].receipt, 30_000)).status_name == "ok"
    label_as_fraud(office, to_reverse[0])
    pay(office, 250, kind=PaymentKind.PAY_TILL, payee=bank.shop.number)
    cash = pay(office, 1_000, kind=PaymentKind.CASH_OUT, payee=bank.agent.number)[1]
    assert pay(office, 50_000, idle)[1].status_name == "insufficient_funds"
    pay(office, 900, refused, decision=FraudDecision.REFUSE)
    released, rejected = pay(office, 1_100, decision=hold), pay(office, 1_300, refused, decision=hold)
    decide(office, released[0], review_pb2.VERDICT_RELEASE)
    decide(office, rejected[0], review_pb2.VERDICT_REFUSE)
    assert not office.run(bank.debit(amount_minor=4_200, debit_account=idle.account)).results[0].status
    go_to(office, "2026-12-01T00:00", -1_000_000)
    late, last = pay(office, 1_700, held, decision=hold), pay(office, 1_900)[1]
    go_to(office, "2026-12-01T00:00")  # it is still November in UTC
    pay(office, 2_300)
    decide(office, late[0], review_pb2.VERDICT_RELEASE)
    bank.town.parties([AccountKind.CUSTOMER])
    go_to(office, "2027-01-01T09:00")
    index_until_now(office)
    return sum(
        one.fee_minor for one in (sent, to_reverse[1], cash, released[1], last)
    ) / 100, cash.commission_minor / 100


def test_each_figure_equals_an_independent_calculation(office, fees):
    (fee, commission), finance = fees, office.user("juma", "finance")
    november, december = monthly(finance, "2026-11"), monthly(finance, "2026-12")
    sends = 500 + 700 + 1_100 + 1_900
    value = sends + 300 + 250 + 1_000
    assert {kind: row[:2] for kind, row in november["Payments"].items()} == {
        "Send money": [4, sends], "Buy goods": [1, 250], "Withdrawal": [1, 1_000], "Reversal": [1, 300],
        "Total": [7, value],
    }  # fmt: skip
    assert sum(november["Payments"]["Total"][2:4]) == pytest.approx(fee)
    assert december["Payments"]["Send money"][:2] == [2, 2_300 + 1_700]
    floats = 10**12 + 5 * 100_000 + 3 * 10_000
    assert november["Tie-out"]["Not part of a payment: Float"] == [floats]
    assert november["Tie-out"]["Not part of a payment: Transfer by the operator"] == [42]
    debits = value + fee + commission + 42 + floats
    assert november["Tie-out"]["Total"] == november["Tie-out"]["Debits in the trial balance"] == [debits]
    assert november["Trial balance"]["Total"] == [0, debits, debits, 0, debits, debits]
    assert november["Tie-out"]["Difference"] == december["Tie-out"]["Difference"] == [0]
    assert november["Accounts"] == {
        "Customer": [5, 5, 1, 1], "Agent": [1, 1, 1, 1], "Till": [1, 1, 1, 1], "Paybill": [1, 1, 0, 0],
    }  # fmt: skip
    assert (december["Accounts"]["Customer"], december["Accounts"]["Agent"]) == ([6, 1, 2, 2], [1, 0, 0, 1])
    assert november["Fraud"] == {
        "Confirmed fraud that was stopped": [1, 1_300], "Confirmed fraud that was paid": [1, 700],
        "Of which returned by the end of the month": [1, 300], "Refused by the fraud check": [1, 900],
        "Held, then released": [2, 1_100 + 1_700], "Held, then rejected or cancelled": [1, 1_300],
        "Held, then expired": [0, 0], "Still on hold": [0, 0],
    }  # fmt: skip
    assert {tuple(row) for row in december["Fraud"].values()} == {(0, 0)}
    assert monthly(office.user("zuri", "compliance"), "2026-11") == november
    shillings = monthly(finance, "2026-11", currency="UGX")
    assert (shillings["Payments"]["Total"][:2], shillings["Summary"]["Confirmed fraud that was paid"]) == ([0, 0], [0])


def test_a_return_with_a_gap_or_a_difference_is_marked(office, fees):
    finance = office.user("juma", "finance")
    summary = monthly(finance, "2026-11")["Summary"]
    assert summary["Status"] == summary["Trust coverage"] == ["Incomplete"]
    assert "Trust account: No statement has been imported." in summary
    assert "INCOMPLETE.xlsx" in finance.last.headers["content-disposition"]
    required = monthly(finance, "2026-11")["Trust account"]["Required balance"][0]
    for account, closing in (("0123", int(required) * 3 // 4), ("0456", int(required) // 4 - 1)):
        import_statement(finance, account, closing)
    found = monthly(finance, "2026-11")
    assert (found["Summary"]["Status"], found["Summary"]["Trust coverage"]) == (["Complete"], [0.9999])
    assert (found["Trust account"]["Shortfall"], found["Trust account"]["0123"][1]) == ([1], 0.75)
    assert finance.last.headers["content-disposition"].endswith('"monthly-return-KES-2026-11.xlsx"')
    revenue, postings = tables.revenue, tables.postings
    for fault in (
        revenue.update().where(revenue.c.kind == 2).values(amount_minor=revenue.c.amount_minor + 1),
        postings.update().where(postings.c.payment_kind == 2).values(credits_minor=0),
    ):
        with office.served.parts.index.writing() as db:
            db.execute(revenue.update().where(revenue.c.kind == 2).values(amount_minor=25_000))
            db.execute(fault)
        summary = monthly(finance, "2026-11")["Summary"]
        assert summary["Status"] == ["Incomplete"]
        assert "The figures do not agree with the trial balance. Do not file this return." in summary


def test_a_month_must_be_over_and_in_the_index(office):
    go_to(office, "2026-12-01T00:00", -1_000_000)
    index_until_now(office)
    finance = office.user("juma", "finance")
    assert "has not ended yet" in finance.get("/returns/monthly", month="2026-11")
    go_to(office, "2026-12-01T00:00")
    assert "has only reached 2026-11-30 23:59:59" in finance.get("/returns/monthly", month="2026-11")
    for month in ("", "2026-13", "2026-11-01", "1969-12", "２０２６-10"):
        assert "Enter a month" in finance.get("/returns/monthly", month=month)
        assert finance.last.status_code == 400
    for role in ("care", "analyst", "operations", "auditor"):
        other = office.user(f"a-{role}", role)
        for path in ("/returns", "/returns/monthly", "/returns/unclaimed"):
            assert "does not have access" in other.get(path, month="2026-10", day="2026-10-31")


def test_complaints_count_in_the_month_of_each_step(office):
    (abroad,) = office.bank.town.parties([AccountKind.CUSTOMER], 800)
    rows = [
        {"request_id": bytes([at]), "account": account, "account_name": "", "status": status, "text": "", "author": "",
         "time_ns": local_ns(opened), "resolved_ns": local_ns(resolved) if resolved else 0}
        for at, (account, status, opened, resolved) in enumerate([
            (office.bank.me.account, *row) for row in (
                ("resolved", "2026-10-01", "2026-10-31T23:59"), ("resolved", "2026-10-01", "2026-11-01"),
                ("resolved", "2026-11-02", "2026-11-04"), ("resolved", "2026-11-30", "2026-12-01"),
                ("open", "2026-11-01", ""), ("open", "2026-12-01", ""), ("note", "2026-11-05", ""),
            )
        ] + [(abroad.account, "open", "2026-11-05", "")])
    ]  # fmt: skip
    with office.served.parts.records.transaction() as db:
        db.execute(account_notes.insert(), rows)
    go_to(office, "2026-12-02")
    index_until_now(office)
    assert monthly(office.user("juma", "finance"), "2026-11")["Complaints"] == {
        "Complaints open at the start": [1], "Complaints received": [3], "Complaints resolved": [2],
        "Of which within 48 hours": [1], "Complaints open at the end": [2],
    }  # fmt: skip


def test_incidents_are_recorded_withdrawn_and_counted_once(office):
    go_to(office, "2026-12-02")
    index_until_now(office)
    operations, finance = office.user("wekesa", "operations"), office.user("juma", "finance")
    usual = {"kind": "outage", "service": "ussd", "description": FORMULA}
    for start, end, changes in (
        ("2026-11-10T10:00", "2026-11-10T11:00", {"id": "07" * 16}),
        ("2026-11-10T10:00", "2026-11-10T11:00", {"id": "07" * 16}),
        ("2026-11-10T10:30", "2026-11-10T11:15", {"service": "api"}),
        ("2026-11-10T10:35", "2026-11-10T10:40", {"service": "sms"}),
        ("2026-11-30T23:50", "2026-12-01T02:00", {}),
        ("2026-11-12 08:00", "2026-11-12 09:00", {"kind": "security"}),
        ("2026-11-13T08:00", "2026-11-13T09:00", {"description": "A mistake"}),
    ):
        assert "was recorded" in operations.post("/incidents", start=start, end=end, **usual | changes)
    for start, end, problem in (
        ("2026-11-10T10:00", "2026-11-10T10:00", "after the start"), ("10:00", "2026-11-10T10:00", "Enter a date"),
        ("2026-11-10T10:00", "2026-12-03T10:00", "future"), ("0001-01-01T00:00", "2026-11-10T10:00", "Enter a date"),
    ):  # fmt: skip
        assert problem in operations.post("/incidents", start=start, end=end, **usual)
    with office.served.parts.records.reading() as db:
        last = max(row.number for row in db.execute(incidents.select()))
    assert "A mistake" in operations.post("/incidents/withdraw", number=last)
    assert "Withdrawn by wekesa" in operations.confirm()
    finance.get("/incidents")
    assert "does not have access" in finance.post("/incidents/withdraw", number=1)
    summary = monthly(finance, "2026-11")["Summary"]
    assert [summary[one] for one in ("Outages", "Minutes with an outage", "Security incidents")] == [[4], [85], [1]]
    details = workbook(finance, "/returns/monthly", month="2026-11")["Incidents"]["F"][3:]
    assert [(cell.value, cell.data_type) for cell in details] == [(FORMULA, "s")] * 5


@pytest.mark.parametrize("language", ["sw", "fr"])
def test_each_sheet_has_a_valid_title_in_each_language(office, language):
    go_to(office, "2026-12-02")
    index_until_now(office)
    finance = office.user("juma", "finance")
    finance.http.headers["accept-language"] = language
    titles = workbook(finance, "/returns/monthly", month="2026-11").sheetnames
    assert [one for one in titles if len(one) > 31 or one[-1].isdigit() or one == "Summary"] == []
