"""Lets a lender set its customers' overdraft limits, and list their debts."""

from __future__ import annotations

import re
from typing import Any

from kibubu.overdraft.v1 import overdraft_pb2 as pb

from api_edge.amounts import amount_text
from api_edge.dialect_interface import Response, json_response, non_empty
from api_edge.fields import Fields, objects_in, time_text
from api_edge.own.openapi import Section
from api_edge.request import Request, raise_refusal
from kibubu_client.overdrafts import LOAN_BOOK_AMOUNTS

LIMITS_IN_REQUEST_MAX = 1_000
_FIELDS = {"msisdn": "phone", "account_number": "customer_id"}

_LINE = pb.LoanBookLine(
    account_number=17, msisdn="254712000001", name="Wanjiku", borrowed_minor=40_000, fees_minor=400,
    closing_minor=40_400,
)  # fmt: skip
_EXAMPLE = {
    "phone": "254712000001", "name": "Wanjiku", "opted_in": True, "limit": "5000.00", "owed": "404.00",
    "borrowed": "400.00", "fees": "4.00", "overdue": False, "overdue_from": "2027-01-30T21:00:00.000Z",
    "customer_id": "17", "days_overdue": 0,
}  # fmt: skip

_OVERDRAFTS = Section("Overdrafts")


@_OVERDRAFTS.route(
    "POST /overdrafts/limits",
    answer={"changed": 1},
    body={"currency": "KES", "limits": [{"phone": "254712000001", "limit": "5000.00"}]},
    required=("currency", "limits"),
)
async def set_overdraft_limits(request: Request) -> Response:
    """Set up to 1,000 customers' limits; if one is refused, none changes"""
    fields = request.fields()
    currency, rows = fields.currency("currency"), objects_in(fields.value("limits"), "limits", LIMITS_IN_REQUEST_MAX)
    limits = [_limit(row, currency) for row in rows]
    wanted = pb.SetOverdraftLimitsRequest(credential=request.credential, currency=currency, limits=limits)
    response = raise_refusal(await request.client.set_overdraft_limits(wanted))
    if response.problems:
        problem = response.problems[0]
        raise rows[problem.index].invalid(_FIELDS.get(problem.field, problem.field), problem.rule)
    return json_response(200, {"changed": response.changed})


def _limit(row: Fields, currency: str) -> pb.Limit:
    wallet = row.integer("customer_id", 1, 1 << 62, 0)
    phone = row.phone("phone", currency) if "phone" in row or not wallet else ""
    return pb.Limit(msisdn=phone, account_number=wallet, limit_minor=_limit_minor(row, currency))


def _limit_minor(row: Fields, currency: str) -> int:
    """Return a row's limit. Unlike the amount of a payment, it may be zero."""
    is_zero = re.fullmatch(r"0(\.0+)?", str(row.value("limit")))
    return 0 if is_zero else row.amount_minor("limit", currency)


@_OVERDRAFTS.route(
    "GET /overdrafts",
    answer={"overdrafts": [_EXAMPLE], "next_page_token": "512"},
    query={"currency": "The currency, such as KES.", "page_token": "The previous page's next_page_token."},
    required=("currency",),
)
async def list_overdrafts(request: Request) -> Response:
    """List the customers who have opted in or owe money"""
    query = request.query()
    currency = query.currency("currency")
    wanted = pb.ListOverdraftsRequest(
        credential=request.credential, currency=currency, after_account_number=_after(query)
    )
    page = raise_refusal(await request.client.overdrafts(wanted))
    return _page("overdrafts", [_described(one) for one in page.overdrafts], page.next_after_account_number)


def _after(query: Fields) -> int:
    return query.integer("page_token", 0, 1 << 62, 0)


def _page(name: str, items: list[dict[str, Any]], next_after: int) -> Response:
    return json_response(200, {name: items, **non_empty(next_page_token=next_after and str(next_after))})


def _described(one: pb.Overdraft) -> dict[str, Any]:
    amounts = {"limit": one.limit_minor, "owed": one.owed_minor, "borrowed": one.borrowed_minor, "fees": one.fees_minor}
    write_off = {"amount": amount_text(one.written_off_minor, one.currency), "time": time_text(one.write_off_time_ns)}
    return {
        "customer_id": str(one.account_number),
        "phone": one.msisdn,
        "name": one.name,
        "opted_in": one.has_opted_in,
        **{name: amount_text(minor, one.currency) for name, minor in amounts.items()},
        "overdue": one.is_overdue,
        "days_overdue": one.days_overdue,
        **({"write_off": write_off} if one.write_off_time_ns else {}),
        **({"overdue_from": time_text(one.due_time_ns)} if one.due_time_ns else {}),
    }


def _line(one: pb.LoanBookLine, currency: str) -> dict[str, Any]:
    amounts = {name: amount_text(getattr(one, f"{name}_minor"), currency) for name in LOAN_BOOK_AMOUNTS}
    customer = {"customer_id": str(one.account_number), "phone": one.msisdn, "name": one.name}
    return {**customer, **amounts, "days_overdue": one.days_overdue}


@_OVERDRAFTS.route(
    "GET /overdrafts/loan-book",
    answer={"lines": [_line(_LINE, "KES")], "next_page_token": "512"},
    query={
        "currency": "The currency, such as KES.",
        "from": "The start of the period, such as 2026-11-30T21:00:00Z.",
        "to": "The end of the period, which is not included.",
        "page_token": "The previous page's next_page_token.",
    },
    required=("currency", "from", "to"),
)
async def get_loan_book(request: Request) -> Response:
    """Report how each customer's debt changed in a period, and how long it was overdue at the end"""
    query = request.query()
    currency, from_ns, to_ns = query.currency("currency"), query.time_ns("from"), query.time_ns("to")
    if to_ns <= from_ns:
        raise query.invalid("to", "must be later than from")
    wanted = pb.GetLoanBookRequest(
        credential=request.credential, currency=currency, from_time_ns=from_ns, to_time_ns=to_ns,
        after_account_number=_after(query),
    )  # fmt: skip
    page = raise_refusal(await request.client.loan_book(wanted))
    return _page("lines", [_line(one, currency) for one in page.lines], page.next_after_account_number)
