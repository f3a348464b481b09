"""Starts and stops a process: parses --config, sets up logging and serves /metrics.

The collectors of /metrics run on the HTTP server's threads, and some of them read the ledger.

A start-up error prints one line and exits with code 2.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import logging
import math
import os
import signal
import sys
import threading
from collections.abc import Callable, Coroutine, Iterable, Mapping
from pathlib import Path
from types import MappingProxyType
from typing import Any, NoReturn, Protocol, cast
from wsgiref.simple_server import WSGIServer
from wsgiref.types import StartResponse, WSGIEnvironment

import prometheus_client
from prometheus_client import GC_COLLECTOR, PLATFORM_COLLECTOR, PROCESS_COLLECTOR, CollectorRegistry, Gauge

from kibubu_shared.process.certificates import ServerContext, TlsSource, note_certificate
from kibubu_shared.process.config import ConfigError
from kibubu_shared.process.logs import log_refusal
from kibubu_shared.process.observability import start_observability
from kibubu_shared.process.reloading import Reloader, survive_sighup
from kibubu_shared.process.tuning import freeze_startup_objects

_log = logging.getLogger("kibubu.process")
Pages = Mapping[str, Callable[[str], bytes]]  # path -> function from a query string to JSON; may raise ValueError
NO_PAGES: Pages = MappingProxyType({})
REFUSED = 2  # the exit code of a process that cannot start
METRICS_CALL_S_MAX = 5.0  # the time allowed for a scraper's request to arrive


class MetricsPage:
    def __init__(self, registry: CollectorRegistry, others: Pages = NO_PAGES) -> None:
        self._others = others
        # A page has only tens of kilobytes, and compressing it would take a sixth of a scrape's CPU time.
        self._page = prometheus_client.make_wsgi_app(registry, disable_compression=True)
        self._collecting = threading.Lock()
        self._is_closed = False

    def __call__(self, request: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        with self._collecting:
            if self._is_closed:
                start_response("503 Service Unavailable", [])
                return [b"this process stops"]
            try:
                if other := self._others.get(request.get("PATH_INFO", "")):
                    return _json_response(other, request.get("QUERY_STRING", ""), start_response)
                return list(self._page(request, start_response))
            except Exception:  # Otherwise the server prints a multi-line traceback that bypasses the log.
                _log.exception("the metrics could not be collected")
                start_response("500 Internal Server Error", [])
                return [b"the metrics could not be collected"]

    def close(self) -> None:
        """Stop serving metrics. No collector is running once this returns."""
        with self._collecting:
            self._is_closed = True


def _json_response(page: Callable[[str], bytes], query: str, start_response: StartResponse) -> list[bytes]:
    try:
        body = page(query)
    except ValueError:
        start_response("400 Bad Request", [])
        return [b"this query has no answer"]
    start_response("200 OK", [("Content-Type", "application/json")])
    return [body]


class HasMetricsAddress(Protocol):
    @property
    def metrics_address(self) -> tuple[str, int]: ...


def begin[Config: HasMetricsAddress](
    name: str,
    program: str,
    about: str | None,
    load: Callable[..., Config],
    certificate: Callable[[Config], TlsSource] | None = None,
    options: Mapping[str, tuple[str, str]] = MappingProxyType({}),
    https: Callable[[Config], ServerContext | None] = lambda config: None,
    pages: Pages = NO_PAGES,
) -> tuple[Config, CollectorRegistry]:
    """Load the configuration, start logging and metrics, and return the configuration and the metrics registry.

    Exit with code 2 if that fails. `certificate` returns the TLS source of a process that has one. `options` maps extra
    keyword arguments of `load` to their command-line flag and help text. Files that the process creates afterwards are
    accessible only to its user.
    """
    survive_sighup()
    os.umask(0o077)
    parser = argparse.ArgumentParser(prog=program, description=about)
    parser.add_argument("--config", type=Path, required=True, help="the process's TOML configuration file")
    for argument, (flag, help_text) in options.items():
        parser.add_argument(flag, dest=argument, help=help_text)
    given = {argument: value for argument, value in vars(parser.parse_args()).items() if value is not None}
    registry = CollectorRegistry()
    for collector in (PROCESS_COLLECTOR, PLATFORM_COLLECTOR, GC_COLLECTOR):
        registry.register(collector)
    try:
        start_observability(name, given["config"])
        config = load(given.pop("config"), **given)
        _follow_files(certificate(config) if certificate else None, https(config), registry)
        serve_metrics(config.metrics_address, registry, pages=pages)
    except (ConfigError, OSError) as error:
        refuse(name, error)
    freeze_startup_objects()
    return config, registry


def _follow_files(tls: TlsSource | None, https: ServerContext | None, registry: CollectorRegistry) -> None:
    if tls is not None:
        note_certificate(tls, registry)
    Gauge(
        "kibubu_https_expires_timestamp_seconds",
        "Expiry time of the HTTPS certificate, or +Inf without one",
        registry=registry,
    ).set_function(lambda: https.ends_s if https else math.inf)
    Reloader(tls=tls, https=https).start(registry)


def serve_metrics(
    address: tuple[str, int], registry: CollectorRegistry, *, call_s: float = METRICS_CALL_S_MAX,
    pages: Pages = NO_PAGES,
) -> WSGIServer:  # fmt: skip
    """Start the metrics server, whose app is a `MetricsPage`, and return it. Raise OSError if it cannot listen.

    Each connection has its own thread, so an idle client blocks nobody.
    """
    server: Any = prometheus_client.start_http_server(address[1], address[0], registry=registry)[0]
    server.set_app(MetricsPage(registry, pages))
    server.RequestHandlerClass.timeout = call_s
    server.handle_error = lambda request, caller: None  # no traceback for a client that timed out
    return cast(WSGIServer, server)


def refuse(name: str, error: BaseException) -> NoReturn:
    """Report why the process cannot start or continue, and exit with code 2."""
    log_refusal(name, error)
    sys.exit(REFUSED)


async def until_stopped(work: Coroutine[Any, Any, None]) -> None:
    """Run `work` until it finishes, or until SIGTERM or SIGINT cancels it."""
    running = asyncio.create_task(work)
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, running.cancel)
    with contextlib.suppress(asyncio.CancelledError):
        await running
