"""Provides the client's calls for business operations. Concurrent submissions and look-ups are batched."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Any

from kibubu.business.v1 import operations_pb2, operations_pb2_grpc
from kibubu.business.v1.operations_pb2 import Answer, Lookup, Submission

from kibubu_client.batching import DueBatcher
from kibubu_client.calls import Calls
from kibubu_client.channels import TlsFiles

SUBMISSIONS_IN_CALL_MAX, LOOKUPS_IN_CALL_MAX = 512, 100
CALLS_IN_FLIGHT_MAX = 2  # the node processes one call while the other waits for the next micro-batch
_WEIGHT_BYTES = 1_024  # a large submission counts as several, so that a call fits in one gRPC message


class BusinessCalls(Calls):
    def __init__(self, addresses: Sequence[str], tls: TlsFiles, *, deadline_s: float = 10.0) -> None:
        super().__init__(addresses, tls, deadline_s=deadline_s)
        self._submissions = DueBatcher[Submission, Answer](
            self._send_submissions, weight_max=SUBMISSIONS_IN_CALL_MAX, in_flight_max=CALLS_IN_FLIGHT_MAX
        )
        self._lookups = DueBatcher[Lookup, Answer](
            self._send_lookups, weight_max=LOOKUPS_IN_CALL_MAX, in_flight_max=CALLS_IN_FLIGHT_MAX
        )
        self._batchers += [self._submissions, self._lookups]

    async def submit_operation(self, submission: Submission) -> Answer:
        """Submit an operation, and return once it is in the log. Sending it again is always safe."""
        weight = 1 + submission.ByteSize() // _WEIGHT_BYTES
        return await self._submissions.submit(submission, time.monotonic() + self._deadline_s, weight)

    async def _send_submissions(self, submissions: list[Submission], left_s: float) -> list[Answer]:
        request = operations_pb2.SubmitOperationsRequest(submissions=submissions)
        return list((await self._operations("SubmitOperations", request, left_s)).answers)

    async def get_operation(self, lookup: Lookup) -> Answer:
        weight = 1 + lookup.ByteSize() // _WEIGHT_BYTES
        return await self._lookups.submit(lookup, time.monotonic() + self._deadline_s, weight)

    async def _send_lookups(self, lookups: list[Lookup], left_s: float) -> list[Answer]:
        request = operations_pb2.GetOperationsRequest(lookups=lookups)
        return list((await self._operations("GetOperations", request, left_s)).answers)

    async def list_operations(
        self, request: operations_pb2.ListOperationsRequest
    ) -> operations_pb2.ListOperationsResponse:
        response: operations_pb2.ListOperationsResponse = await self._operations(
            "ListOperations", request, self._deadline_s
        )
        return response

    async def decide_operation(self, request: operations_pb2.DecideOperationRequest) -> Answer:
        answer: Answer = (await self._operations("DecideOperation", request, self._deadline_s)).answer
        return answer

    async def _operations(self, method: str, request: Any, left_s: float) -> Any:
        return await self._leader.call(operations_pb2_grpc.OperationsServiceStub, method, request, left_s)
