"""Runs the fraud sidecar, a gRPC server that scores each batch of payments before the leader proposes it.

It stores nothing.
"""

from __future__ import annotations

import argparse
import asyncio
import logging
import signal
import sys
import time
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping
from dataclasses import asdict, fields
from pathlib import Path
from typing import Any

import grpc
import numpy as np
import uvloop
from grpc_health.v1 import health, health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection
from kibubu.fraud.v1 import fraud_pb2, fraud_pb2_grpc
from prometheus_client import GC_COLLECTOR, PLATFORM_COLLECTOR, PROCESS_COLLECTOR, CollectorRegistry, Counter, Histogram
from prometheus_client.core import GaugeMetricFamily
from prometheus_client.metrics_core import Metric
from prometheus_client.registry import Collector

from fraud.config import FraudConfig, load_config
from fraud.model import FIRST, SHIPPED, Floats, Model, ModelError, Scored, load_model
from fraud.slots import Slots, disagreements
from kibubu_client.channels import server_credentials
from kibubu_client.tls_source import source_of
from kibubu_shared.process.certificates import note_certificate
from kibubu_shared.process.config import ConfigError
from kibubu_shared.process.grpc_server import GrpcServer
from kibubu_shared.process.logs import log_refusal
from kibubu_shared.process.observability import start_observability
from kibubu_shared.process.payment_tracing import TRACER
from kibubu_shared.process.reloading import Reloader, survive_sighup
from kibubu_shared.process.settings import host_and_port
from kibubu_shared.process.start import serve_metrics
from kibubu_shared.process.tuning import freeze_startup_objects
from node.ledger import features
from node.ledger.fraud_costs import Costs, CostsError, costs_from, hold_probability
from node.ledger.statuses import FraudDecision

ROWS_MAX = 8_190  # the largest batch of transfers
MESSAGE_BYTES_MAX = ROWS_MAX * (features.FEATURE_COUNT * 4 + 2) + 4_096  # 2 for a row's number in CurrencyRows
STREAMS_MAX = 64
ROLES = frozenset({"node", "operator"})
OPERATORS = frozenset({"operator"})
SPIFFE_PREFIX = "spiffe://kibubu/"
_SECONDS = (0.0001, 0.0002, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05)
_ROWS = (1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1_024, 2_048, 4_096, 8_190)
DECISIONS = (FraudDecision.ALLOW, FraudDecision.HOLD, FraudDecision.REFUSE)
_log = logging.getLogger("kibubu.fraud")
_ID_BYTES = 16
_DECISION_NAMES = {int(decision): decision.name.lower() for decision in FraudDecision}


def trace_scores(request: fraud_pb2.ScoreRequest, decisions: bytes, model_version: int, started_at: float) -> None:
    """Record a "score" span for each payment ID in the request.

    `started_at` is a `time.perf_counter` value. A node sends no IDs if its own tracing is off.
    """
    started_ns = time.time_ns() - int((time.perf_counter() - started_at) * 1e9)
    shared: dict[str, str | int] = {"model": f"{model_version:08x}", "batch_rows": len(decisions)}
    for payment_id, parent, decision in zip(request.payment_ids, request.parent_span_ids, decisions, strict=False):
        if len(payment_id) == _ID_BYTES:
            step = TRACER.begin(payment_id, parent, started_ns=started_ns)
            TRACER.end("score", step, {"decision": _DECISION_NAMES[decision], **shared})


class BadRequestError(Exception):
    """A scoring request is invalid. The message names the field and the rule."""


class Metrics:
    def __init__(self, registry: CollectorRegistry, slots: Slots) -> None:
        scores = Counter("kibubu_fraud_scores", "Payments scored", ["decision"], registry=registry)
        self._by_decision = [(int(one), scores.labels(one.name.lower())) for one in DECISIONS]
        self._seconds = Histogram(
            "kibubu_fraud_score_seconds", "Time to score the payments of one call", buckets=_SECONDS, registry=registry
        )
        self._rows = Histogram(
            "kibubu_fraud_batch_rows", "Payments in a scoring call", buckets=_ROWS, registry=registry
        )
        self.refused = Counter("kibubu_fraud_refused_calls", "Scoring calls refused", ["reason"], registry=registry)
        self.shadow = Counter(
            "kibubu_fraud_shadow",
            "Payments, by how the challenger model's decision compares",
            ["view"],
            registry=registry,
        )
        registry.register(ModelCollector(slots))

    def note(self, scored: Scored, seconds: float) -> None:
        """Record the duration, size and decisions of one scored batch."""
        self._seconds.observe(seconds)
        self._rows.observe(len(scored.decisions))
        counts = np.bincount(scored.decisions).tolist()
        for decision, counter in self._by_decision:
            if decision < len(counts) and counts[decision]:
                counter.inc(counts[decision])


