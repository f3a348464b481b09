"""The call to the fraud sidecar: one for everything that is about to be proposed, with a deadline and a breaker.

An answer is used only when it fits the question in every respect; anything else counts as no answer, and the policy
decides. After several misses in a row the sidecar is left alone for a while, so that payments do not each wait for it.
Silence may also be the connection's, which a firewall forgot: then it is made anew; and while nobody pays, it is tried.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Sequence
from contextvars import ContextVar
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

import grpc
import numpy as np
import numpy.typing as npt
from kibubu.fraud.v1 import fraud_pb2, fraud_pb2_grpc

from kibubu_client.channels import KEEPALIVE_S, TO_SIDECAR, Shown, TlsFiles
from kibubu_process.trail import Step
from node.ledger import features
from node.ledger.statuses import FraudDecision
from node.service.fraud.score_stream import ScoreStream
from node.service.fraud.thresholds import Thresholds
from node.service.rpc.metrics import NodeMetrics

MISSES_TO_OPEN = 5
OPEN_S = 1.0  # then one call tries again
ROW_S = 40e-6  # more of the deadline for each row: some forty times what it takes on a processor of its own
REASONS_PER_ROW = 3
FIRST_CALL_S = 10.0  # of the call that makes a new connection ready for payments
PROBE_EVERY_S = KEEPALIVE_S / 2  # so that a sidecar always has answered something between two pings
OUTDATED_CHECK_S = 0.25  # between checks whether the node has taken up another certificate
REPLACED_OPEN_S = 1.0  # for the questions that a replaced connection still has
_DECISIONS = bytes(range(FraudDecision.ALLOW, FraudDecision.REFUSE + 1))  # that a sidecar may give
SCORED_STEPS: ContextVar[Sequence[Step]] = ContextVar("scored_steps", default=())
"""The payments whose rows the present task has scored, for the sidecar's log and traces."""


@dataclass(frozen=True, slots=True)
class Scores:
    probabilities: npt.NDArray[np.float32]  # (rows,), 0 to 1
    reasons: npt.NDArray[np.uint8]  # (rows, 3), feature number + 1, 0 = none
    decisions: npt.NDArray[np.uint8]  # (rows,), FraudDecision
    model_version: int
    thresholds_version: int = 0  # of the document whose costs decided; 0 = the model's card
    challenges: npt.NDArray[np.uint8] = field(default_factory=lambda: np.zeros(0, np.uint8))  # (rows,), 1 = ask first

    def only(self, kept: npt.NDArray[np.int64]) -> Scores:
        return Scores(
            self.probabilities[kept], self.reasons[kept], self.decisions[kept], self.model_version,
            self.thresholds_version, self.challenges[kept],
        )  # fmt: skip


class BadAnswerError(Exception):
    """The sidecar's answer does not fit the question."""


class Breaker:
    """Closed: calls go out. Open: none for OPEN_S. Then one call decides."""

    def __init__(self, monotonic: Callable[[], float] = time.monotonic) -> None:
        self._monotonic = monotonic
        self._misses = 0
        self._closed_again_at = 0.0

    def lets_through(self) -> bool:
        if self.is_closed:
            return True
        if self._monotonic() < self._closed_again_at:
            return False
        self._closed_again_at = self._monotonic() + OPEN_S  # this caller tries; the others wait for its result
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
    def __init__(self, address: str, shown: Shown) -> None:
        options = shown.options(TO_SIDECAR)
        self.channel = grpc.aio.secure_channel(address, shown.channel_credentials(), options=options)
        self.stub: Any = fraud_pb2_grpc.FraudServiceStub(self.channel)
        self.stream = ScoreStream(self.stub.ScoreStream)

    async def close(self, after_s: float = 0) -> None:
        await asyncio.sleep(after_s)
        await self.stream.close()
        await self.channel.close()


