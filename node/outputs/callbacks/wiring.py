"""Builds a node's callback components, and runs the dispatcher while the node is the leader."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from kibubu.business.v1.operations_pb2 import Operation

from node.outputs.callbacks.causes import Causes
from node.outputs.callbacks.courier_servicer import CourierServicer, Validations
from node.outputs.callbacks.dispatch import CallbackContext, CallbackMetrics, Dispatcher
from node.outputs.callbacks.records import Registrations
from node.outputs.callbacks.servicer import CallbacksServicer
from node.service.api_keys.keys import Keys
from node.service.background import pause
from node.service.payments.view import LedgerView
from node.service.rpc.admission import Admission
from node.service.rpc.errors import NotAppliedError, UnknownOutcomeError
from node.service.rpc.guard import Guard
from node.service.rpc.raft_waits import AppliedSignal, ReadBarrier

FOLLOWER_PAUSE_S = 0.2


class Callbacks:
    def __init__(
        self, view: LedgerView, admission: Admission, barrier: ReadBarrier, guard: Guard, keys: Keys,
        show: Callable[[Operation], object],
    ) -> None:  # fmt: skip
        self._guard = guard
        applied = AppliedSignal(lambda: view.store.applied_position)
        admission.on_applied = applied.wake
        self._dispatch: Dispatcher | None = None
        registrations, metrics = Registrations(view, keys), CallbackMetrics(guard.registry)
        metrics.pending.set_function(lambda: dispatch.schedule.pending if (dispatch := self._dispatch) else 0)
        shared = CallbackContext(view, admission, applied, Causes(view, registrations), show, metrics, asyncio.Event())
        self._shared = shared
        self.validations = Validations(shared, registrations, barrier, guard, self.dispatch)
        self.courier = CourierServicer(shared, guard, self.dispatch, self.validations)
        self.servicer = CallbacksServicer(shared, keys, registrations, barrier, guard, self.dispatch)

    def dispatch(self) -> Dispatcher:
        """Return the current term's dispatcher.

        Raise NotAppliedError if this node is not the leader or has none yet.
        """
        self._guard.check_leader()
        if self._dispatch is None or not self._dispatch.leads():
            raise NotAppliedError("the leader is changing; nothing was applied")
        return self._dispatch

    async def run(self) -> None:
        while True:
            if term := self._shared.admission.ready_term:
                await self._lead(term)
            await pause(FOLLOWER_PAUSE_S)

    async def _lead(self, term: int) -> None:
        self._dispatch = Dispatcher(self._shared, term)
        try:
            await self._dispatch.run()
        except ExceptionGroup as group:
            _, others = group.split((NotAppliedError, UnknownOutcomeError))
            if others is not None:
                raise others.exceptions[0] from None  # The node recognises damaged storage by the error's class.
        finally:
            self._dispatch = None
            self._shared.has_work.set()