class ModelCollector(Collector):
    """Exports the loaded models and the drift from the champion's training data, computed on each Prometheus scrape."""

    def __init__(self, slots: Slots) -> None:
        self._slots = slots

    def collect(self) -> Iterator[Metric]:
        info = GaugeMetricFamily("kibubu_fraud_model_info", "1 for each loaded model", labels=["version", "slot"])
        for slot in ("champion", "challenger", "previous"):
            model = getattr(self._slots, slot)
            if model is not None:
                info.add_metric([model.sha256[:8], slot], 1)
        yield info
        psi = GaugeMetricFamily(
            "kibubu_fraud_psi",
            "Population stability index of the last 20,000 payments against the training data",
            labels=["feature"],
        )
        for name, value in self._slots.drift.psi().items():
            psi.add_metric([name], value)
        yield psi
        missing = GaugeMetricFamily(
            "kibubu_fraud_missing_share", "Share of payments for which a feature has no value", labels=["feature"]
        )
        for name, value in self._slots.drift.missing_shares().items():
            missing.add_metric([name], value)
        yield missing
        held = GaugeMetricFamily(
            "kibubu_fraud_trained_alert_share", "Share of honest payments that the model card expects to be held"
        )
        held.add_metric([], float(self._slots.champion.card["report"]["honest_held_share"]))
        yield held


def rows_of(request: fraud_pb2.ScoreRequest) -> Floats:
    """Validate a request's features and return them as a float32 matrix, one row per payment.

    Raises BadRequestError.
    """
    count = features.COUNTS_BY_SCHEMA.get(request.feature_schema)
    if count is None:
        raise BadRequestError(f"feature_schema: must be {features.FEATURE_SCHEMA}, is {request.feature_schema}")
    if not 1 <= request.rows <= ROWS_MAX:
        raise BadRequestError(f"rows: must be 1 to {ROWS_MAX}, is {request.rows}")
    expected = request.rows * count * 4
    if len(request.features) != expected:
        raise BadRequestError(f"features: must be {expected} bytes for {request.rows} rows, is {len(request.features)}")
    rows = np.frombuffer(request.features, "<f4").reshape(request.rows, count)
    if not bool(np.isfinite(rows).all()):
        raise BadRequestError("features: must be finite numbers")
    return rows


def costs_of(request: fraud_pb2.ScoreRequest | fraud_pb2.CurrencyRows) -> Costs | None:
    """Return the request's decision costs, or None to use the model card's.

    Raises BadRequestError if they are invalid.
    """
    if not request.HasField("costs"):
        return None
    try:
        return costs_from({name: getattr(request.costs, name) for name in request.costs.DESCRIPTOR.fields_by_name})
    except CostsError as error:
        raise BadRequestError(str(error)) from error


def currencies_of(request: fraud_pb2.ScoreRequest) -> list[tuple[Any, Costs | None, int]]:
    """Return an index of the rows, the costs and the reference amount of each currency. Raises BadRequestError."""
    if not request.other_currencies:
        return [(slice(None), costs_of(request), request.reference_minor)]
    others = [(np.array(one.rows, np.int64), costs_of(one), one.reference_minor) for one in request.other_currencies]
    first = np.setdiff1d(np.arange(request.rows), np.concatenate([index for index, _, _ in others]))
    parts = [(first, costs_of(request), request.reference_minor), *others]
    counts = [len(index) for index, _, _ in parts]
    if sum(counts) != request.rows or not all(counts):
        raise BadRequestError("other_currencies: each row must have one currency, and each currency a row")
    return parts


def _joined(parts: list[Scored], indexes: list[Any]) -> Scored:
    order = np.argsort(np.concatenate(indexes))
    return Scored(*(np.concatenate([getattr(part, one.name) for part in parts])[order] for one in fields(Scored)))


def may_call(auth_context: Mapping[str, Iterable[bytes]], roles: frozenset[str] = ROLES) -> bool:
    uris = [uri.decode(errors="replace") for uri in auth_context.get("peer_uri", ())]
    return len(uris) == 1 and uris[0].startswith(SPIFFE_PREFIX) and uris[0][len(SPIFFE_PREFIX) :].split("/")[0] in roles


