"""`python -m ussd_edge --config FILE`: the USSD edge, served by uvicorn (uvloop, httptools)."""

from __future__ import annotations

import logging
import sys
from collections.abc import Iterator

from prometheus_client import CollectorRegistry, Gauge

from kibubu_client import Client
from kibubu_client.tls_source import source_of
from kibubu_process import http
from kibubu_process.small_calls import rest_collector
from kibubu_process.start import begin
from ussd_edge.app import UssdApp
from ussd_edge.config import EdgeConfig, load_config
from ussd_edge.limits import CONNECTIONS_MAX, LEDGER_DEADLINE_S
from ussd_edge.redis_store import RedisStore
from ussd_edge.store import EmbeddedStore

_log = logging.getLogger("kibubu.ussd")


def build_app(config: EdgeConfig, registry: CollectorRegistry) -> UssdApp:
    Gauge("kibubu_ussd_pins_in_clear_info", "1 = PINs may cross a network without TLS", registry=registry).set(
        config.takes_pins_in_clear
    )
    for warning in _warnings(config):
        _log.warning(warning)
    return UssdApp(
        lambda: Client(config.nodes, config.tls, deadline_s=LEDGER_DEADLINE_S),
        lambda: RedisStore(config.redis_url, config.redis_replication) if config.redis_url else EmbeddedStore(),
        config.settings,
        registry,
    )


def _warnings(config: EdgeConfig) -> Iterator[str]:
    """Of what an operator must mend, though the edge can begin."""
    if not config.settings.customer_care:
        yield 'screens cannot say which number to call, and send people to an agent: set it, as customer_care = "234"'
    if config.takes_pins_in_clear:
        yield (
            "PINs MAY REACH THIS EDGE IN THE CLEAR, over whatever network lies between it and its gateways: put a TLS "
            "proxy or a VPN between them, then say behind_tls = true; or name https.cert and https.key"
        )
    yield from config.unmet_guards


def main() -> int:
    config, registry = begin(
        "edge",
        "python -m ussd_edge",
        __doc__,
        load_config,
        lambda config: source_of(config.tls),
        https=lambda config: config.https,
    )
    app = build_app(config, registry)
    rest_collector()
    http.serve(app, config.http_address, connections_max=CONNECTIONS_MAX, tls=config.https)
    return 0


if __name__ == "__main__":
    sys.exit(main())
