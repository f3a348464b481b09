"""Provides the client's calls for accounts, transfers and their history, and configuration documents.

Transfers are sent as packed records, and those of concurrent callers are batched.
"""

from __future__ import annotations

from collections.abc import Sequence

from kibubu.config.v1 import config_pb2
from kibubu.ledger.v1 import ledger_pb2

from kibubu_client.batching import Batcher
from kibubu_client.calls import Calls, rpc
from kibubu_client.channels import TlsFiles
from kibubu_client.errors import InvalidRequestError
from kibubu_client.records import BATCH_TRANSFERS_MAX, TRANSFER, Records, chain_is_open, replies_from_bytes

TRANSFER_CALLS_IN_FLIGHT_MAX = 2


class LedgerCalls(Calls):
    create_accounts = rpc(ledger_pb2.CreateAccountsRequest, ledger_pb2.CreateAccountsResponse)
    update_accounts = rpc(ledger_pb2.UpdateAccountsRequest, ledger_pb2.UpdateAccountsResponse)
    lookup_accounts = rpc(ledger_pb2.LookupAccountsRequest, ledger_pb2.LookupAccountsResponse)
    statement = rpc(ledger_pb2.GetStatementRequest, ledger_pb2.GetStatementResponse)
    customer_statement = rpc(ledger_pb2.GetCustomerStatementRequest, ledger_pb2.GetCustomerStatementResponse)
    balance_at = rpc(ledger_pb2.GetBalanceAtRequest, ledger_pb2.GetBalanceAtResponse)
    trial_balance = rpc(ledger_pb2.GetTrialBalanceRequest, ledger_pb2.GetTrialBalanceResponse)
    put_document = rpc(config_pb2.PutDocumentRequest, config_pb2.PutDocumentResponse)
    preview_document = rpc(config_pb2.PreviewDocumentRequest, config_pb2.PreviewDocumentResponse)
    get_document = rpc(config_pb2.GetDocumentRequest, config_pb2.GetDocumentResponse)
    list_documents = rpc(config_pb2.ListDocumentsRequest, config_pb2.ListDocumentsResponse)

    def __init__(self, addresses: Sequence[str], tls: TlsFiles, *, deadline_s: float = 10.0) -> None:
        super().__init__(addresses, tls, deadline_s=deadline_s)
        self._transfers = Batcher[bytes, Records](
            self._send_transfers, weight_max=BATCH_TRANSFERS_MAX, in_flight_max=TRANSFER_CALLS_IN_FLIGHT_MAX
        )
        self._batchers.append(self._transfers)

    async def lookup_transfers(self, ids: Sequence[bytes]) -> ledger_pb2.LookupTransfersResponse:
        request = ledger_pb2.LookupTransfersRequest(ids=ids)
        return await self._call(request, ledger_pb2.LookupTransfersResponse)

    async def create_transfers(self, packed: bytes) -> Records:
        """Send packed TRANSFER records as one batch, and return their REPLY records in the same order."""
        request = ledger_pb2.CreateTransfersPackedRequest(transfers=packed)
        return replies_from_bytes((await self._call(request, ledger_pb2.CreateTransfersPackedResponse)).replies)

    async def transfer(self, packed: bytes) -> Records:
        """Send one packed transfer or linked chain and return its REPLY records. Concurrent callers share a call."""
        count, odd = divmod(len(packed), TRANSFER.itemsize)
        if odd or not 0 < count <= BATCH_TRANSFERS_MAX:
            raise InvalidRequestError(
                f"transfers: must be 1 to {BATCH_TRANSFERS_MAX} whole records, but has {len(packed)} bytes"
            )
        return await self._transfers.submit(packed, weight=count, ends_batch=chain_is_open(packed))

    async def _send_transfers(self, batch: list[bytes]) -> list[Records]:
        replies = await self.create_transfers(b"".join(batch))
        answers, at = [], 0
        for packed in batch:
            count = len(packed) // TRANSFER.itemsize
            answers.append(replies[at : at + count])
            at += count
        return answers
