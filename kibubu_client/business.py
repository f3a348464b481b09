"""Provides a business's calls: operations, accounts, statements, consents, bills, credentials and QR codes.

A business's API key authorises its calls. A refusal is a status in the response, not an exception. Concurrent
submissions and look-ups of operations are batched.
"""

from __future__ import annotations

import time
from collections.abc import Sequence

from kibubu.business.v1 import accounts_pb2, keys_pb2, operations_pb2
from kibubu.business.v1.common_pb2 import Credential
from kibubu.business.v1.operations_pb2 import Answer, Lookup, Submission
from kibubu.qr.v1 import qr_pb2

from kibubu_client.calls import Calls, rpc
from kibubu_client.channels import TlsFiles

SUBMISSIONS_IN_CALL_MAX, LOOKUPS_IN_CALL_MAX = 512, 100
CALLS_IN_FLIGHT_MAX = 2  # the node processes one call while the other waits for the next micro-batch
SUBMISSION_INTERVAL_MAX_S = 0.1
_WEIGHT_BYTES = 1_024  # a large submission counts as several, so that a call fits in one gRPC message
# Each of these needs log entries of its own, for which the rest of its call waits. A batch's slice has no order.
_SLOW_ORDERS = frozenset({"register_customer", "change_account", "submit_batch", None})


class BusinessCalls(Calls):
    list_operations = rpc(operations_pb2.ListOperationsRequest, operations_pb2.ListOperationsResponse)
    business_account = rpc(accounts_pb2.GetAccountRequest, accounts_pb2.GetAccountResponse)
    entries = rpc(accounts_pb2.ListEntriesRequest, accounts_pb2.ListEntriesResponse)
    entry = rpc(accounts_pb2.GetEntryRequest, accounts_pb2.GetEntryResponse)
    consent = rpc(accounts_pb2.GetConsentRequest, accounts_pb2.GetConsentResponse)
    business_consents = rpc(accounts_pb2.ListBusinessConsentsRequest, accounts_pb2.ListBusinessConsentsResponse)
    cancel_consent = rpc(accounts_pb2.CancelConsentRequest, accounts_pb2.CancelConsentResponse)
    consents = rpc(accounts_pb2.ListConsentsRequest, accounts_pb2.ListConsentsResponse)
    billers = rpc(accounts_pb2.ListBillersRequest, accounts_pb2.ListBillersResponse)
    bills = rpc(accounts_pb2.ListBillsRequest, accounts_pb2.ListBillsResponse)
    bill_payments = rpc(accounts_pb2.ListBillsRequest, accounts_pb2.ListEntriesResponse)
    payout_batch = rpc(accounts_pb2.GetPayoutBatchRequest, accounts_pb2.GetPayoutBatchResponse)
    qr_code = rpc(qr_pb2.GetQrCodeRequest, qr_pb2.GetQrCodeResponse)

    def __init__(self, addresses: Sequence[str], tls: TlsFiles, *, deadline_s: float = 10.0) -> None:
        super().__init__(addresses, tls, deadline_s=deadline_s)
        self._submissions = self._batcher(self._send_submissions, SUBMISSIONS_IN_CALL_MAX, CALLS_IN_FLIGHT_MAX)
        self._slow_submissions = self._batcher(self._send_unpaced, SUBMISSIONS_IN_CALL_MAX, CALLS_IN_FLIGHT_MAX)
        self._lookups = self._batcher(self._send_lookups, LOOKUPS_IN_CALL_MAX, CALLS_IN_FLIGHT_MAX)

    async def submit_operation(self, submission: Submission) -> Answer:
        """Submit an operation, and return once it is in the log. Sending it again is always safe."""
        weight = 1 + submission.ByteSize() // _WEIGHT_BYTES
        batcher = self._slow_submissions if submission.order.WhichOneof("kind") in _SLOW_ORDERS else self._submissions
        return await batcher.submit(submission, time.monotonic() + self._deadline_s, weight)

    async def _send_submissions(self, submissions: list[Submission], left_s: float) -> list[Answer]:
        """Send one call. Calls start a round trip apart, so a busy leader receives fewer and larger ones."""
        began_s = time.monotonic()
        answers = await self._send_unpaced(submissions, left_s)
        self._submissions.pace(min(time.monotonic() - began_s, SUBMISSION_INTERVAL_MAX_S))
        return answers

    async def _send_unpaced(self, submissions: list[Submission], left_s: float) -> list[Answer]:
        request = operations_pb2.SubmitOperationsRequest(submissions=submissions)
        return list((await self._call(request, operations_pb2.SubmitOperationsResponse, left_s)).answers)

    async def get_operation(self, lookup: Lookup) -> Answer:
        weight = 1 + lookup.ByteSize() // _WEIGHT_BYTES
        return await self._lookups.submit(lookup, time.monotonic() + self._deadline_s, weight)

    async def _send_lookups(self, lookups: list[Lookup], left_s: float) -> list[Answer]:
        request = operations_pb2.GetOperationsRequest(lookups=lookups)
        return list((await self._call(request, operations_pb2.GetOperationsResponse, left_s)).answers)

    async def decide_operation(self, request: operations_pb2.DecideOperationRequest) -> Answer:
        return (await self._call(request, operations_pb2.DecideOperationResponse)).answer

    async def check_credential(
        self, credential: Credential, *, issue_token: bool = False
    ) -> keys_pb2.CheckCredentialResponse:
        request = keys_pb2.CheckCredentialRequest(credential=credential, issue_token=issue_token)
        return await self._call(request, keys_pb2.CheckCredentialResponse)

    async def get_key(self, key_id: str) -> keys_pb2.Key:
        """Return an API key's record, with version 0 if it does not exist. This call is for operators."""
        request = keys_pb2.GetKeyRequest(key_id=key_id)
        return (await self._call(request, keys_pb2.GetKeyResponse)).key

    async def put_key(self, request: keys_pb2.PutKeyRequest) -> keys_pb2.PutKeyResponse:
        """Create or change an API key. This call is for operators."""
        return await self._call(request, keys_pb2.PutKeyResponse)
