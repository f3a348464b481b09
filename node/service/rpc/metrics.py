"""Defines the node's Prometheus metrics. Each metric's name includes its unit."""

from __future__ import annotations

from collections import Counter as Counts
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path

from kibubu.payments.v1 import payments_pb2
from prometheus_client import CollectorRegistry, Counter, Histogram
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric

from node.consensus.contract import EngineStatus
from node.payments.status_categories import FAULTS, Fault
from node.service import sources
from node.service.rpc.errors import InvalidRequestError, QueueFullError, ServiceError, UnknownOutcomeError
from node.storage.disk.free_space import FreeSpaceMonitor
from node.storage.manifest import BACKUP_FAILED, LAST_BACKUP, LAST_CHECKED_BACKUP, STORE_DAMAGED, read_mark

STAGE_BUCKETS_S = (0.0005, 0.001, 0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.128, 0.25, 0.5, 1, 2, 5)
BATCH_BUCKETS = (1, 2, 5, 10, 20, 50, 100, 200, 500, 1_000, 2_000, 4_000, 8_190)
CALL_BUCKETS_S = (0.0005, 0.001, 0.002, 0.003, 0.005, 0.01, 0.02, 0.05, 0.1)
_RATE_WINDOW_S = 10.0
QUEUES = ("transfers", "commands", "scoring", "payments", "feed", "log", "storage", "reports")
"""The shared queues. When one is full, all callers are refused."""
QUEUES_OF_ONE_CUSTOMER = ("pin", "same_payment", "pay_requests", "validations", "resends")


class NodeMetrics:
    def __init__(self, registry: CollectorRegistry) -> None:
        self.registry = registry
        counter, histogram = partial(Counter, registry=registry), partial(Histogram, registry=registry)
        stages = histogram(
            "kibubu_commit_seconds",
            "Request time by stage: admit (queueing), score (fraud check), replicate (log to applied), apply, total",
            ["stage"],
            buckets=STAGE_BUCKETS_S,
        )
        self.stage_admit = stages.labels("admit")
        self.stage_score = stages.labels("score")
        self.stage_replicate = stages.labels("replicate")
        self.stage_apply = stages.labels("apply")
        self.stage_total = stages.labels("total")
        self.batch_transfers = histogram("kibubu_batch_transfers", "Transfers in a log entry", buckets=BATCH_BUCKETS)
        self._queue_refusals = counter(
            "kibubu_queue_refusals", "Calls and payments refused because a queue was full", ["queue"]
        )
        for queue in (*QUEUES, *QUEUES_OF_ONE_CUSTOMER):
            self._queue_refusals.labels(queue)
        payments = counter("kibubu_payments", "Payments answered by this node", ["kind", "outcome"])
        self.payments_of = cache(lambda kind, outcome: payments.labels(kind.name.lower(), outcome))
        answers = counter(
            "kibubu_payment_answers", "Payment results by the party at fault: nobody, customer or operator", ["fault"]
        )
        self._payment_answers = {fault: answers.labels(fault) for fault in Fault}
        self.operator_lacks_money = counter(
            "kibubu_operator_lacks_money",
            "Payments refused because an operator account that funds part of them was empty",
        )
        self.pin_wrong = counter("kibubu_pin_wrong", "Wrong PIN attempts")
        self.edge_refusals = counter(
            "kibubu_edge_refusals", "Calls refused because an edge's certificate exceeded its limits"
        )
        self.fraud_decisions = counter("kibubu_fraud_decisions", "Fraud decisions made by this node", ["decision"])
        self.protection_obstacles = counter(
            "kibubu_protection_obstacles",
            "Payment attempts to which a control of customer protection applied",
            ["obstacle"],
        )
        self.sim_swaps = counter("kibubu_sim_swaps", "SIM swaps that this node has recorded as leader")
        self.fraud_watched = counter(
            "kibubu_fraud_watched", "Payments that the model would have stopped in watch mode", ["decision"]
        )
        self.fraud_answers = counter("kibubu_fraud_answers", "Answers to step-up challenges", ["question", "answer"])
        self.fraud_call = histogram(
            "kibubu_fraud_call_seconds", "Duration of a call to the fraud sidecar", buckets=CALL_BUCKETS_S
        )
        self.fraud_misses = counter("kibubu_fraud_misses", "Sidecar calls without a usable response", ["reason"])
        for reason in ("deadline_exceeded", "unavailable", "bad_answer", "breaker_open"):
            self.fraud_misses.labels(reason)
        self.calls = counter("kibubu_calls", "gRPC calls by method and code", ["method", "code"])

    def queue_full(self, queue: str, message: str, leader_address: str = "") -> QueueFullError:
        """Count a refusal by a full queue, and return the error to raise.

        `queue` must be in `QUEUES` or `QUEUES_OF_ONE_CUSTOMER`. Counting here ensures that operators see every refusal.
        """
        self._queue_refusals.labels(queue).inc()
        return QueueFullError(message, leader_address, is_of_one_customer=queue in QUEUES_OF_ONE_CUSTOMER)

    def count_answers(self, results: Sequence[payments_pb2.Outcome | bytes | ServiceError]) -> None:
        """Count payment results by the party at fault. A result in packed bytes is always a successful payment."""
        unpacked = [one for one in results if not isinstance(one, bytes)]
        self._payment_answers[Fault.NOBODY].inc(len(results) - len(unpacked))
        for fault, count in Counts(map(_fault_of, unpacked)).items() if unpacked else ():
            if fault is not None:
                self._payment_answers[fault].inc(count)


