"""Reads a partner's payments of one day in both directions, for reconciliation with the partner's statement."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import date

from kibubu.rails.v1 import rails_pb2 as pb
from kibubu.rails.v1 import reconciliation_pb2
from kibubu.rails.v1.reconciliation_pb2 import PartnerEntry, Period

from kibubu_shared.admin.calls import Caller, all_items, pages


def entry_pages(caller: Caller, period: Period) -> Iterator[reconciliation_pb2.ListPartnerEntriesResponse]:
    """Yield what was booked on the partner's account, newest first."""
    return pages(caller.report, reconciliation_pb2.ListPartnerEntriesRequest(period=period))


def entries_on(caller: Caller, partner: str, currency: str, day: date) -> list[PartnerEntry]:
    period = Period(partner=partner, currency=currency, first_day=str(day), last_day=str(day))
    return [one for page in entry_pages(caller, period) for one in page.entries][::-1]


def entry_kind(entry: PartnerEntry) -> str:
    if not entry.payment_id:
        return "transfer"
    return "reversed" if entry.amount_minor < 0 else "credited" if entry.is_incoming else "settled"


def outgoing_on(caller: Caller, partner: str, currency: str, day: date) -> Iterator[pb.OutgoingPayment]:
    return all_items(caller, pb.GetPartnerReportRequest(partner=partner, currency=currency, day=str(day)), "payments")


def incoming_on(caller: Caller, partner: str, currency: str, day: date) -> Iterator[pb.IncomingPayment]:
    return all_items(
        caller, pb.ListIncomingPaymentsRequest(partner=partner, currency=currency, day=str(day)), "payments"
    )


def outgoing_state(state: pb.State.ValueType) -> str:
    return pb.State.Name(state).removeprefix("STATE_").lower()


def incoming_state(payment: pb.IncomingPayment) -> str:
    """Return the result's name, or else taken_back, partly_taken_back, allocated (out of suspense) or unfinished."""
    result = payment.received.result
    if payment.payee_account and payment.taken_back_minor:
        return "partly_taken_back" if payment.taken_back_minor < payment.incoming.amount_minor else "taken_back"
    if result == pb.INCOMING_RESULT_IN_SUSPENSE and not payment.is_in_suspense:
        return "allocated"
    name = pb.IncomingResult.Name(result).removeprefix("INCOMING_RESULT_").lower()
    return "unfinished" if result == pb.INCOMING_RESULT_TRY_AGAIN else name
