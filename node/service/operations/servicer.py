"""Implements OperationsService. The edge's certificate admits a call, and each item's credential authorises it."""

from __future__ import annotations

from typing import Any

from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1 import operations_pb2_grpc

from node.service.api_keys.keys import Keys
from node.service.operations.operation_limits import LOOKUPS_IN_CALL_MAX, SUBMISSIONS_IN_CALL_MAX
from node.service.operations.operations import Operations, refusal_for
from node.service.operations.parties import key_of
from node.service.operations.reading import OperationReader
from node.service.operations.refusals import RefusedError
from node.service.rpc.auth import person_of, role_of
from node.service.rpc.codec import check_count
from node.service.rpc.guard import Guard, Servicer, leader_only
from node.service.rpc.raft_waits import ReadBarrier
from node.storage.archive.catalog import ArchiveError


class OperationsServicer(Servicer, operations_pb2_grpc.OperationsServiceServicer):
    def __init__(
        self, operations: Operations, reading: OperationReader, keys: Keys, barrier: ReadBarrier, guard: Guard
    ) -> None:
        self._operations, self._reading, self._keys = operations, reading, keys
        self._barrier, self._guard = barrier, guard

    @leader_only
    async def SubmitOperations(self, request: pb.SubmitOperationsRequest, context: Any) -> pb.SubmitOperationsResponse:
        check_count("submissions", len(request.submissions), SUBMISSIONS_IN_CALL_MAX)
        await self._operations.submit_all(request.submissions[:], response := pb.SubmitOperationsResponse())
        return response

    async def GetOperations(self, request: pb.GetOperationsRequest, context: Any) -> pb.GetOperationsResponse:
        check_count("lookups", len(request.lookups), LOOKUPS_IN_CALL_MAX)
        await self._barrier()
        return pb.GetOperationsResponse(answers=map(self._get, request.lookups))

    def _get(self, lookup: pb.Lookup) -> pb.Answer:
        try:
            key = key_of(self._keys, lookup.credential)
            return pb.Answer(operation=self._operations.show(self._reading.get(key, lookup), key))
        except (RefusedError, ArchiveError) as error:  # The call's other lookups may be other businesses'.
            return refusal_for(error)

    async def ListOperations(self, request: pb.ListOperationsRequest, context: Any) -> pb.ListOperationsResponse:
        await self._barrier()
        try:
            key = None if _operator(request, context) else key_of(self._keys, request.credential)
            found, total = await self._reading.page(key, request)
        except RefusedError as error:
            return pb.ListOperationsResponse(refusal=error.refusal)
        return pb.ListOperationsResponse(operations=[self._operations.show(one, key) for one in found], total=total)

    @leader_only
    async def DecideOperation(self, request: pb.DecideOperationRequest, context: Any) -> pb.DecideOperationResponse:
        answer = await self._operations.decide(request, _operator(request, context))
        return pb.DecideOperationResponse(answer=answer)


def _operator(request: pb.ListOperationsRequest | pb.DecideOperationRequest, context: Any) -> str:
    """Return the calling operator's name, or "" if the caller must be identified by a credential."""
    if request.HasField("credential") or role_of(context.auth_context()) != "operator":
        return ""
    return person_of(context.auth_context())