def _fault_of(result: payments_pb2.Outcome | ServiceError) -> Fault | None:
    """Return who is at fault for a payment's result, or None if the client will retry at the leader."""
    if isinstance(result, payments_pb2.Outcome):
        return FAULTS[result.status]
    if isinstance(result, InvalidRequestError) or (isinstance(result, QueueFullError) and result.is_of_one_customer):
        return Fault.CUSTOMER
    return Fault.OPERATOR if isinstance(result, QueueFullError | UnknownOutcomeError) else None


def gauge(name: str, meaning: str, labels: list[str], values: Mapping[str, float]) -> Metric:
    """Return a gauge with one label, and a sample for each of its values."""
    family = GaugeMetricFamily(name, meaning, labels=labels)
    for key, value in values.items():
        family.add_metric([key], value)
    return family


@dataclass(eq=False)
class EngineCollector:
    """Exports Raft, ledger and queue metrics. It reads them at each scrape, which costs the payment path nothing."""

    status: Callable[[], EngineStatus]
    clock_ahead_s: Callable[[], float]
    transfers: Callable[[], dict[tuple[str, str], int]]
    accounts_total: Callable[[], int]
    queues: Callable[[], Mapping[str, tuple[int, int]]]  # the current and the maximum length of each queue
    held: Callable[[], tuple[int, int]]  # the transfers held for review, and how many of those expire soon

    def collect(self) -> Iterable[Metric]:
        status, ahead_s, queues = self.status(), self.clock_ahead_s(), self.queues()
        transfers = CounterMetricFamily(
            "kibubu_transfers", "Transfers applied by this node since it started", labels=["kind", "outcome"]
        )
        for (kind, outcome), count in self.transfers().items():
            transfers.add_metric([kind, outcome], count)
        yield transfers
        roles = {name: float(status.role == name) for name in ("leader", "follower", "candidate")}
        yield gauge("kibubu_raft_role", "1 for this node's current Raft role", ["role"], roles)
        lags = {peer: max(0, status.last_index - position) for peer, position in status.match_position.items()}
        yield gauge("kibubu_raft_lag_entries", "Log entries that a peer lacks", ["peer"], lags)
        lengths = {queue: length for queue, (length, _) in queues.items()}
        yield gauge("kibubu_queue_entries", "Current length of each queue", ["queue"], lengths)
        limits = {queue: length_max for queue, (_, length_max) in queues.items()}
        yield gauge("kibubu_queue_limit_entries", "Maximum length of each queue", ["queue"], limits)
        admitted = lengths["transfers"] + lengths["commands"] + lengths["scoring"]
        held, ending = self.held()
        for name, meaning, value in (
            ("kibubu_raft_term", "Current Raft term", status.term),
            ("kibubu_raft_commit_position", "Last committed position", status.commit_position),
            ("kibubu_raft_applied_position", "Last applied position", status.applied_position),
            ("kibubu_raft_durable_position", "Last checkpointed position", status.durable_position),
            ("kibubu_raft_voter", "0 while the node rejoins without a vote", float(status.voter)),
            ("kibubu_raft_peers_connected", "Number of connected peers", status.peers_connected),
            ("kibubu_state_differs", "Number of peers whose ledger differs from this node's", status.differing),
            ("kibubu_clock_ahead_seconds", "How far this node's clock is ahead of the nodes' median", ahead_s),
            ("kibubu_accounts", "Number of accounts", self.accounts_total()),
            ("kibubu_queue_length", "Transfers and commands waiting for admission", admitted),
            ("kibubu_payment_queue_length", "Payments in progress", lengths["payments"]),
            ("kibubu_held_transfers", "Transfers held for fraud review", held),
            ("kibubu_held_ending_transfers", "Held transfers that expire within six hours", ending),
        ):
            yield GaugeMetricFamily(name, meaning, value)


