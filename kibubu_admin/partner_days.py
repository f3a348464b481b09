"""Reads a partner's payments of one day in both directions, for reconciliation with the partner's statement."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import date
from typing import Any

from kibubu.rails.v1 import rails_pb2 as pb

from kibubu_admin.calls import Caller, ask_leader


def all_pages(caller: Caller, request: Any) -> Iterator[Any]:
    """Yield the payments of every page of a request that has a page token."""
    while True:
        page = ask_leader(caller, request)
        yield from page.payments
        if not page.next_page_token:
            return
        request.page_token = page.next_page_token


def outgoing_on(caller: Caller, partner: str, currency: str, day: date) -> Iterator[pb.OutgoingPayment]:
    return all_pages(caller, pb.GetPartnerReportRequest(partner=partner, currency=currency, day=day.isoformat()))


def incoming_on(caller: Caller, partner: str, currency: str, day: date) -> Iterator[pb.IncomingPayment]:
    return all_pages(caller, pb.ListIncomingPaymentsRequest(partner=partner, currency=currency, day=day.isoformat()))


def outgoing_state(state: pb.State.ValueType) -> str:
    return pb.State.Name(state).removeprefix("STATE_").lower()


def incoming_state(payment: pb.IncomingPayment) -> str:
    """Return credited, refused, in_suspense, allocated (out of suspense), differs or unfinished."""
    result = payment.received.result
    if result == pb.INCOMING_RESULT_IN_SUSPENSE and not payment.is_in_suspense:
        return "allocated"
    name = pb.IncomingResult.Name(result).removeprefix("INCOMING_RESULT_").lower()
    return "unfinished" if result == pb.INCOMING_RESULT_TRY_AGAIN else name
