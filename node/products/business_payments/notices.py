"""Carries out API orders that move no money and end at once. They exist for their callback and idempotency key."""

from __future__ import annotations

from kibubu.business.v1.keys_pb2 import RIGHT_READ, Key
from kibubu.business.v1.operations_pb2 import STATE_COMPLETED, Operation

from node.service.operations.draft import Draft
from node.service.operations.kinds import OrderKind
from node.service.operations.parties import require
from node.service.operations.refusals import RefusedError


class NoticeKind(OrderKind):
    def begin(self, draft: Draft, key: Key, operation: Operation) -> None:
        require(key, RIGHT_READ)
        operation.state = STATE_COMPLETED


class RefusedKind(OrderKind):
    def begin(self, draft: Draft, key: Key, operation: Operation) -> None:
        refusal = operation.order.refused
        error = RefusedError(refusal.reason, refusal.field, refusal.sentence)
        error.refusal.CopyFrom(refusal)
        operation.order.refused.Clear()  # The refusal is stored only once, in the operation.
        raise error