class FraudClient:
    """`thresholds`: what is in force; from the first document on, its costs decide, not those of the model's card."""

    def __init__(
        self, address: str, ca: Path, cert: Path, key: Path, deadline_ms: int, metrics: NodeMetrics,
        thresholds: Callable[[], Thresholds] = Thresholds,
    ) -> None:  # fmt: skip
        self._thresholds = thresholds
        self._address, self._shown = address, Shown(TlsFiles(ca, cert, key))
        self._connection = _Connection(address, self._shown)
        self._schema = features.FEATURE_SCHEMA  # a sidecar of an earlier release takes the first features only
        self._unanswered = 0  # in a row, on this connection
        self._closing: set[asyncio.Task[None]] = set()
        self._deadline_s = deadline_ms / 1_000
        self._metrics = metrics
        self._breaker = Breaker()

    @property
    def answers(self) -> bool:
        """Whether it is connected and did not miss the last payments."""
        is_connected = self._connection.channel.get_state() is grpc.ChannelConnectivity.READY
        return is_connected and self._breaker.is_closed

    async def keep_connected(self) -> None:
        """Runs for as long as the node does: connects before the first payment and again whenever the connection was
        lost, so that no payment spends its deadline on a handshake."""
        while True:
            if self._shown.renew():
                await self._change_over()
            connection = self._connection
            state = connection.channel.get_state(try_to_connect=True)
            if state is grpc.ChannelConnectivity.READY:
                await self._ask_whether_it_is_there(connection)
            await self._rest(connection, state)

    async def _rest(self, connection: _Connection, state: grpc.ChannelConnectivity) -> None:
        """Until the next probe is due, or the connection or the certificate has changed."""
        change = asyncio.create_task(_change_of(connection.channel, state, PROBE_EVERY_S))
        try:
            while not (change.done() or self._shown.is_outdated):
                await asyncio.wait([change], timeout=OUTDATED_CHECK_S)
        finally:
            change.cancel()

    async def _change_over(self) -> None:
        """To another certificate. Payments use the former connection until the new one has answered or failed."""
        new = _Connection(self._address, self._shown)
        try:
            await self._ask_whether_it_is_there(new)
        finally:
            self._replace_by(new, REPLACED_OPEN_S)

    async def _ask_whether_it_is_there(self, connection: _Connection) -> None:
        try:
            model = await connection.stub.GetModel(fraud_pb2.GetModelRequest(), timeout=FIRST_CALL_S)
            is_known = model.feature_schema in features.COUNTS_BY_SCHEMA
            self._schema = model.feature_schema if is_known else features.FEATURE_SCHEMA
            connection.stream.open()
        except grpc.aio.AioRpcError as error:
            if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
                self._connect_anew(connection)

    def _connect_anew(self, silent: _Connection) -> None:
        if silent is self._connection:
            self._replace_by(_Connection(self._address, self._shown))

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
                self._connect_anew(connection)

    async def score(self, rows: npt.NDArray[np.float32], meanwhile: Callable[[], None] = lambda: None) -> Scores | None:
        """rows: float32 (n, FEATURE_COUNT); meanwhile: work for the time until the answer comes, not done if nobody is
        asked. None = no usable answer in time; the metrics say why."""
        if not self._breaker.lets_through():
            self._miss("breaker_open")
            return None
        packed = rows[:, : features.COUNTS_BY_SCHEMA[self._schema]].astype("<f4", copy=False).tobytes()
        request = fraud_pb2.ScoreRequest(feature_schema=self._schema, rows=len(rows), features=packed)
        if steps := SCORED_STEPS.get():
            request.payment_ids.extend([step.payment_id for step in steps])
            request.parent_span_ids.extend([step.span_id for step in steps])
        thresholds = self._thresholds()
        if thresholds.version:
            request.costs.CopyFrom(fraud_pb2.Costs(**asdict(thresholds.costs)))
        started_at, connection = time.perf_counter(), self._connection
        try:
            answer = await connection.stream.ask(request, self._deadline_s + len(rows) * ROW_S, meanwhile)
            scores = checked_scores(answer, len(rows), thresholds.version)
        except TimeoutError:
            self._note_timeout(connection)
            self._breaker.missed()
            self._miss("deadline_exceeded")
            return None
        except grpc.aio.AioRpcError as error:
            self._breaker.missed()
            self._miss(error.code().name.lower())
            return None
        except BadAnswerError:
            self._breaker.missed()
            self._miss("bad_answer")
            return None
        self._breaker.answered()
        self._unanswered = 0
        self._metrics.fraud_call.observe(time.perf_counter() - started_at)
        return scores

    def _miss(self, reason: str) -> None:
        self._metrics.fraud_misses.labels(reason).inc()

    async def close(self) -> None:
        await asyncio.gather(self._connection.close(), *self._closing)


async def _change_of(channel: grpc.aio.Channel, state: grpc.ChannelConnectivity, most_s: float) -> None:
    """Returns when the channel has another state, or was closed, or after so long."""
    try:
        async with asyncio.timeout(most_s):
            await channel.wait_for_state_change(state)
    except (TimeoutError, grpc.aio.UsageError):
        pass


def checked_scores(answer: fraud_pb2.ScoreResponse, rows: int, thresholds_version: int = 0) -> Scores:
    """Raises BadAnswerError unless lengths, ranges and decisions are those of an honest answer."""
    lengths = (len(answer.probabilities), len(answer.reasons), len(answer.decisions))
    if lengths != (4 * rows, REASONS_PER_ROW * rows, rows):
        raise BadAnswerError(f"lengths {lengths} do not fit {rows} rows")
    probabilities = np.frombuffer(answer.probabilities, "<f4")
    if not 0 <= probabilities.min() <= probabilities.max() <= 1:  # also refuses NaN
        raise BadAnswerError("a probability is not between 0 and 1")
    if answer.decisions.translate(None, _DECISIONS):
        raise BadAnswerError("a decision is unknown")
    challenges = answer.challenges or bytes(rows)  # a sidecar of before asks nobody
    if len(challenges) != rows or challenges.translate(None, b"\0\1"):
        raise BadAnswerError("challenges must be 0 or 1, one a row")
    return Scores(
        probabilities,
        np.frombuffer(answer.reasons, np.uint8).reshape(rows, REASONS_PER_ROW),
        np.frombuffer(answer.decisions, np.uint8),
        answer.model_version,
        thresholds_version,
        np.frombuffer(challenges, np.uint8),
    )
