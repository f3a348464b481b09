"""Provides the lock for a task that checks the ledger and then submits a change that depends on that check."""

from __future__ import annotations

import asyncio
from types import TracebackType

from node.service.rpc.admission import Admission
from node.service.rpc.errors import UnknownOutcomeError


class WriteLock:
    """A lock whose holder sees the changes of all earlier holders on this node.

    A holder that is cancelled or times out releases the lock while its change may still be in flight. The next holder
    then waits for that change first, which can raise a ServiceError.
    """

    def __init__(self, admission: Admission) -> None:
        self._admission, self._lock, self._may_be_in_flight = admission, asyncio.Lock(), False

    async def __aenter__(self) -> None:
        await self._lock.acquire()
        try:
            if self._may_be_in_flight:
                await self._admission.wait_for_earlier()
        except BaseException:
            self._lock.release()
            raise

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, where: TracebackType | None
    ) -> None:
        self._may_be_in_flight = isinstance(error, asyncio.CancelledError | UnknownOutcomeError)
        self._lock.release()
