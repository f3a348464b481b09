"""Implements AccountsService, through which a business reads accounts, statements, consents, bills and batches."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any
from weakref import WeakValueDictionary

from google.protobuf.message import Message
from kibubu.business.v1 import accounts_pb2 as pb
from kibubu.business.v1 import accounts_pb2_grpc
from kibubu.business.v1.common_pb2 import REASON_INVALID

from node.products.bills.records import Bills
from node.products.bulk.api import get_batch
from node.products.business_payments.orders import OutsidePayees, is_outside
from node.products.customers.api import Holders
from node.products.customers.records import CustomerStates
from node.products.mandates.api import BusinessConsents, get_consent, list_consents
from node.service.api_keys.keys import ApiKey, Keys
from node.service.limits import WINDOW_BYTES_MAX
from node.service.operations import parties
from node.service.operations.refusals import RefusedError
from node.service.operations.statement_entries import get_entry, list_entries, list_lines
from node.service.rpc.auth import role_of
from node.service.rpc.guard import Guard, Servicer, leader_only
from node.service.rpc.raft_waits import ReadBarrier


class AccountsServicer(Servicer, accounts_pb2_grpc.AccountsServiceServicer):
    def __init__(
        self, states: CustomerStates, keys: Keys, consents: BusinessConsents, outside: OutsidePayees,
        barrier: ReadBarrier, guard: Guard,
    ) -> None:  # fmt: skip
        self._consents, self._outside = consents, outside
        self._view, self._keys, self._barrier, self._guard = states.view, keys, barrier, guard
        self._holders, self._bills = Holders(states), Bills(states.view)
        self._list_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def GetAccount(self, request: pb.GetAccountRequest, context: Any) -> pb.GetAccountResponse:
        holders = self._outside if is_outside(request.account) else self._holders
        return await self._read(holders.get_account, request, pb.GetAccountResponse)

    async def ListEntries(self, request: pb.ListEntriesRequest, context: Any) -> pb.ListEntriesResponse:
        return await self._read(partial(list_entries, self._view), request, pb.ListEntriesResponse)

    async def ListStatementLines(
        self, request: pb.ListStatementLinesRequest, context: Any
    ) -> pb.ListStatementLinesResponse:
        return await self._read(partial(list_lines, self._view), request, pb.ListStatementLinesResponse)

    async def GetEntry(self, request: pb.GetEntryRequest, context: Any) -> pb.GetEntryResponse:
        return await self._read(partial(get_entry, self._view), request, pb.GetEntryResponse)

    async def GetConsent(self, request: pb.GetConsentRequest, context: Any) -> pb.GetConsentResponse:
        return await self._read(partial(get_consent, self._view), request, pb.GetConsentResponse)

    async def ListConsents(self, request: pb.ListConsentsRequest, context: Any) -> pb.ListConsentsResponse:
        return await self._read(partial(list_consents, self._view), request, pb.ListConsentsResponse)

    async def ListBusinessConsents(
        self, request: pb.ListBusinessConsentsRequest, context: Any
    ) -> pb.ListBusinessConsentsResponse:
        return await self._for_key_or_operator(self._consents.page, request, context, pb.ListBusinessConsentsResponse)

    @leader_only
    async def CancelConsent(self, request: pb.CancelConsentRequest, context: Any) -> pb.CancelConsentResponse:
        return await self._for_key_or_operator(self._consents.cancel, request, context, pb.CancelConsentResponse)

    async def ListBillers(self, request: pb.ListBillersRequest, context: Any) -> pb.ListBillersResponse:
        return await self._read(self._bills.list_billers, request, pb.ListBillersResponse)

    async def ListBills(self, request: pb.ListBillsRequest, context: Any) -> pb.ListBillsResponse:
        return await self._read(self._bills.list_bills, request, pb.ListBillsResponse)

    async def ListBillPayments(self, request: pb.ListBillsRequest, context: Any) -> pb.ListEntriesResponse:
        return await self._read(self._bills.list_payments, request, pb.ListEntriesResponse)

    async def GetPayoutBatch(self, request: pb.GetPayoutBatchRequest, context: Any) -> pb.GetPayoutBatchResponse:
        return await self._read(partial(get_batch, self._view), request, pb.GetPayoutBatchResponse)

    async def _for_key_or_operator[R: Message](
        self,
        handle: Callable[[ApiKey | None, Any], Awaitable[R]],
        request: Any,
        context: Any,
        response: Callable[..., R],
    ) -> R:
        await self._barrier()
        try:
            is_operator = not request.HasField("credential") and role_of(context.auth_context()) == "operator"
            return await handle(None if is_operator else parties.key_of(self._keys, request.credential), request)
        except RefusedError as error:
            return response(refusal=error.refusal)

    async def _read[R: Message](
        self, read: Callable[[ApiKey, Any], Awaitable[R]], request: Any, response: Callable[..., R]
    ) -> R:
        """Authenticate and run a read. A business's list calls run one at a time, so that it can only delay itself."""
        await self._barrier()
        try:
            key = parties.key_of(self._keys, request.credential)
            if not hasattr(request, "window"):
                return await read(key, request)
            async with self._list_locks.setdefault(key.business, asyncio.Lock()):
                return _unless_too_large(await read(key, request))
        except RefusedError as error:
            return response(refusal=error.refusal)


def _unless_too_large[R: Message](response: R) -> R:
    if response.ByteSize() > WINDOW_BYTES_MAX:
        raise RefusedError(
            REASON_INVALID, "limit", f"the response would exceed {WINDOW_BYTES_MAX} bytes; request fewer items"
        )
    return response
