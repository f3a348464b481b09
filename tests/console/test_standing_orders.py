"""The pages about standing orders."""

from kibubu.ledger.v1 import ledger_pb2
from kibubu.standing_orders.v1 import standing_orders_pb2 as pb

from console.web.context import RequestContext
from kibubu_shared.admin.calls import method_for
from tests.service.one_node import START_NS

ORDER = pb.StandingOrder(
    number=101, terms=pb.Terms(payee="888880", amount_minor=123_400, every_months=1), state=pb.ORDER_STATE_NEEDS_PIN,
    next_day=21_000, instalments=[pb.Instalment(due_day=20_969, status_name="price_has_changed")],
)  # fmt: skip
ANSWERS = {
    pb.GetAccountOrdersRequest: pb.ListStandingOrdersResponse(orders=[ORDER]),
    pb.ListRunsRequest: pb.ListRunsResponse(
        runs=[pb.Run(day=21_000, paid=2, paid_minor=90_000, refused={"insufficient_funds": 3}, end_time_ns=START_NS)]
    ),
    ledger_pb2.LookupAccountsRequest: ledger_pb2.LookupAccountsResponse(
        accounts=[{"account_number": 7, "ledger": 404, "kind": 1, "name": "Ada"}]
    ),
}


def test_finance_sees_each_days_totals_and_care_sees_a_customers_orders(served, invite, monkeypatch):
    amina, baraka = (invite(served, *one).begin().client for one in (("amina", "finance"), ("baraka", "care")))
    monkeypatch.setattr(RequestContext, "ask", lambda _, request: method_for(request) and ANSWERS[type(request)])
    page = amina.get("/standing-orders")
    assert [one for one in ("2027-07-01", "900.00", "insufficient_funds: 3") if one not in page] == []
    page = baraka.get("/accounts/7/standing-orders")
    assert [one for one in ("1,234.00", "2027-05-31", "The fee has risen", "must resume") if one not in page] == []
