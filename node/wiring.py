"""Constructs a node, connects its parts, and runs it."""

from __future__ import annotations

import asyncio
import logging
import signal
import sys
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from typing import Any, cast

import grpc
import uvloop
from grpc_health.v1 import health, health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection, reflection_pb2_grpc
from kibubu.admin.v1 import admin_pb2_grpc
from kibubu.audit.v1 import audit_pb2_grpc
from kibubu.config.v1 import config_pb2_grpc
from kibubu.feed.v1 import feed_pb2_grpc
from kibubu.ledger.v1 import ledger_pb2_grpc
from kibubu.payments.v1 import payments_pb2_grpc
from kibubu.review.v1 import review_pb2_grpc
from kibubu.screens.v1 import screens_pb2_grpc
from kibubu.staff.v1 import staff_pb2_grpc
from prometheus_client import GC_COLLECTOR, PLATFORM_COLLECTOR, PROCESS_COLLECTOR, CollectorRegistry, Gauge

from kibubu_client.tls_source import source_of
from kibubu_process.certificates import note_certificate
from kibubu_process.config import ConfigError
from kibubu_process.hsm import HsmPinError
from kibubu_process.logs import log_refusal
from kibubu_process.master_key_file import MASTER_KEY_SETTING
from kibubu_process.metrics_page import MetricsPage
from kibubu_process.reloading import Reloader
from kibubu_process.settings import host_and_port
from kibubu_process.small_calls import freeze_startup_objects
from kibubu_process.start import serve_metrics
from node.consensus.engine import EXIT_FATAL
from node.consensus.interfaces import FatalRaftError
from node.consensus.peer_settings import PeerSettings
from node.ledger.history import BrokenHistoryError
from node.ledger.ruleset import UnknownRulesError
from node.ledger.statuses import TransferCode
from node.payments.tariffs import TariffError
from node.replica import build_engine, die
from node.service import background
from node.service.accounts.sub_accounts import SubAccounts
from node.service.business_wiring import BusinessApi
from node.service.config import NodeConfig, erasure_lists
from node.service.fraud.client import FraudClient
from node.service.fraud.in_flight import InFlight
from node.service.fraud.rules import rules_in_force
from node.service.fraud.thresholds import Thresholds, thresholds_in_force
from node.service.installed import APPROVAL_POLICIES, PRODUCTS
from node.service.jobs.archiving import Archiver
from node.service.jobs.expiry import Expiry
from node.service.jobs.personal_data import PersonalDataJob, keep_erasure_lists
from node.service.jobs.rules import RulesRunner
from node.service.jobs.scrubbing import ScrubThread
from node.service.limits import (
    FEED_FOLLOWERS_MAX,
    HELD_ENDING_S,
    QUEUED_PAYMENTS_MAX,
    QUEUED_TRANSFERS_MAX,
)
from node.service.outputs.audit.servicer import AuditServicer
from node.service.outputs.feed.events import FeedReader
from node.service.outputs.feed.outbox_lease import OutboxServicer
from node.service.outputs.feed.servicer import FeedServicer
from node.service.payments.health import PaymentsHealth
from node.service.payments.pipeline import PaymentPipeline
from node.service.payments.stop_window_job import StopWindowJob
from node.service.payments.view import LedgerView
from node.service.products.fraud_review.labels import Labels
from node.service.products.fraud_review.queue import ReviewQueue
from node.service.products.fraud_review.verdicts import Verdicts
from node.service.rpc.admission import Admission
from node.service.rpc.applied import AppliedSignal
from node.service.rpc.auth import STREAMS_SERVICE, RoleChecks, server_options
from node.service.rpc.edge_limits import EdgeLimiter
from node.service.rpc.encrypting import CommandEncryption
from node.service.rpc.guard import Guard
from node.service.rpc.leadership import transfer_leadership
from node.service.rpc.metrics import EngineCollector, NodeMetrics, RateMeter, StorageCollector
from node.service.rpc.read_barrier import ReadBarrier
from node.service.rpc.report_threads import ReportThreads
from node.service.rpc.roles import ROLES_BY_SERVICE
from node.service.rpc.tls import load_server_credentials
from node.service.servicers.admin import AdminServicer
from node.service.servicers.config import ConfigServicer
from node.service.servicers.ledger import LedgerServicer
from node.service.servicers.payments import PaymentsServicer
from node.service.servicers.review import ReviewServicer
from node.service.servicers.screens.servicer import ScreenReadsServicer
from node.service.servicers.staff import StaffServicer
from node.service.setting_digests import PIN_KEY, SettingsCollector, settings_of
from node.service.settings.key_files import KeyFileError, hsm_of, note_master_key, read_master_key
from node.service.settings.master_key import MasterKeyCheck, MasterKeyRunner
from node.service.settings.pin_key import KeyFile, PinKeyCheck, PinKeyRunner
from node.service.settings.revoked_certificates import RefusedCertificates
from node.service.settings.tariffs import TariffsInForce
from node.service.transfers.pipeline import ScoringPolicy, TransferPipeline
from node.storage.books.checkpoint_times import turn_of
from node.storage.books.day_backfill import BYTES_PER_S, PASS_S_MIN, DayBackfill
from node.storage.books.ledger_db import ForeignDataError
from node.storage.books.ledger_store import StoreConfig
from node.storage.books.scrub import Scrubber
from node.storage.damage import DamagedFolderError
from node.storage.data_folder import keep_earlier_releases_out, open_data_folder
from node.storage.disk.free_space import FreeSpaceMonitor, map_bytes_for
from node.storage.journal.raft_log import RaftLogError
from node.storage.snapshot_files import SnapshotError
from node.storage.tariff_files import load_tariffs
from node.warm_up import warm_up

