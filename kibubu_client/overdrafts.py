"""Provides the calls with which a customer manages an overdraft, and a lender sets limits and reads its report."""

from __future__ import annotations

from typing import Any

from kibubu.overdraft.v1 import overdraft_pb2 as pb
from kibubu.overdraft.v1 import overdraft_pb2_grpc
from kibubu.payments.v1 import payments_pb2

from kibubu_client.calls import Calls

LOAN_BOOK_AMOUNTS = ("opening", "borrowed", "fees", "repaid", "written_off", "adjusted", "closing")
"""The amounts of a LoanBookLine, without the suffix `_minor`."""


def agree_to_borrow(payment: payments_pb2.Payment, quote: payments_pb2.QuotePaymentResponse) -> None:
    """Let a payment borrow what its quote shows, at no higher price. Show the quote to the payer before the PIN."""
    payment.borrow_max_minor, payment.borrow_fee_max_minor = quote.borrow_minor, quote.borrow_fee_minor
    payment.borrow_daily_fee_max_minor = quote.borrow_daily_fee_minor
    payment.borrow_terms_number = quote.borrow_terms_number


class OverdraftCalls(Calls):
    async def overdraft_terms(self, currency: str) -> pb.GetOverdraftTermsResponse:
        request = pb.GetOverdraftTermsRequest(currency=currency)
        response: pb.GetOverdraftTermsResponse = await self._overdraft("GetOverdraftTerms", request)
        return response

    async def manage_overdraft(self, request: pb.ManageOverdraftRequest) -> pb.ManageOverdraftResponse:
        response: pb.ManageOverdraftResponse = await self._overdraft("ManageOverdraft", request)
        return response

    async def set_overdraft_limits(self, request: pb.SetOverdraftLimitsRequest) -> pb.SetOverdraftLimitsResponse:
        response: pb.SetOverdraftLimitsResponse = await self._overdraft("SetOverdraftLimits", request)
        return response

    async def overdrafts(self, request: pb.ListOverdraftsRequest) -> pb.ListOverdraftsResponse:
        response: pb.ListOverdraftsResponse = await self._overdraft("ListOverdrafts", request)
        return response

    async def loan_book(self, request: pb.GetLoanBookRequest) -> pb.GetLoanBookResponse:
        response: pb.GetLoanBookResponse = await self._overdraft("GetLoanBook", request)
        return response

    async def _overdraft(self, method: str, request: Any) -> Any:
        return await self._leader.call(overdraft_pb2_grpc.OverdraftServiceStub, method, request, self._deadline_s)
