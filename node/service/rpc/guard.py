"""Wraps every gRPC call: checks leadership, converts errors to gRPC status codes, and counts the call."""

from __future__ import annotations

import asyncio
import functools
import inspect
import logging
import traceback
from collections.abc import Callable, Sequence
from types import TracebackType
from typing import Any

import grpc
from kibubu.payments.v1 import payments_pb2
from prometheus_client import Counter

from node.consensus.contract import Consensus
from node.service.rpc.errors import NotAppliedError, QueueFullError, ServiceError, UnknownOutcomeError
from node.service.rpc.metrics import NodeMetrics
from node.storage.archive.catalog import ArchiveError
from node.storage.damage import STORAGE_FAILURES

_log = logging.getLogger("kibubu.service")
READY_POLL_S = 0.002
READY_POLLS_MAX = 100


class Guard:
    """Provides the context manager that every gRPC handler runs in."""

    def __init__(self, consensus: Consensus, metrics: NodeMetrics, leader_address: Callable[[], str]) -> None:
        self._consensus = consensus
        self._metrics = metrics
        self.sim_swaps = metrics.sim_swaps
        self.registry = metrics.registry  # for services with metrics of their own
        self._leader_address = leader_address
        self._answered: dict[str, Counter] = {}  # by method; looking up a label costs more than counting
        self.on_storage_failure: Callable[[BaseException], None] = lambda error: None  # ends the process

    def check_leader(self) -> None:
        """Raise NotAppliedError unless this node is the leader and has applied an entry of its own term."""
        if not self._consensus.status().ready:
            raise NotAppliedError("this node is not the leader; nothing was applied", self._leader_address())

    async def wait_until_ready(self) -> None:
        """Wait briefly for a newly elected leader to become ready, which costs callers less than a refusal."""
        for _ in range(READY_POLLS_MAX):
            status = self._consensus.status()
            if status.ready or status.role != "leader":
                return
            await asyncio.sleep(READY_POLL_S)

    def queue_full(self, queue: str, message: str) -> QueueFullError:
        """Count a refusal by a full queue, and return the error to raise."""
        return self._metrics.queue_full(queue, message)

    def count_answers(self, results: Sequence[payments_pb2.Outcome | bytes | ServiceError]) -> None:
        """Count the payment results that are returned to callers, by the party at fault."""
        self._metrics.count_answers(results)

    def call(self, method: str, context: Any, *, leader_only: bool = False) -> _Guarded:
        return _Guarded(self, method, context, leader_only)

    def is_ready(self) -> bool:
        return self._consensus.status().ready

    def answered(self, method: str) -> None:
        counter = self._answered.get(method)
        if counter is None:
            counter = self._answered[method] = self._metrics.calls.labels(method, "OK")
            # Prometheus misses the increase in a counter's first sample.
            self._metrics.calls.labels(method, "INTERNAL")
        counter.inc()

    async def failed(self, method: str, context: Any, error: Exception) -> None:
        # The outcome is unknown, because this may be a retry of a completed payment.
        if isinstance(error, ArchiveError):
            _log.error("call %s failed: %s", method, error)
            error = UnknownOutcomeError(
                "the outcome is unknown, because this node cannot read an archive file; run `kibubu archive "
                "check` to find it"
            )
        if isinstance(error, ServiceError):
            self._metrics.calls.labels(method, error.code.name).inc()
            context.set_trailing_metadata(error.trailing_metadata())
            await context.abort(error.code, str(error))
            return
        if isinstance(error, STORAGE_FAILURES):
            self.on_storage_failure(error)
        # Log only the traceback. The error's message may quote the request, which can contain a PIN or a phone number.
        where = "".join(traceback.format_tb(error.__traceback__))
        _log.error("call %s failed: %s, nothing is known of the outcome\n%s", method, type(error).__name__, where)
        self._metrics.calls.labels(method, "INTERNAL").inc()
        await context.abort(
            grpc.StatusCode.DEADLINE_EXCEEDED, "internal error, so the outcome is unknown; retry with the same ID"
        )


class _Guarded:
    """The context manager around one call. It is a class because a generator-based one takes three times as long."""

    __slots__ = ("_context", "_guard", "_leader_only", "_method")

    def __init__(self, guard: Guard, method: str, context: Any, leader_only: bool) -> None:
        self._guard, self._method, self._context, self._leader_only = guard, method, context, leader_only

    async def __aenter__(self) -> None:
        if self._leader_only and not self._guard.is_ready():
            try:
                await self._guard.wait_until_ready()
                self._guard.check_leader()
            except NotAppliedError as error:
                await self._guard.failed(self._method, self._context, error)
                raise

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, where: TracebackType | None
    ) -> bool | None:
        if error is None:
            self._guard.answered(self._method)
        elif isinstance(error, Exception):
            await self._guard.failed(self._method, self._context, error)
            return True
        return False


def leader_only[Method: Callable[..., Any]](method: Method) -> Method:
    """Mark a method of a `Servicer` that other nodes refuse, with the leader's address."""
    vars(method)["is_leader_only"] = True
    return method


class Servicer:
    """The base class of gRPC servicers. It runs each unary method in `Guard.call`, so that none can omit the guard.

    The methods are recognised by their capitalised names. A method that streams its responses calls the guard itself.
    """

    _guard: Guard

    def __init_subclass__(cls) -> None:
        for name, method in vars(cls).items():
            if name[0].isupper() and inspect.iscoroutinefunction(method):
                setattr(cls, name, _guarded(method))


def _guarded(method: Callable[..., Any]) -> Callable[..., Any]:
    name, is_leader_only = method.__name__, hasattr(method, "is_leader_only")

    @functools.wraps(method)
    async def guarded(self: Servicer, request: Any, context: Any) -> Any:
        async with _Guarded(self._guard, name, context, is_leader_only):
            return await method(self, request, context)

    return guarded
