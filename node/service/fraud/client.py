"""Calls the fraud sidecar to score a batch of payments, with a deadline and a circuit breaker.

A response is used only if it is fully valid. Otherwise the payments are unscored, and their amounts decide. After
several consecutive failures the breaker opens, so that payments do not each wait for the deadline.

Timeouts can also mean that a firewall has dropped the connection, so the client then reconnects. It also probes the
connection while there are no payments.
"""

from __future__ import annotations

import asyncio
import itertools
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import grpc
import numpy as np
import numpy.typing as npt
from kibubu.fraud.v1 import fraud_pb2, fraud_pb2_grpc

from kibubu_client.channels import KEEPALIVE_S, TO_SIDECAR, TlsFiles, TlsIdentity
from kibubu_client.currencies import CURRENCIES, currency_of_ledger
from kibubu_client.default_amounts import reference_minor
from kibubu_shared.process.payment_tracing import Step
from node.ledger import features
from node.ledger.overlay import FIELDS, Payments
from node.ledger.statuses import FraudDecision
from node.service import sources
from node.service.fraud.thresholds import Thresholds
from node.service.rpc.metrics import NodeMetrics

LAST_SHARE = 0.1  # the share of the timeout that is reserved for reading a response that has already arrived
Waiting = deque[asyncio.Future[fraud_pb2.ScoreResponse]]
MISSES_TO_OPEN = 5
OPEN_S = 1.0  # how long the breaker stays open before one trial call
ROW_S = 40e-6  # added to the deadline per row; about 40 times the scoring time on a dedicated core
REASONS_PER_ROW = 3
FIRST_CALL_S = 10.0  # the timeout of the probe call, which also warms up a new connection
PROBE_EVERY_S = KEEPALIVE_S / 2  # ensures that the sidecar has responded to a call between two keepalive pings
OUTDATED_CHECK_S = 0.25  # the interval between checks for a renewed node certificate
REPLACED_OPEN_S = 1.0  # how long a replaced connection stays open for its outstanding requests
_DECISIONS = bytes(range(FraudDecision.ALLOW, FraudDecision.REFUSE + 1))  # the decisions that a sidecar may return
_KES = CURRENCIES["KES"].number
SCORED_STEPS: ContextVar[Sequence[Step]] = ContextVar("scored_steps", default=())
"""The payments that the current task is scoring. Their IDs are sent along for the sidecar's logs and traces."""
_NONE: Payments = np.zeros((0, FIELDS), dtype=np.int64)


class ScoreStream:
    """Sends scoring requests to the fraud sidecar over one long-lived gRPC stream.

    In Python, a separate call for each request takes about twice as long; `kibubu bench --fraud-cost` measures both.
    Responses arrive in the order of the requests. A request that timed out keeps its place in the queue, and its late
    response is discarded.
    """

    def __init__(self, open_call: Callable[[], Any]) -> None:
        """`open_call` starts the bidirectional gRPC call, and is called again whenever the stream has ended."""
        self._open_call = open_call
        self._call: Any = None
        self._waiting: Waiting = deque()
        self._writing = asyncio.Lock()  # gRPC allows only one write at a time on a stream.
        self._readers: set[asyncio.Task[None]] = set()

    async def ask(
        self, question: fraud_pb2.ScoreRequest, timeout_s: float, meanwhile: Callable[[], None]
    ) -> fraud_pb2.ScoreResponse:
        """Send a request and return its response. `meanwhile` is called once the request has been sent.

        Raises TimeoutError, or AioRpcError if the stream ends first.
        """
        loop = asyncio.get_running_loop()
        answer: asyncio.Future[fraud_pb2.ScoreResponse] = loop.create_future()
        async with asyncio.timeout(None) as limit:
            # If this process stalls, the timeout could expire while the response is waiting unread. The last part of
            # the timeout therefore starts only when the event loop runs again, which leaves time to read the response.
            last = LAST_SHARE * timeout_s
            timer = loop.call_later(timeout_s - last, lambda: limit.reschedule(loop.time() + last))
            try:
                async with self._writing:
                    call = self.open()
                    self._waiting.append(answer)
                    await call.write(question)  # A timeout during this write ends the stream.
                meanwhile()
                return await answer
            finally:
                timer.cancel()
                answer.cancel()

    def open(self) -> Any:
        """Return the open stream, starting a new one if necessary."""
        if self._call is None or self._call.done():
            self._call, self._waiting = self._open_call(), deque()
            reader = asyncio.create_task(_read_responses(self._call, self._waiting))
            self._readers.add(reader)
            reader.add_done_callback(self._readers.discard)
        return self._call

    async def close(self) -> None:
        if self._call is not None:
            self._call.cancel()
        await asyncio.gather(*self._readers)


