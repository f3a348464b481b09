"""Constructs a node, connects its parts, and runs it."""

from __future__ import annotations

import asyncio
import logging
import signal
import sys
from functools import partial
from typing import cast

from grpc_health.v1 import health, health_pb2
from grpc_reflection.v1alpha import reflection
from prometheus_client import GC_COLLECTOR, PLATFORM_COLLECTOR, PROCESS_COLLECTOR, CollectorRegistry, Gauge

from kibubu_client.tls_source import source_of
from kibubu_shared.process.certificates import note_certificate
from kibubu_shared.process.config import ConfigError
from kibubu_shared.process.grpc_server import GrpcServer
from kibubu_shared.process.hsm import HsmPinError
from kibubu_shared.process.key_formats import MASTER_KEY_SETTING
from kibubu_shared.process.logs import log_refusal
from kibubu_shared.process.reloading import Reloader
from kibubu_shared.process.serving_loop import ServingLoop
from kibubu_shared.process.settings import host_and_port
from kibubu_shared.process.start import MetricsPage, serve_metrics
from kibubu_shared.process.tuning import freeze_startup_objects
from node.assembly import NodeEnvironment, Services
from node.business_wiring import add_servicers
from node.consensus.engine import EXIT_FATAL
from node.consensus.handshake import PeerSettings
from node.consensus.interfaces import FatalRaftError
from node.jobs.expiry import Expiry
from node.jobs.personal_data import keep_erasure_lists
from node.jobs.storage_maintenance import Archiver, ScrubThread
from node.ledger.history import BrokenHistoryError
from node.ledger.ruleset import UnknownRulesError
from node.ledger.statuses import TransferCode
from node.payments.tariffs import TariffError
from node.replica import build_engine, die
from node.service import background, limits
from node.service.config import NodeConfig, erasure_lists
from node.service.fraud.client import FraudClient
from node.service.fraud.thresholds import thresholds_in_force
from node.service.payments.pipeline import PaymentsHealth
from node.service.rpc.auth import STREAMS_SERVICE, RoleChecks, load_server_credentials, server_options
from node.service.rpc.metrics import EngineCollector, NodeMetrics, RateMeter, StorageCollector
from node.service.rpc.raft_waits import AppliedSignal, transfer_leadership
from node.service.rpc.roles import ROLES_BY_SERVICE
from node.service.settings.key_checks import KeyFile, MasterKeyCheck, PinKeyCheck, PinKeyRunner
from node.service.settings.key_files import KeyFileError, hsm_of, note_master_key, read_master_keys
from node.service.settings.revoked_certificates import RefusedCertificates
from node.service.settings.tariffs import TariffsInForce
from node.servicers.admin import AdminServicer
from node.setting_digests import PIN_KEY, SettingsCollector, settings_of
from node.storage.books.day_backfill import BYTES_PER_S, PASS_S_MIN, DayBackfill
from node.storage.books.ledger_db import ForeignDataError
from node.storage.books.ledger_store import StoreConfig, turn_of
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


