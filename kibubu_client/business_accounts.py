"""Provides the calls with which a business reads its accounts, statements, consents, bills and batches.

The calls are authorised by the business's API key. A refusal is a status in the response, not an exception.
"""

from __future__ import annotations

from typing import Any

from kibubu.business.v1 import accounts_pb2 as pb
from kibubu.business.v1 import accounts_pb2_grpc

from kibubu_client.calls import Calls


class BusinessAccountCalls(Calls):
    async def business_account(self, request: pb.GetAccountRequest) -> pb.GetAccountResponse:
        response: pb.GetAccountResponse = await self._business_read("GetAccount", request)
        return response

    async def entries(self, request: pb.ListEntriesRequest) -> pb.ListEntriesResponse:
        response: pb.ListEntriesResponse = await self._business_read("ListEntries", request)
        return response

    async def entry(self, request: pb.GetEntryRequest) -> pb.GetEntryResponse:
        response: pb.GetEntryResponse = await self._business_read("GetEntry", request)
        return response

    async def consent(self, request: pb.GetConsentRequest) -> pb.GetConsentResponse:
        response: pb.GetConsentResponse = await self._business_read("GetConsent", request)
        return response

    async def business_consents(self, request: pb.ListBusinessConsentsRequest) -> pb.ListBusinessConsentsResponse:
        response: pb.ListBusinessConsentsResponse = await self._business_read("ListBusinessConsents", request)
        return response

    async def cancel_consent(self, request: pb.CancelConsentRequest) -> pb.CancelConsentResponse:
        response: pb.CancelConsentResponse = await self._business_read("CancelConsent", request)
        return response

    async def consents(self, request: pb.ListConsentsRequest) -> pb.ListConsentsResponse:
        response: pb.ListConsentsResponse = await self._business_read("ListConsents", request)
        return response

    async def billers(self, request: pb.ListBillersRequest) -> pb.ListBillersResponse:
        response: pb.ListBillersResponse = await self._business_read("ListBillers", request)
        return response

    async def bills(self, request: pb.ListBillsRequest) -> pb.ListBillsResponse:
        response: pb.ListBillsResponse = await self._business_read("ListBills", request)
        return response

    async def bill_payments(self, request: pb.ListBillsRequest) -> pb.ListEntriesResponse:
        response: pb.ListEntriesResponse = await self._business_read("ListBillPayments", request)
        return response

    async def payout_batch(self, request: pb.GetPayoutBatchRequest) -> pb.GetPayoutBatchResponse:
        response: pb.GetPayoutBatchResponse = await self._business_read("GetPayoutBatch", request)
        return response

    async def _business_read(self, method: str, request: Any) -> Any:
        return await self._leader.call(accounts_pb2_grpc.AccountsServiceStub, method, request, self._deadline_s)
