"""The pages about savings."""

from kibubu.ledger.v1 import ledger_pb2
from kibubu.savings.v1 import savings_pb2 as pb

from console.finance import books
from console.finance.balances import BalanceRow
from console.web.context import RequestContext
from kibubu_shared.admin.vocabulary import AccountKind
from tests.service.one_node import START_NS

ANSWERS = {
    pb.GetSavingsTermsRequest: pb.GetSavingsTermsResponse(
        bank="Demo Bank", bands=[{"rate_bps": 325}], locks=[{"days": 30, "rate_bps": 650}],
        interest_paid_until_ns=START_NS,
    ),
    pb.GetSavingsRequest: pb.GetSavingsResponse(
        savings={"savings_account": 8, "balance_minor": 123_400, "target_minor": 500_000, "release_time_ns": START_NS}
    ),
    ledger_pb2.LookupAccountsRequest: ledger_pb2.LookupAccountsResponse(
        accounts=[{"account_number": 7, "ledger": 404, "kind": 1, "name": "Ada"}]
    ),
    ledger_pb2.GetCustomerStatementRequest: ledger_pb2.GetCustomerStatementResponse(
        lines=[{"timestamp_ns": START_NS, "description": "Withholding tax", "out_minor": 45}]
    ),
}  # fmt: skip


def test_finance_sees_the_position_and_care_sees_a_customers_savings(served, invite, monkeypatch):
    rows = [
        BalanceRow(AccountKind.SAVINGS, 0, "", "", 90_000, 0, 0),
        BalanceRow(AccountKind.SAVINGS, 5, "", "savings-bank", -95_000, 0, 0),
    ]
    amina, baraka = (invite(served, *one).begin().client for one in (("amina", "finance"), ("baraka", "care")))
    monkeypatch.setattr(RequestContext, "ask", lambda _, request: ANSWERS[type(request)])
    monkeypatch.setattr(books, "balance_rows", lambda *_: rows)
    page = amina.get("/savings")
    assert [one for one in ("Owed by the savings bank", "50.00", "900.00", "3.25 %", "6.5 %") if one not in page] == []
    page = baraka.get("/accounts/7/savings")
    assert [one for one in ("1,234.00", "5,000.00", "Withholding tax", "0.45") if one not in page] == []