class Node:
    """A running ledger node, which owns the store, the Raft engine, the gRPC services and the background jobs."""

    def __init__(self, config: NodeConfig) -> None:
        self._config = config
        self._die = partial(die, config)
        self._pin_key = KeyFile(config.pin_key_file, self._announce_key, hsm_of(config.hsm))
        master_keys = read_master_keys(config.master_key_file, hsm_of(config.hsm))
        files = load_tariffs(config.tariff_path)
        store_config = StoreConfig(
            cluster_id=config.cluster_id,
            node_id=config.node_id,
            map_bytes=map_bytes_for(config.data_dir, config.map_gib),
            reserve_bytes=config.reserve_mib << 20,
            checkpoint_interval_s=config.checkpoint_interval_s,
            checkpoint_turn=turn_of(config.node_id, (peer.node_id for peer in config.peers)),
            rows_held_percent=config.rows_in_memory_percent,
            master_keys=master_keys,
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
        note_master_key(master_keys, data.store.personal.is_rotating, self._registry)
        self._metrics = NodeMetrics(self._registry)
        rules = Gauge("kibubu_rules_version", "Version of the active ledger rules", registry=self._registry)
        rules.set_function(lambda: self._store.rules)
        unused = Gauge(
            "kibubu_ledger_unused_bytes", "Space in the ledger's file that holds no data", registry=self._registry
        )
        unused.set_function(data.store.database.unused_bytes)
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

    def _leader_address(self) -> str:
        return self._config.api_address_of(self._engine.status().leader_id)

    async def run(self) -> None:
        loop, metrics_page = asyncio.get_running_loop(), self._serve_metrics()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self._stopping.set)
        Reloader(tls=self._tls, pin=self._pin_key).start(self._registry)
        config, fraud = self._config, self._fraud_client()
        server = self._build_server(fraud)
        self._engine.start()
        await server.start()
        _log.info("node %s of cluster %s is serving on %s", config.node_id, config.cluster_id, config.api_address)
        bytes_per_s = max(config.scrub_mib_per_s, 1e-6) * (1 << 20)
        scrubbers = (self._scrubber, self._archiver.scrubber) if config.scrub_mib_per_s else ()
        scrubs = [ScrubThread(one, bytes_per_s, config.scrub_pass_s_min, self._die) for one in scrubbers]
        days = DayBackfill(self._store, lambda: self._engine.status().room == "ok")
        days_thread = ScrubThread(days, BYTES_PER_S, PASS_S_MIN, self._die)
        for thread in (*scrubs, days_thread):
            thread.start()
        expiry = Expiry(self._engine, lambda: self._store.next_expiry_ns, self._engine.time_ns)
        runners = self._watch(), expiry.run(), *self._runners, self._archiver.run()
        tasks = [background.start(runner, self._die) for runner in runners]
        if fraud is not None:
            tasks.append(asyncio.create_task(fraud.keep_connected()))
        await self._stopping.wait()
        for task in tasks:
            task.cancel()
        if await transfer_leadership(self._engine):
            _log.info("transferred leadership to %s", self._engine.status().leader_id)
        await self._health.enter_graceful_shutdown()
        self._services.feed.close()
        self._services.screen_reads.close()
        await server.stop(_STOP_GRACE_S)
        if fraud is not None:
            await fraud.close()
        for scrub in scrubs:
            await asyncio.to_thread(scrub.stop)
        for end in (metrics_page.close, days_thread.stop, self._admin.close, self._services.reports.close):
            await asyncio.to_thread(end)
        await asyncio.to_thread(self._services.feed.wait_for_reads)
        await asyncio.to_thread(keep_earlier_releases_out, self._config.data_dir, self._store.rules)
        await asyncio.to_thread(self._engine.stop)
        await asyncio.to_thread(self._snapshots.close)
        await asyncio.to_thread(self._store.close)

    def _build_server(self, fraud: FraudClient | None) -> GrpcServer:
        config, engine, store = self._config, self._engine, self._store
        around = NodeEnvironment(
            store, engine, engine.time_ns, self._tariffs, self._pin_key, self._metrics, fraud, self._applied,
            self._leader_address, lambda: self._room.shortage, engine.rules_known,
            lambda: self._all_have(MASTER_KEY_SETTING), self._die,
        )  # fmt: skip
        self._services = services = Services(config, around)
        guard, admission, pipeline = services.guard, services.admission, services.pipeline
        server = GrpcServer(server_options(), self._die)
        is_withdrawn, distrusts = RefusedCertificates(store), self._tls.distrusts
        checked = RoleChecks(server, lambda caller: is_withdrawn(caller) or distrusts(caller), services.edges)
        services.add_to(checked)
        self._collect(services)
        payments = PaymentsHealth(guard.is_ready, self._room, pipeline, self._tariffs, fraud, engine.time_ns)
        self._admin = AdminServicer(
            config, engine, store, guard, self._rate, lambda: admission.queue_length, self._scrubber, self._journal,
            payments, lambda: self._room.free.disk, self._settings.own, services.reports, self._archiver, services.jobs,
        )  # fmt: skip
        reflector = reflection.aio.ReflectionServicer((*ROLES_BY_SERVICE, STREAMS_SERVICE))
        add_servicers(checked, self._admin, self._health, reflector)
        server.register(checked.paths)
        credentials = load_server_credentials(config.tls.ca, config.tls.cert, config.tls.key)
        if server.add_secure_port(config.api_address, credentials) == 0:
            raise OSError(f"listen.api: cannot listen on {config.api_address}")
        pin_key = PinKeyRunner(
            engine, store, admission, self._key_watch, self._all_have_the_key, lambda: pipeline.processor.pin_was_right
        )
        self._runners = [pin_key.run(), *services.runners()]
        return server

    def _fraud_client(self) -> FraudClient | None:
        """Return the fraud sidecar's client, or None without a sidecar. Payments then record that scoring was off."""
        address, deadline_ms, tls = self._config.fraud_address, self._config.fraud_deadline_ms, self._config.tls
        thresholds = thresholds_in_force(self._store)
        if not address:
            return None
        return FraudClient(address, tls.ca, tls.cert, tls.key, deadline_ms, self._metrics, thresholds)

    def _announce_key(self) -> None:
        self._settings.own[PIN_KEY] = self._key_watch.own

    def _all_have_the_key(self, fingerprint: str) -> bool:
        return self._settings.own[PIN_KEY] == fingerprint and self._all_have(PIN_KEY)

    def _all_have(self, setting: str) -> bool:
        """Return whether every node is connected and has the same value for this setting."""
        peers = [peer.node_id for peer in self._config.peers]
        return self._engine.rules_known() > 0 and self._settings.all_have(setting, peers)

    def _collect(self, services: Services) -> None:
        """Register the collectors whose metrics are read at each Prometheus scrape."""
        engine, store = self._engine, self._store

        def queues() -> dict[str, tuple[int, int]]:
            return services.admission.queues | {
                "scoring": (services.transfers.queue_length, limits.QUEUED_TRANSFERS_MAX),
                "payments": (services.pipeline.queue_length, limits.QUEUED_PAYMENTS_MAX),
                "feed": (services.feed.followers, limits.FEED_FOLLOWERS_MAX),
            }

        def held() -> tuple[int, int]:
            return store.count_held((TransferCode.PRINCIPAL,), engine.time_ns() + limits.HELD_ENDING_S * 1_000_000_000)

        storage, settings = StorageCollector(self._room, self._config.data_dir), SettingsCollector(self._settings)
        ledger = EngineCollector(
            engine.status,
            engine.clock_ahead_s,
            lambda: store.transfers_by_kind_and_outcome,
            lambda: store.accounts_total,
            queues,
            held,
        )
        for collector in (*services.collectors, storage, self._key_watch, self._archiver, settings, ledger):
            self._registry.register(collector)

    async def _watch(self) -> None:
        """Update the transfer rate and the health status once a second.

        The status is SERVING while a leader is known.
        """
        while True:
            self._rate.sample()
            serving = bool(self._engine.status().leader_id)
            state = health_pb2.HealthCheckResponse.SERVING if serving else health_pb2.HealthCheckResponse.NOT_SERVING
            await self._health.set("", state)
            await background.pause(_RATE_SAMPLE_S)

    def _serve_metrics(self) -> MetricsPage:
        for collector in (PROCESS_COLLECTOR, PLATFORM_COLLECTOR, GC_COLLECTOR):
            self._registry.register(collector)
        return cast(MetricsPage, serve_metrics(host_and_port(self._config.metrics_address), self._registry).get_app())


def run(config: NodeConfig) -> int:
    """Run a node until SIGTERM. Return 0 after a clean stop, or 2 for a bad configuration or data folder."""
    sys.setswitchinterval(_SWITCH_INTERVAL_S)
    try:
        with asyncio.Runner(loop_factory=ServingLoop) as runner:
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
