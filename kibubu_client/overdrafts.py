"""Provides the calls with which a customer manages an overdraft, and a lender sets limits and reads its report."""

from __future__ import annotations

from kibubu.overdraft.v1 import overdraft_pb2 as pb
from kibubu.payments.v1 import payments_pb2

from kibubu_client.calls import Calls, rpc

LOAN_BOOK_AMOUNTS = ("opening", "borrowed", "fees", "repaid", "written_off", "adjusted", "closing")
"""The amounts of a LoanBookLine, without the suffix `_minor`."""


def agree_to_borrow(payment: payments_pb2.Payment, quote: payments_pb2.QuotePaymentResponse) -> None:
    """Let a payment borrow what its quote shows, at no higher price. Show the quote to the payer before the PIN."""
    payment.borrow_max_minor, payment.borrow_fee_max_minor = quote.borrow_minor, quote.borrow_fee_minor
    payment.borrow_daily_fee_max_minor = quote.borrow_daily_fee_minor
    payment.borrow_terms_number = quote.borrow_terms_number


class OverdraftCalls(Calls):
    manage_overdraft = rpc(pb.ManageOverdraftRequest, pb.ManageOverdraftResponse)
    set_overdraft_limits = rpc(pb.SetOverdraftLimitsRequest, pb.SetOverdraftLimitsResponse)
    overdrafts = rpc(pb.ListOverdraftsRequest, pb.ListOverdraftsResponse)
    loan_book = rpc(pb.GetLoanBookRequest, pb.GetLoanBookResponse)

    async def overdraft_terms(self, currency: str) -> pb.GetOverdraftTermsResponse:
        request = pb.GetOverdraftTermsRequest(currency=currency)
        return await self._call(request, pb.GetOverdraftTermsResponse)
