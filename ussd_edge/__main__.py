"""Run the USSD edge: `python -m ussd_edge --config FILE`."""

from __future__ import annotations

import asyncio
import logging
import sys
from dataclasses import replace
from pathlib import Path

import uvloop
from prometheus_client import CollectorRegistry, Gauge

from kibubu_client import Client
from kibubu_client.tls_source import source_of
from kibubu_shared.process.serving_loop import ServingLoop
from kibubu_shared.process.start import begin, refuse, until_stopped
from kibubu_shared.process.tuning import freeze_startup_objects
from ussd_edge import workers
from ussd_edge.app import UssdApp, watch_store
from ussd_edge.config import EdgeConfig, load_config
from ussd_edge.http_server import HttpServer
from ussd_edge.limits import LEDGER_DEADLINE_S, PAYMENT_INTERVAL_S, PAYMENT_INTERVAL_S_MAX
from ussd_edge.redis_store import RedisStore
from ussd_edge.store import EmbeddedStore, SessionStore

_log = logging.getLogger("kibubu.ussd")
_WATCH_WORKERS_S = 0.5


def build_app(config: EdgeConfig, registry: CollectorRegistry) -> UssdApp:
    """Return the application of one worker, which gets an equal share of each gateway's rate limit."""
    gateways = {
        name: replace(one, steps_per_second_max=-(-one.steps_per_second_max // config.workers))
        for name, one in config.settings.gateways.items()
    }
    settings = replace(config.settings, gateways=gateways)
    return UssdApp(lambda: _client(config), lambda: _store(config), settings, registry)


def _store(config: EdgeConfig) -> SessionStore:
    return RedisStore(config.redis_url, config.redis_replication) if config.redis_url else EmbeddedStore()


def _client(config: EdgeConfig) -> Client:
    client = Client(config.nodes, config.tls, deadline_s=LEDGER_DEADLINE_S)
    client.pace_payments(PAYMENT_INTERVAL_S, interval_s_max=PAYMENT_INTERVAL_S_MAX)
    return client


def report_settings(config: EdgeConfig, registry: CollectorRegistry) -> None:
    """Log what an operator must fix, although the edge can start."""
    in_clear = Gauge("kibubu_ussd_pins_in_clear_info", "1 if PINs may cross a network without TLS", registry=registry)
    in_clear.set(config.takes_pins_in_clear)
    if not config.settings.customer_care:
        _log.warning(
            "customer_care is not set, so screens send customers to an agent instead of naming a number to "
            'call: set it, for example customer_care = "234"'
        )
    if config.takes_pins_in_clear:
        _log.warning(
            "PINs MAY REACH THIS EDGE IN THE CLEAR from its gateways: put a TLS proxy or a VPN between "
            "them and set behind_tls = true, or set https.cert and https.key"
        )
    for warning in config.unmet_guards:
        _log.warning(warning)


def _load(path: Path) -> EdgeConfig:
    config, port = load_config(path), workers.port_of_worker()
    if not port:
        return config
    return replace(config, http_address=(config.http_address[0], port), metrics_address=("127.0.0.1", 0))


async def _serve(config: EdgeConfig, registry: CollectorRegistry) -> int:
    metrics = CollectorRegistry()
    app, others = build_app(config, metrics), workers.Workers(metrics)
    app.start()
    server, host = HttpServer(app.answer), config.http_address[0]
    try:
        port = await server.listen(*config.http_address, config.https, shared=config.workers > 1)
    except OSError as error:
        await app.close()
        refuse("edge", OSError(f"listen.http: cannot listen on {host}:{config.http_address[1]}: {error.strerror}"))
    if workers.port_of_worker():
        workers.report_to_first(metrics)
    else:
        report_settings(config, registry)
        others.start(config.workers - 1, port)
        registry.register(others)
        _log.info("the edge serves on %s://%s:%d", "https" if config.https else "http", host, port)
    freeze_startup_objects()
    has_failed = False

    async def watch_workers() -> None:
        nonlocal has_failed
        while not others.has_lost_one():
            await asyncio.sleep(_WATCH_WORKERS_S)
        _log.error("a worker process exited, so the edge is stopping")
        has_failed = True

    watching = asyncio.create_task(watch_store(_store(config), registry))
    await until_stopped(watch_workers())
    watching.cancel()
    others.terminate()
    await server.stop()
    await app.close()
    others.wait()
    return int(has_failed)


def main() -> int:
    config, registry = begin(
        "edge", "python -m ussd_edge", __doc__, _load, lambda config: source_of(config.tls),
        https=lambda config: config.https,
    )  # fmt: skip
    return uvloop.run(_serve(config, registry), loop_factory=ServingLoop)


if __name__ == "__main__":
    sys.exit(main())