async def _read_responses(call: Any, waiting: Waiting) -> None:
    """Pass each response to the oldest waiting request. When the stream ends, fail all requests that still wait."""
    try:
        while (answer := await call.read()) is not grpc.aio.EOF:
            # After an unparsable or unrequested response, later responses cannot be trusted.
            if answer is None or not waiting:
                call.cancel()
                break
            first = waiting.popleft()
            if not first.done():
                first.set_result(answer)
    except grpc.aio.AioRpcError, asyncio.CancelledError:
        pass  # The status code is passed to the waiting requests below.
    error = grpc.aio.AioRpcError(
        await call.code(), grpc.aio.Metadata(), grpc.aio.Metadata(), details=await call.details()
    )
    for other in waiting:
        if not other.done():
            other.set_exception(error)


@dataclass(frozen=True, slots=True)
class Scores:
    """The fraud sidecar's results for a batch of payments, with one row for each payment."""

    probabilities: npt.NDArray[np.float32]  # shape (rows,), from 0 to 1
    reasons: npt.NDArray[np.uint8]  # shape (rows, 3); a feature's number plus 1, or 0 for no reason
    decisions: npt.NDArray[np.uint8]  # shape (rows,); FraudDecision values
    model_version: int
    # the version of the `fraud_thresholds` setting that was used, or 0 for the model card's costs
    thresholds_version: int = 0
    # Shape (rows,); 1 means that the payer gets a step-up challenge first.
    challenges: npt.NDArray[np.uint8] = field(default_factory=lambda: np.zeros(0, np.uint8))

    def ppm(self) -> npt.NDArray[np.int64]:
        """Return the probabilities in parts per million, as the log stores them."""
        return np.rint(self.probabilities.astype(np.float64) * 1_000_000).astype(np.int64)

    def only(self, kept: npt.NDArray[np.int64]) -> Scores:
        return Scores(
            self.probabilities[kept], self.reasons[kept], self.decisions[kept], self.model_version,
            self.thresholds_version, self.challenges[kept],
        )  # fmt: skip


class BadAnswerError(Exception):
    """The fraud sidecar's response is malformed or does not match the request."""


class Breaker:
    """A circuit breaker. After repeated failures it blocks calls for `OPEN_S` seconds, then allows one trial call."""

    def __init__(self, monotonic: Callable[[], float] = sources.monotonic) -> None:
        self._monotonic = monotonic
        self._misses = 0
        self._closed_again_at = 0.0

    def lets_through(self) -> bool:
        if self.is_closed:
            return True
        if self._monotonic() < self._closed_again_at:
            return False
        self._closed_again_at = self._monotonic() + OPEN_S  # Only this caller makes the trial call.
        return True

    @property
    def is_closed(self) -> bool:
        return self._misses < MISSES_TO_OPEN

    def missed(self) -> None:
        self._misses += 1
        self._closed_again_at = self._monotonic() + OPEN_S

    def answered(self) -> None:
        self._misses = 0


class _Connection:
    def __init__(self, address: str, identity: TlsIdentity) -> None:
        options = identity.options(TO_SIDECAR)
        self.channel = grpc.aio.secure_channel(address, identity.channel_credentials(), options=options)
        self.stub: Any = fraud_pb2_grpc.FraudServiceStub(self.channel)
        self.stream = ScoreStream(self.stub.ScoreStream)

    async def close(self, after_s: float = 0) -> None:
        await asyncio.sleep(after_s)
        await self.stream.close()
        await self.channel.close()