class FraudServicer(fraud_pb2_grpc.FraudServiceServicer):
    def __init__(self, slots: Slots, metrics: Metrics, distrusts: Callable[[Any], bool] = lambda caller: False) -> None:
        self._distrusts = distrusts
        self._slots = slots
        self._metrics = metrics
        self._loading = asyncio.Lock()  # models are loaded one at a time, in the order of the calls

    async def Score(self, request: fraud_pb2.ScoreRequest, context: Any) -> fraud_pb2.ScoreResponse:
        await self._check_role(context)
        return await self._answer(request, context)

    async def ScoreStream(
        self, requests: AsyncIterator[fraud_pb2.ScoreRequest], context: Any
    ) -> AsyncIterator[fraud_pb2.ScoreResponse]:
        await self._check_role(context)
        caller = context.auth_context()
        async for request in requests:
            if self._distrusts(caller):
                await self._check_role(context)
            yield await self._answer(request, context)

    async def _answer(self, request: fraud_pb2.ScoreRequest, context: Any) -> fraud_pb2.ScoreResponse:
        started_at = time.perf_counter()
        try:
            rows, currencies = rows_of(request), currencies_of(request)
            version = self._slots.model_for(rows).version
        except (BadRequestError, ModelError) as error:
            self._metrics.refused.labels("bad_request").inc()
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, str(error))
        parts = [self._slots.score(rows[index], costs, reference) for index, costs, reference in currencies]
        scored = parts[0] if len(parts) == 1 else _joined(parts, [index for index, _, _ in currencies])
        if not request.is_trial:
            self._metrics.note(scored, time.perf_counter() - started_at)
            # runs after the response has been sent
            for part, (index, costs, reference) in zip(parts, currencies, strict=True):
                asyncio.get_running_loop().call_soon(self._note, rows[index], part, costs, reference)
        if TRACER.is_on:
            asyncio.get_running_loop().call_soon(trace_scores, request, scored.decisions.tobytes(), version, started_at)
        return fraud_pb2.ScoreResponse(
            probabilities=scored.probabilities.astype("<f4", copy=False).tobytes(),
            reasons=scored.reasons.tobytes(),
            decisions=scored.decisions.tobytes(),
            model_version=version,
            challenges=scored.challenges.tobytes(),
        )

    def _note(self, rows: Floats, scored: Scored, costs: Costs | None, reference_minor: int) -> None:
        shadow = self._slots.note(rows, scored, costs, reference_minor)
        if shadow is not None:
            for view, count in disagreements(scored, shadow).items():
                self._metrics.shadow.labels(view).inc(count)

    async def GetModel(self, request: fraud_pb2.GetModelRequest, context: Any) -> fraud_pb2.GetModelResponse:
        await self._check_role(context)
        champion, challenger, previous = self._slots.champion, self._slots.challenger, self._slots.previous
        return fraud_pb2.GetModelResponse(
            model_version=champion.version,
            feature_schema=features.FEATURE_SCHEMA,
            feature_names=features.FEATURE_NAMES,
            model_sha256=champion.sha256,
            hold_threshold=hold_probability(100_000 + champion.stakes.harm_minor, champion.costs),
            costs=fraud_pb2.Costs(**asdict(champion.costs)),
            scales_amounts=champion.scales_amounts,
            challenger_sha256=challenger.sha256 if challenger else "",
            previous_sha256=previous.sha256 if previous else "",
        )

    async def LoadModel(self, request: fraud_pb2.LoadModelRequest, context: Any) -> fraud_pb2.LoadModelResponse:
        await self._check_role(context, OPERATORS)
        async with self._loading:
            try:
                model = await asyncio.to_thread(load_model, Path(request.model_dir))
            except ModelError as error:
                self._metrics.refused.labels("model").inc()
                _log.warning(
                    "a new model was refused, and model %s stays in use: %s", self._slots.champion.sha256[:8], error
                )
                await context.abort(grpc.StatusCode.FAILED_PRECONDITION, f"model_dir: {error}")
            put = self._slots.challenge if request.as_challenger else self._slots.promote
            put(model)
        _log.info("model %s is now the %s", model.sha256[:8], "challenger" if request.as_challenger else "champion")
        return fraud_pb2.LoadModelResponse(model_sha256=model.sha256)

    async def RollBackModel(
        self, request: fraud_pb2.RollBackModelRequest, context: Any
    ) -> fraud_pb2.RollBackModelResponse:
        await self._check_role(context, OPERATORS)
        try:
            model = self._slots.roll_back()
        except ModelError as error:
            await context.abort(grpc.StatusCode.FAILED_PRECONDITION, str(error))
        _log.info("rolled back to model %s", model.sha256[:8])
        return fraud_pb2.RollBackModelResponse(model_sha256=model.sha256)

    async def _check_role(self, context: Any, roles: frozenset[str] = ROLES) -> None:
        if self._distrusts(context.auth_context()):
            await context.abort(
                grpc.StatusCode.PERMISSION_DENIED, "the CA that issued this certificate is no longer trusted"
            )
        if not may_call(context.auth_context(), roles):
            self._metrics.refused.labels("role").inc()
            await context.abort(grpc.StatusCode.PERMISSION_DENIED, f"only {' and '.join(sorted(roles))} may call this")


