"""Builds a node's gRPC services and jobs on a store and a Raft engine. The node and the simulator both use it."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, NamedTuple

from node.business_wiring import BusinessApi, add_servicers
from node.consensus.contract import Consensus
from node.installed import APPROVAL_POLICIES, PRODUCTS
from node.jobs import personal_data
from node.jobs.rules import RulesRunner
from node.outputs.audit_servicer import AuditServicer
from node.outputs.feed.events import FeedReader
from node.outputs.feed.outbox_lease import OutboxServicer
from node.outputs.feed.servicer import FeedServicer
from node.products.fraud_review.rules.labels import Labels
from node.products.fraud_review.rules.queue import ReviewQueue
from node.products.fraud_review.rules.verdicts import Verdicts
from node.service.accounts.sub_accounts import SubAccounts
from node.service.config import NodeConfig
from node.service.fraud.client import FraudClient, InFlight
from node.service.fraud.rules import rules_in_force
from node.service.fraud.thresholds import thresholds_in_force
from node.service.payments import reported, stops
from node.service.payments.pipeline import PaymentPipeline
from node.service.payments.view import LedgerView
from node.service.rpc.admission import Admission
from node.service.rpc.edge_limits import EdgeLimiter
from node.service.rpc.encrypting import CommandEncryption
from node.service.rpc.guard import Guard
from node.service.rpc.metrics import NodeMetrics
from node.service.rpc.raft_waits import AppliedSignal, ReadBarrier
from node.service.rpc.report_threads import ReportThreads
from node.service.settings.key_checks import MasterKeyRunner
from node.service.settings.key_ring import KeySource
from node.service.settings.tariffs import TariffsInForce
from node.service.supervision import Job, Jobs
from node.service.transfers.pipeline import ScoringPolicy, TransferPipeline
from node.servicers.config import ConfigServicer
from node.servicers.ledger import LedgerServicer
from node.servicers.payments import PaymentsServicer
from node.servicers.review import ReviewServicer
from node.servicers.screens import ScreenReadsServicer
from node.servicers.staff import StaffServicer
from node.storage.books.ledger_store import LedgerStore


class NodeEnvironment(NamedTuple):
    """What the services need from the process that runs them."""

    store: LedgerStore
    consensus: Consensus
    time_ns: Callable[[], int]
    tariffs: TariffsInForce
    pin_key: KeySource | bytes
    metrics: NodeMetrics
    fraud: FraudClient | None
    applied: AppliedSignal
    leader_address: Callable[[], str]
    shortage: Callable[[], str]  # of disk space
    rules_known: Callable[[], int]  # by all nodes
    all_have_master_key: Callable[[], bool]
    die: Callable[[BaseException], None]


class Services:
    """Everything between a gRPC call and the log, except the administration of the process itself."""

    def __init__(self, config: NodeConfig, around: NodeEnvironment) -> None:
        self._config, self._around = config, around
        store, consensus, time_ns, metrics = around.store, around.consensus, around.time_ns, around.metrics
        self.guard = guard = Guard(consensus, metrics, around.leader_address)
        self.admission = admission = Admission(
            consensus, metrics, leader_address=around.leader_address, time_ns=time_ns, shortage=around.shortage,
            encryption=CommandEncryption(store),
        )  # fmt: skip
        self._barrier, self._thresholds = ReadBarrier(consensus, around.leader_address), thresholds_in_force(store)
        self.view = view = LedgerView(
            store, around.tariffs, around.pin_key, time_ns, airtime_waits=config.airtime_provider != "instant",
            voucher_needs_number=config.voucher_needs_number,
        )  # fmt: skip
        view.cached(SubAccounts)  # It reads every sub-account, for which no request should wait.
        self._reported = view.cached(reported.ReportedRecipients)
        in_flight, rules = InFlight(), rules_in_force(store, config.fraud_rules)
        self.pipeline = PaymentPipeline(
            view, admission, around.fraud, metrics, unscored_allow_max_minor=config.unscored_allow_max_minor,
            rules=rules, thresholds=self._thresholds, in_flight=in_flight,
        )  # fmt: skip
        guard.on_storage_failure = self.pipeline.on_storage_failure = around.die
        policy = ScoringPolicy(config.scored_codes, config.unscored_allow_max_minor, rules, self._thresholds)
        self.transfers = TransferPipeline(
            store, admission, around.fraud, metrics, policy, in_flight=in_flight, listed=view.parties.listed,
            thread=ThreadPoolExecutor(1, "kibubu-features"), time_ns=time_ns, reported=self._reported,
        )  # fmt: skip
        self.business = BusinessApi(view, self.pipeline, admission, self._barrier, guard)
        self.edges, self.reports = EdgeLimiter(config.edge_limits, metrics), ReportThreads(metrics.queue_full)
        self.screen_reads = ScreenReadsServicer(view, consensus, guard, self.edges)
        # The feed gets its own view, because it is read from other threads.
        self._reader = FeedReader(store, LedgerView(store, around.tariffs, around.pin_key, time_ns))
        self.feed = FeedServicer(store, self._reader, around.applied, consensus, guard)
        self.jobs, self._personal_data = view.cached(Jobs), personal_data.PersonalDataJob(store, admission)
        self.rules = RulesRunner(consensus, store, admission, around.rules_known, lambda: view.pin_key)
        self.collectors: list[Any] = [self.jobs, self._personal_data]
        for product in PRODUCTS.values():
            view.order_makers.update(product.order_makers(self.business.parts, config))
            self.collectors += product.collectors(self.business.parts)

    def add_to(self, server: Any) -> None:
        view, pipeline, transfers, thresholds = self.view, self.pipeline, self.transfers, self._thresholds
        store, time_ns, tariffs, pin_key = view.store, view.time_ns, self._around.tariffs, self._around.pin_key
        usual = admission, barrier, guard = self.admission, self._barrier, self.guard
        held, verdicts = ReviewQueue(store, tariffs, thresholds), Verdicts(store, admission, thresholds)
        ledger = LedgerServicer(store, *usual, pin_key, transfers, time_ns, self.reports)
        add_servicers(server, ledger, PaymentsServicer(view, pipeline, barrier, guard, admission, pin_key))
        self.business.add_to(server)
        add_servicers(
            server,
            self.screen_reads,
            ReviewServicer(held, *usual, view, pipeline, verdicts, Labels(store, held)),
            ConfigServicer(store, *usual, tariffs, time_ns, self._config.fraud_rules, APPROVAL_POLICIES),
            self.feed,
            StaffServicer(store, *usual, transfers, self._reader, time_ns),
            AuditServicer(store, barrier, guard, self.reports),
            OutboxServicer(store, *usual),
        )

    def runners(self) -> list[Coroutine[Any, Any, None]]:
        """Return the background work. The caller must stop the node if any of it raises an exception."""
        around, parts = self._around, self.business.parts
        usual = around.consensus, around.store, self.admission
        jobs: dict[str, Callable[[], Job | None]] = {
            "personal-data": lambda: Job(self._personal_data.poll, personal_data.POLL_S),
            "reported-recipients": lambda: Job(lambda: self._reported.catch_up(around.time_ns()), reported.POLL_S),
            "stop-windows": lambda: Job(stops.StopWindowJob(*usual, around.time_ns).poll, stops.POLL_S),
        }
        for product in PRODUCTS.values():
            jobs |= {name: partial(one, parts, around.consensus, self._config) for name, one in product.jobs.items()}
        return [
            MasterKeyRunner(*usual, around.all_have_master_key).run(),
            self.rules.run(),
            *self.business.runners(),
            *(self.jobs[name].run(build) for name, build in jobs.items()),
        ]
