"""Provides the client's calls for accounts, transfer history and configuration documents."""

from __future__ import annotations

from collections.abc import Sequence

from kibubu.config.v1 import config_pb2
from kibubu.ledger.v1 import ledger_pb2

from kibubu_client.calls import Calls


class LedgerCalls(Calls):
    async def create_accounts(self, request: ledger_pb2.CreateAccountsRequest) -> ledger_pb2.CreateAccountsResponse:
        response: ledger_pb2.CreateAccountsResponse = await self._ledger("CreateAccounts", request)
        return response

    async def update_accounts(self, request: ledger_pb2.UpdateAccountsRequest) -> ledger_pb2.UpdateAccountsResponse:
        response: ledger_pb2.UpdateAccountsResponse = await self._ledger("UpdateAccounts", request)
        return response

    async def lookup_accounts(self, request: ledger_pb2.LookupAccountsRequest) -> ledger_pb2.LookupAccountsResponse:
        response: ledger_pb2.LookupAccountsResponse = await self._ledger("LookupAccounts", request)
        return response

    async def lookup_transfers(self, ids: Sequence[bytes]) -> ledger_pb2.LookupTransfersResponse:
        response: ledger_pb2.LookupTransfersResponse = await self._ledger(
            "LookupTransfers", ledger_pb2.LookupTransfersRequest(ids=ids)
        )
        return response

    async def statement(self, request: ledger_pb2.GetStatementRequest) -> ledger_pb2.GetStatementResponse:
        response: ledger_pb2.GetStatementResponse = await self._ledger("GetStatement", request)
        return response

    async def customer_statement(
        self, request: ledger_pb2.GetCustomerStatementRequest
    ) -> ledger_pb2.GetCustomerStatementResponse:
        response: ledger_pb2.GetCustomerStatementResponse = await self._ledger("GetCustomerStatement", request)
        return response

    async def balance_at(self, request: ledger_pb2.GetBalanceAtRequest) -> ledger_pb2.GetBalanceAtResponse:
        response: ledger_pb2.GetBalanceAtResponse = await self._ledger("GetBalanceAt", request)
        return response

    async def trial_balance(self, request: ledger_pb2.GetTrialBalanceRequest) -> ledger_pb2.GetTrialBalanceResponse:
        response: ledger_pb2.GetTrialBalanceResponse = await self._ledger("GetTrialBalance", request)
        return response

    # --- configuration ----------------------------------------------------------------------------------------------

    async def put_document(self, request: config_pb2.PutDocumentRequest) -> config_pb2.PutDocumentResponse:
        response: config_pb2.PutDocumentResponse = await self._config("PutDocument", request)
        return response

    async def preview_document(self, request: config_pb2.PreviewDocumentRequest) -> config_pb2.PreviewDocumentResponse:
        response: config_pb2.PreviewDocumentResponse = await self._config("PreviewDocument", request)
        return response

    async def get_document(self, request: config_pb2.GetDocumentRequest) -> config_pb2.GetDocumentResponse:
        response: config_pb2.GetDocumentResponse = await self._config("GetDocument", request)
        return response

    async def list_documents(self, request: config_pb2.ListDocumentsRequest) -> config_pb2.ListDocumentsResponse:
        response: config_pb2.ListDocumentsResponse = await self._config("ListDocuments", request)
        return response