def build_server(
    config: FraudConfig, model: Model, registry: CollectorRegistry, *older: Model
) -> tuple[GrpcServer, health.aio.HealthServicer, int]:
    """Create the gRPC server, and return it with its health service and port. Raises OSError if it cannot listen."""
    options = [
        ("grpc.max_receive_message_length", MESSAGE_BYTES_MAX),
        ("grpc.max_concurrent_streams", STREAMS_MAX),
        ("grpc.http2.lookahead_bytes", MESSAGE_BYTES_MAX),  # receive a whole batch without waiting for flow control
        ("grpc.http2.max_frame_size", 1 << 20),  # 256 payments are 45 KB: one frame instead of three, a fifth less CPU
        ("grpc.so_reuseport", 0),
        # allows the pings that kibubu_client/channels.py sends
        ("grpc.http2.min_ping_interval_without_data_ms", 5_000),
    ]
    server = GrpcServer(options, lambda error: sys.exit(f"cannot accept calls: {error!r}"))
    slots = Slots(model, *older)
    servicer = FraudServicer(slots, Metrics(registry, slots), source_of(config).distrusts)
    fraud_pb2_grpc.add_FraudServiceServicer_to_server(servicer, server)
    health_servicer = health.aio.HealthServicer()
    health_pb2_grpc.add_HealthServicer_to_server(health_servicer, server)
    service = fraud_pb2.DESCRIPTOR.services_by_name["FraudService"].full_name
    names = (service, health.SERVICE_NAME, reflection.SERVICE_NAME)
    reflection.enable_server_reflection(names, server)
    port = server.add_secure_port(config.grpc_address, server_credentials(config))
    if port == 0:
        raise OSError(f"listen.grpc: cannot listen on {config.grpc_address}")
    return server, health_servicer, port


def warm_up(model: Model) -> None:
    """Compile and load everything that scoring uses, so that the first real payment does not wait for it."""
    unused = Slots(model)  # separate slots keep the warm-up rows out of the drift metrics
    # the riskiest row also computes reasons
    for one in (np.zeros((1, features.FEATURE_COUNT)), model.card["golden"]["rows"][-1:]):
        row = np.array(one, dtype=np.float32)
        unused.note(row, unused.score(row))


async def serve(config: FraudConfig, model: Model) -> None:
    """Serve scoring requests until SIGTERM or SIGINT."""
    registry = CollectorRegistry()
    for collector in (PROCESS_COLLECTOR, PLATFORM_COLLECTOR, GC_COLLECTOR):
        registry.register(collector)
    note_certificate(tls := source_of(config), registry)
    Reloader(tls=tls).start(registry)
    released = model if model.feature_count <= features.SECOND_FEATURE_COUNT else load_model(SHIPPED)
    server, server_health, _ = build_server(config, model, registry, released, load_model(FIRST))
    serve_metrics(host_and_port(config.metrics_address), registry)
    warm_up(model)
    freeze_startup_objects()
    own_tasks = asyncio.all_tasks()
    await server.start()
    await server_health.set("", health_pb2.HealthCheckResponse.SERVING)
    _log.info("fraud sidecar serves model %s on %s", model.sha256[:8], config.grpc_address)
    stopping = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stopping.set)
    await stopping.wait()
    await server.stop(1.0)
    # gRPC logs an error for a stream whose task is cancelled by the end of the event loop.
    if calls := asyncio.all_tasks() - own_tasks:
        await asyncio.wait(calls, timeout=1.0)


def main() -> int:
    survive_sighup()
    parser = argparse.ArgumentParser(prog="python -m fraud.serve", description=__doc__)
    parser.add_argument("--config", type=Path, required=True, help="the sidecar's TOML file")
    arguments = parser.parse_args()
    try:
        start_observability("fraud", arguments.config)
        config = load_config(arguments.config)
        uvloop.run(serve(config, load_model(config.model_dir)))
    except (ConfigError, ModelError, OSError) as error:
        log_refusal("fraud", error)
        return 2
    return 0


if __name__ == "__main__":
    sys.exit(main())