_log = logging.getLogger("kibubu.node")
_STOP_GRACE_S = 2.0
_RATE_SAMPLE_S = 1.0
_SWITCH_INTERVAL_S = 0.001  # The Raft thread and the event loop often pass the GIL to each other.


def build_fraud_client(
    config: NodeConfig, metrics: NodeMetrics, thresholds: Callable[[], Thresholds]
) -> FraudClient | None:
    """Return the fraud sidecar's client, or None if none is configured. Payments then record that scoring was off."""
    if not config.fraud_address:
        return None
    tls = config.tls
    return FraudClient(config.fraud_address, tls.ca, tls.cert, tls.key, config.fraud_deadline_ms, metrics, thresholds)


class Node:
    """A running ledger node, which owns the store, the Raft engine, the gRPC services and the background jobs."""

    def __init__(self, config: NodeConfig) -> None:
        self._config = config
        self._pin_key = KeyFile(config.pin_key_file, self._announce_key, hsm_of(config.hsm))
        master_key = read_master_key(config.master_key_file, hsm_of(config.hsm))
        files = load_tariffs(config.tariff_path)
        store_config = StoreConfig(
            cluster_id=config.cluster_id,
            node_id=config.node_id,
            map_bytes=map_bytes_for(config.data_dir, config.map_gib),
            reserve_bytes=config.reserve_mib << 20,
            checkpoint_interval_s=config.checkpoint_interval_s,
            checkpoint_turn=turn_of(config.node_id, (peer.node_id for peer in config.peers)),
            rows_held_percent=config.rows_in_memory_percent,
            master_key=master_key,
        )
        data = open_data_folder(config.data_dir, store_config, alone=not config.peers)
        self._store, self._journal, self._snapshots = data.store, data.log, data.snapshots
        self._key_watch = PinKeyCheck(data.store, self._pin_key, config.pin_key_file)
        self._key_watch.check()
        self._master_key = MasterKeyCheck(data.store, config.master_key_file)
        self._master_key.check()
        keep_erasure_lists(data.store, erasure_lists(config))
        self._settings = PeerSettings(settings_of(config, files, self._key_watch.own))
        self._settings.own[MASTER_KEY_SETTING] = data.store.personal.own_fingerprint
        self._tariffs = TariffsInForce(self._store, files)
        self._store.on_failure = self._die
        self._scrubber = Scrubber(data.store.database, data.log)
        self._archiver = Archiver(data.store, config.archive_after_days, config.reserve_mib << 20)
        self._registry = CollectorRegistry()
        self._tls = source_of(config.tls)
        note_certificate(self._tls, self._registry)
        note_master_key(master_key, self._registry)
        self._metrics = NodeMetrics(self._registry)
        rules = Gauge("kibubu_rules_version", "Version of the active ledger rules", registry=self._registry)
        rules.set_function(lambda: self._store.rules)
        unused = Gauge(
            "kibubu_ledger_unused_bytes", "Space in the ledger's file that holds no data", registry=self._registry
        )
        unused.set_function(data.store.database.unused_bytes)
        self._reports = ReportThreads(self._metrics.queue_full)
        self._applied = AppliedSignal(lambda: self._store.applied_position)
        self._room = FreeSpaceMonitor(
            config.data_dir, config.reserve_mib << 20, map_room=data.store.database.map_room,
            journal_room=data.log.room_bytes, reusable=data.store.database.reusable_bytes,
        )  # fmt: skip
        self._engine = build_engine(config, data, self._metrics, self._on_applied, self._settings, self._room)
        if data.installed is not None:
            _log.info("installed a snapshot of position %d", data.installed.position)
        if not data.log.member.voter:
            _log.warning(
                "this node is joining the cluster, and votes only after it has caught up; if the cluster "
                "is new, run `kibubu host begin`"
            )
        self._rate = RateMeter(lambda: self._store.transfers_total)
        self._health = health.aio.HealthServicer()
        self._stopping = asyncio.Event()

    def _on_applied(self) -> None:
        self._key_watch.check()
        self._master_key.check()
        self._applied.notify()

    def _die(self, error: BaseException) -> None:
        die(self._config, error)

    def _leader_address(self) -> str:
        return self._config.api_address_of(self._engine.status().leader_id)

    async def run(self) -> None:
        loop, metrics_page = asyncio.get_running_loop(), self._serve_metrics()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self._stopping.set)
        Reloader(tls=self._tls, pin=self._pin_key).start(self._registry)
        server, fraud = self._build_server()
        self._engine.start()
        await server.start()
        _log.info(
            "node %s of cluster %s is serving on %s",
            self._config.node_id,
            self._config.cluster_id,
            self._config.api_address,
        )
        bytes_per_s = max(self._config.scrub_mib_per_s, 1e-6) * (1 << 20)
        scrubbers = (self._scrubber, self._archiver.scrubber) if self._config.scrub_mib_per_s else ()
        scrubs = [ScrubThread(one, bytes_per_s, self._config.scrub_pass_s_min, self._die) for one in scrubbers]
        for scrub in scrubs:
            scrub.start()
        days = DayBackfill(self._store, lambda: self._engine.status().room == "ok")
        days_thread = ScrubThread(days, BYTES_PER_S, PASS_S_MIN, self._die)
        days_thread.start()
        expiry = Expiry(self._engine, lambda: self._store.next_expiry_ns, self._engine.time_ns)
        tasks = [background.start(work, self._die) for work in (self._watch(), expiry.run(), *self._runners)]
        tasks.append(background.start(self._archiver.run(), self._die))
        if fraud is not None:
            tasks.append(asyncio.create_task(fraud.keep_connected()))
        await self._stopping.wait()
        for task in tasks:
            task.cancel()
        if await transfer_leadership(self._engine):
            _log.info("transferred leadership to %s", self._engine.status().leader_id)
        await self._health.enter_graceful_shutdown()
        self._feed.close()
        self._screen_reads.close()
        await server.stop(_STOP_GRACE_S)
        if fraud is not None:
            await fraud.close()
        for scrub in scrubs:
            await asyncio.to_thread(scrub.stop)
        for end in (metrics_page.close, days_thread.stop, self._admin.close, self._reports.close):
            await asyncio.to_thread(end)
        await asyncio.to_thread(keep_earlier_releases_out, self._config.data_dir, self._store.rules)
        await asyncio.to_thread(self._engine.stop)
        await asyncio.to_thread(self._snapshots.close)
        await asyncio.to_thread(self._store.close)

    def _build_server(self) -> tuple[grpc.aio.Server, FraudClient | None]:
        config, metrics, time_ns = self._config, self._metrics, self._engine.time_ns
        guard = Guard(self._engine, metrics, self._leader_address)
        guard.on_storage_failure = self._die
        admission = Admission(
            self._engine, metrics, leader_address=self._leader_address, time_ns=time_ns,
            shortage=lambda: self._room.shortage, encryption=CommandEncryption(self._store),
        )  # fmt: skip
        barrier = ReadBarrier(self._engine, self._leader_address)
        thresholds = thresholds_in_force(self._store)
        fraud = build_fraud_client(config, metrics, thresholds)
        view = LedgerView(
            self._store, self._tariffs, self._pin_key, time_ns, airtime_waits=config.airtime_provider != "instant",
            voucher_needs_number=config.voucher_needs_number,
        )  # fmt: skip
        view.cached(SubAccounts)  # It reads every sub-account, for which no request should wait.
        in_flight, rules = InFlight(), rules_in_force(self._store, config.fraud_rules)
        pipeline = PaymentPipeline(
            view, admission, fraud, metrics, unscored_allow_max_minor=config.unscored_allow_max_minor,
            rules=rules, thresholds=thresholds, in_flight=in_flight,
        )  # fmt: skip
        pipeline.on_storage_failure = self._die
        policy = ScoringPolicy(config.scored_codes, config.unscored_allow_max_minor, rules, thresholds)
        thread = ThreadPoolExecutor(1, "kibubu-features")
        transfers = TransferPipeline(
            self._store, admission, fraud, metrics, policy,
            in_flight=in_flight, listed=view.parties.listed, thread=thread, time_ns=time_ns,
        )  # fmt: skip
        self._runners = self._leaders_work(view, pipeline, admission)
        server = grpc.aio.server(options=server_options())
        edges = EdgeLimiter(config.edge_limits, metrics)
        is_withdrawn, distrusts = RefusedCertificates(self._store), self._tls.distrusts
        services: Any = RoleChecks(server, lambda caller: is_withdrawn(caller) or distrusts(caller), edges)
        ledger_pb2_grpc.add_LedgerServiceServicer_to_server(
            LedgerServicer(self._store, admission, barrier, guard, self._pin_key, transfers, time_ns, self._reports),
            services,
        )
        self._add_payers(services, view, pipeline, admission, barrier, guard)
        self._screen_reads = ScreenReadsServicer(view, self._engine, guard, edges)
        screens_pb2_grpc.add_ScreenReadsServiceServicer_to_server(self._screen_reads, services)
        held = ReviewQueue(self._store, self._tariffs, thresholds)
        review = ReviewServicer(
            held, admission, barrier, guard, view, pipeline, Verdicts(self._store, admission, thresholds),
            Labels(self._store, held),
        )  # fmt: skip
        review_pb2_grpc.add_ReviewServiceServicer_to_server(review, services)
        configuration = ConfigServicer(
            self._store, admission, barrier, guard, self._tariffs, time_ns, config.fraud_rules, APPROVAL_POLICIES
        )
        config_pb2_grpc.add_ConfigServiceServicer_to_server(configuration, services)
        # The feed gets its own view, because it is read from other threads.
        reader = FeedReader(self._store, LedgerView(self._store, self._tariffs, self._pin_key, time_ns))
        self._feed = FeedServicer(self._store, reader, self._applied, self._engine, guard)
        feed_pb2_grpc.add_FeedServiceServicer_to_server(self._feed, services)
        staff = StaffServicer(self._store, admission, barrier, guard, transfers, reader, time_ns)
        staff_pb2_grpc.add_StaffServiceServicer_to_server(staff, services)
        audit = AuditServicer(self._store, barrier, guard, self._reports)
        audit_pb2_grpc.add_AuditServiceServicer_to_server(audit, services)
        outbox = OutboxServicer(self._store, admission, barrier, guard)
        feed_pb2_grpc.add_OutboxServiceServicer_to_server(outbox, services)
        self._collect(admission, transfers, pipeline)
        look = PaymentsHealth(guard.is_ready, self._room, pipeline, self._tariffs, fraud, time_ns)
        self._add_operations(services, guard, admission, look)
        self._listen(server)
        return server, fraud

    def _leaders_work(
        self, view: LedgerView, pipeline: PaymentPipeline, admission: Admission
    ) -> list[Coroutine[Any, Any, None]]:
        engine, store = self._engine, self._store
        personal_data = PersonalDataJob(store, admission)
        self._registry.register(personal_data)
        return [
            MasterKeyRunner(engine, store, admission, lambda: self._all_have(MASTER_KEY_SETTING)).run(),
            personal_data.run(),
            RulesRunner(engine, store, admission, engine.rules_known, lambda: view.pin_key).run(),
            StopWindowJob(engine, store, admission, engine.time_ns).run(),
            PinKeyRunner(
                engine,
                store,
                admission,
                self._key_watch,
                self._all_have_the_key,
                lambda: pipeline.processor.pin_was_right,
            ).run(),
        ]

    def _add_payers(
        self, services: Any, view: LedgerView, pipeline: PaymentPipeline, admission: Admission, barrier: ReadBarrier,
        guard: Guard,
    ) -> None:  # fmt: skip
        """Add the services for customers and businesses, and the products' jobs and metrics."""
        payments_pb2_grpc.add_PaymentsServiceServicer_to_server(
            PaymentsServicer(view, pipeline, barrier, guard, admission, self._pin_key), services
        )
        business = BusinessApi(view, pipeline, admission, barrier, guard)
        business.add_to(services)
        self._runners += business.runners()
        for product in PRODUCTS.values():
            view.order_makers.update(product.order_makers(business.parts, self._config))
            self._runners += product.jobs(business.parts, self._engine, self._config)
            for collector in product.collectors(business.parts):
                self._registry.register(collector)

    def _announce_key(self) -> None:
        self._settings.own[PIN_KEY] = self._key_watch.own

    def _all_have_the_key(self, fingerprint: str) -> bool:
        return self._settings.own[PIN_KEY] == fingerprint and self._all_have(PIN_KEY)

    def _all_have(self, setting: str) -> bool:
        """Return whether every node is connected and has the same value for this setting."""
        peers = [peer.node_id for peer in self._config.peers]
        return self._engine.rules_known() > 0 and self._settings.all_have(setting, peers)

    def _collect(self, admission: Admission, transfers: TransferPipeline, pipeline: PaymentPipeline) -> None:
        """Register the collectors whose metrics are read at each Prometheus scrape."""

        def queues() -> dict[str, tuple[int, int]]:
            return admission.queues | {
                "scoring": (transfers.queue_length, QUEUED_TRANSFERS_MAX),
                "payments": (pipeline.queue_length, QUEUED_PAYMENTS_MAX),
                "feed": (self._feed.followers, FEED_FOLLOWERS_MAX),
            }

        def held() -> tuple[int, int]:
            ending_by_ns = self._engine.time_ns() + HELD_ENDING_S * 1_000_000_000
            return self._store.count_held((TransferCode.PRINCIPAL,), ending_by_ns)

        self._registry.register(StorageCollector(self._room, self._config.data_dir))
        self._registry.register(self._key_watch)
        self._registry.register(self._archiver)
        self._registry.register(SettingsCollector(self._settings))
        self._registry.register(
            EngineCollector(
                self._engine.status,
                self._engine.clock_ahead_s,
                lambda: self._store.transfers_by_kind_and_outcome,
                lambda: self._store.accounts_total,
                queues,
                held,
            )
        )

    def _add_operations(self, services: Any, guard: Guard, admission: Admission, payments: Callable[[], str]) -> None:
        """Add the services for operating a node: administration, health checks and reflection."""
        config = self._config
        self._admin = AdminServicer(
            config, self._engine, self._store, guard, self._rate, lambda: admission.queue_length, self._scrubber,
            self._journal, payments, lambda: self._room.free.disk, self._settings.own, self._reports, self._archiver,
        )  # fmt: skip
        admin_pb2_grpc.add_AdminServiceServicer_to_server(self._admin, services)
        health_pb2_grpc.add_HealthServicer_to_server(self._health, services)
        reflection_pb2_grpc.add_ServerReflectionServicer_to_server(
            reflection.aio.ReflectionServicer((*ROLES_BY_SERVICE, STREAMS_SERVICE)), services
        )

    def _listen(self, server: grpc.aio.Server) -> None:
        config = self._config
        credentials = load_server_credentials(config.tls.ca, config.tls.cert, config.tls.key)
        if server.add_secure_port(config.api_address, credentials) == 0:
            raise OSError(f"listen.api: cannot listen on {config.api_address}")

    async def _watch(self) -> None:
        """Update the transfer rate and the health status once a second.

        The status is SERVING while a leader is known.
        """
        while True:
            self._rate.sample()
            serving = bool(self._engine.status().leader_id)
            state = health_pb2.HealthCheckResponse.SERVING if serving else health_pb2.HealthCheckResponse.NOT_SERVING
            await self._health.set("", state)
            await asyncio.sleep(_RATE_SAMPLE_S)

    def _serve_metrics(self) -> MetricsPage:
        for collector in (PROCESS_COLLECTOR, PLATFORM_COLLECTOR, GC_COLLECTOR):
            self._registry.register(collector)
        return cast(MetricsPage, serve_metrics(host_and_port(self._config.metrics_address), self._registry).get_app())


def run(config: NodeConfig) -> int:
    """Run a node until SIGTERM. Return 0 after a clean stop, or 2 for a bad configuration or data folder."""
    sys.setswitchinterval(_SWITCH_INTERVAL_S)
    try:
        with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
            return runner.run(_run(config))
    except (ForeignDataError, RaftLogError, SnapshotError, BrokenHistoryError) as error:
        log_refusal("node", f"{error} (for remedies, see docs/operate/troubleshooting.md)")
        return 2
    except (
        FatalRaftError,
        KeyFileError,
        ConfigError,
        TariffError,
        DamagedFolderError,
        UnknownRulesError,
        OSError,
    ) as error:
        log_refusal("node", error)
        # systemd does not restart a node after EXIT_FATAL. Each restart would present the wrong PIN to the HSM again.
        return EXIT_FATAL if isinstance(error.__cause__, HsmPinError) else 2


async def _run(config: NodeConfig) -> int:
    node = Node(config)
    warm_up()
    freeze_startup_objects()
    await node.run()
    return 0