class FraudClient:
    """The node's client of the fraud sidecar.

    `thresholds` returns the current `fraud_thresholds` setting. Once that setting exists, its costs replace those in
    the model card.
    """

    def __init__(
        self, address: str, ca: Path, cert: Path, key: Path, deadline_ms: int, metrics: NodeMetrics,
        thresholds: Callable[[], Thresholds] = Thresholds,
    ) -> None:  # fmt: skip
        self._thresholds = thresholds
        self._address, self._identity = address, TlsIdentity(TlsFiles(ca, cert, key))
        self._connection = _Connection(address, self._identity)
        self._schema = features.FEATURE_SCHEMA  # A sidecar of an older release accepts only the leading features.
        self._unanswered = 0  # consecutive timeouts on this connection
        self._closing: set[asyncio.Task[None]] = set()
        self._deadline_s = deadline_ms / 1_000
        self._metrics = metrics
        self._breaker = Breaker()

    @property
    def answers(self) -> bool:
        """Whether the sidecar is connected and the circuit breaker is closed."""
        is_connected = self._connection.channel.get_state() is grpc.ChannelConnectivity.READY
        return is_connected and self._breaker.is_closed

    async def keep_connected(self) -> None:
        """Keep the sidecar connected for the node's lifetime, so that no payment spends its deadline on a handshake."""
        while True:
            if self._identity.renew():
                await self._renew_connection()
            await self._probe_until_change(self._connection)

    async def _probe_until_change(self, connection: _Connection) -> None:
        """Probe a ready connection regularly, until it is replaced, or its state or the certificate changes.

        One wait for the state covers all probes, because gRPC keeps a cancelled wait in memory until the state changes.
        """
        state = connection.channel.get_state(try_to_connect=True)
        change, loop = asyncio.create_task(_change_of(connection.channel, state)), asyncio.get_running_loop()
        due_s = loop.time()
        try:
            while connection is self._connection and not (change.done() or self._identity.is_outdated):
                if state is grpc.ChannelConnectivity.READY and loop.time() >= due_s:
                    await self._probe(connection)
                    due_s = loop.time() + PROBE_EVERY_S
                await asyncio.wait([change], timeout=min(OUTDATED_CHECK_S, PROBE_EVERY_S))
        finally:
            change.cancel()

    async def _renew_connection(self) -> None:
        """Reconnect with the renewed certificate. Payments use the old connection until the new one has been probed."""
        new = _Connection(self._address, self._identity)
        try:
            await self._probe(new)
        finally:
            self._replace_by(new, REPLACED_OPEN_S)

    async def _probe(self, connection: _Connection) -> None:
        try:
            model = await connection.stub.GetModel(fraud_pb2.GetModelRequest(), timeout=FIRST_CALL_S)
            is_known = model.feature_schema in features.COUNTS_BY_SCHEMA
            self._schema = model.feature_schema if is_known else features.FEATURE_SCHEMA
            connection.stream.open()
        except grpc.aio.AioRpcError as error:
            if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
                self._reconnect(connection)

    def _reconnect(self, silent: _Connection) -> None:
        if silent is self._connection:
            self._replace_by(_Connection(self._address, self._identity))

    def _replace_by(self, new: _Connection, former_open_s: float = 0) -> None:
        former, self._connection, self._unanswered = self._connection, new, 0
        new.channel.get_state(try_to_connect=True)
        closing = asyncio.create_task(former.close(former_open_s))
        self._closing.add(closing)
        closing.add_done_callback(self._closing.discard)

    def _note_timeout(self, connection: _Connection) -> None:
        if connection is self._connection:
            self._unanswered += 1
            if self._unanswered >= MISSES_TO_OPEN:
                self._reconnect(connection)

    async def score(
        self, rows: npt.NDArray[np.float32], meanwhile: Callable[[], None] = lambda: None, ledgers: Sequence[int] = ()
    ) -> Scores | None:
        """Score feature rows of shape (n, FEATURE_COUNT). Return None if no valid response arrives in time.

        The metrics record the reason for a failure. `meanwhile` is called while the request is in flight, and not at
        all if no request is sent. `ledgers` has the currency of each row.
        """
        if not self._breaker.lets_through():
            self._metrics.fraud_misses.labels("breaker_open").inc()
            return None
        packed = rows[:, : features.COUNTS_BY_SCHEMA[self._schema]].astype("<f4", copy=False).tobytes()
        request = fraud_pb2.ScoreRequest(feature_schema=self._schema, rows=len(rows), features=packed)
        if steps := SCORED_STEPS.get():
            request.payment_ids.extend([step.payment_id for step in steps])
            request.parent_span_ids.extend([step.span_id for step in steps])
        thresholds = self._thresholds()
        _add_costs(request, thresholds, ledgers)
        started_at, connection = time.perf_counter(), self._connection
        try:
            answer = await connection.stream.ask(request, self._deadline_s + len(rows) * ROW_S, meanwhile)
            scores = checked_scores(answer, len(rows), thresholds.version)
        except TimeoutError:
            self._note_timeout(connection)
            reason = "deadline_exceeded"
        except grpc.aio.AioRpcError as error:
            reason = error.code().name.lower()
        except BadAnswerError:
            reason = "bad_answer"
        else:
            self._breaker.answered()
            self._unanswered = 0
            self._metrics.fraud_call.observe(time.perf_counter() - started_at)
            return scores
        self._breaker.missed()
        self._metrics.fraud_misses.labels(reason).inc()
        return None

    async def close(self) -> None:
        await asyncio.gather(self._connection.close(), *self._closing)