@dataclass(eq=False)
class StorageCollector:
    """Exports the metrics of free disk space and of the latest backups."""

    space: FreeSpaceMonitor
    data_folder: Path

    def collect(self) -> Iterable[Metric]:
        free, room = self.space.free._asdict(), self.space.room
        yield gauge("kibubu_storage_free_bytes", "Free space under each limit: disk, map or journal", ["where"], free)
        yield GaugeMetricFamily(
            "kibubu_storage_room", "Disk state: 0 is enough space, 1 refuses new work, 2 refuses all writes", room
        )
        last, checked = read_mark(self.data_folder / LAST_BACKUP), read_mark(self.data_folder / LAST_CHECKED_BACKUP)
        yield GaugeMetricFamily(
            "kibubu_backup_timestamp_seconds", "Time of the last entry in this node's last backup, or 0", last.time_s
        )
        yield GaugeMetricFamily(
            "kibubu_backup_checked_timestamp_seconds",
            "Time of the last entry in this node's last verified backup, or 0 without one",
            checked.time_s,
        )
        yield GaugeMetricFamily(
            "kibubu_backup_checked_position", "Last position in this node's last verified backup", checked.position
        )
        yield GaugeMetricFamily(
            "kibubu_backup_store_damaged",
            "1 if the backup store had damaged copies at this node's last backup",
            (self.data_folder / STORE_DAMAGED).exists(),
        )
        yield GaugeMetricFamily(
            "kibubu_backup_failed",
            "1 if this node's last scheduled backup failed, even if only at removing old copies",
            (self.data_folder / BACKUP_FAILED).exists(),
        )


class RateMeter:
    """Measures transfers per second over the last ten seconds, for the status table."""

    def __init__(self, total: Callable[[], int]) -> None:
        self._total = total
        self._samples: deque[tuple[float, int]] = deque()

    def sample(self) -> None:
        now = sources.monotonic()
        self._samples.append((now, self._total()))
        while len(self._samples) > 2 and now - self._samples[1][0] >= _RATE_WINDOW_S:
            self._samples.popleft()

    def per_second(self) -> float:
        if len(self._samples) < 2:
            return 0.0
        (t0, n0), (t1, n1) = self._samples[0], self._samples[-1]
        return (n1 - n0) / (t1 - t0) if t1 > t0 else 0.0