def _add_costs(request: fraud_pb2.ScoreRequest, thresholds: Thresholds, ledgers: Sequence[int]) -> None:
    """Add the costs and the reference amount of each currency. Older sidecars read only the first currency's costs."""
    first, *others = set(ledgers) or (_KES,)
    request.reference_minor = reference_minor(currency_of_ledger(first))
    if thresholds.version:
        request.costs.CopyFrom(fraud_pb2.Costs(**thresholds.costs_in(first)))
    for ledger in others:
        request.other_currencies.add(
            rows=[at for at, one in enumerate(ledgers) if one == ledger],
            reference_minor=reference_minor(currency_of_ledger(ledger)),
            costs=fraud_pb2.Costs(**thresholds.costs_in(ledger)) if thresholds.version else None,
        )


async def _change_of(channel: grpc.aio.Channel, state: grpc.ChannelConnectivity) -> None:
    """Wait until the channel changes state or is closed."""
    with suppress(grpc.aio.UsageError):
        await channel.wait_for_state_change(state)


def checked_scores(answer: fraud_pb2.ScoreResponse, rows: int, thresholds_version: int = 0) -> Scores:
    """Parse the sidecar's response. Raise BadAnswerError if a length, probability or decision is invalid."""
    lengths = (len(answer.probabilities), len(answer.reasons), len(answer.decisions))
    if lengths != (4 * rows, REASONS_PER_ROW * rows, rows):
        raise BadAnswerError(f"the response's array lengths {lengths} do not match {rows} rows")
    probabilities = np.frombuffer(answer.probabilities, "<f4")
    if not 0 <= probabilities.min() <= probabilities.max() <= 1:  # also refuses NaN
        raise BadAnswerError("a probability is not between 0 and 1")
    if answer.decisions.translate(None, _DECISIONS):
        raise BadAnswerError("the sidecar returned an unknown decision")
    challenges = answer.challenges or bytes(rows)  # A sidecar of an older release never requests challenges.
    if len(challenges) != rows or challenges.translate(None, b"\0\1"):
        raise BadAnswerError("challenges must contain one 0 or 1 for each row")
    return Scores(
        probabilities,
        np.frombuffer(answer.reasons, np.uint8).reshape(rows, REASONS_PER_ROW),
        np.frombuffer(answer.decisions, np.uint8),
        answer.model_version,
        thresholds_version,
        np.frombuffer(challenges, np.uint8),
    )


class InFlight:
    """Tracks the payments and raw transfers that have been sent for scoring but not yet applied.

    The features of later payments must include them. Use this only on the service's event loop.
    """

    def __init__(self) -> None:
        self._parts: dict[int, Payments] = {}
        self._keys = itertools.count(1)

    def add(self, payments: Payments) -> int:
        """Add payments, and return the key with which to remove them once they are applied or have certainly failed."""
        key = next(self._keys)
        self._parts[key] = payments
        return key

    def remove(self, key: int) -> None:
        del self._parts[key]

    def rows(self) -> Payments:
        """Return all in-flight payments in scoring order, as an int64 array of shape (n, FIELDS)."""
        return np.concatenate([*self._parts.values()]) if self._parts else _NONE
