"""How a process begins and ends: --config, the log, /metrics; a mistake prints one line and ends it with code 2."""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import math
import os
import signal
import sys
from collections.abc import Callable, Coroutine, Mapping
from pathlib import Path
from types import MappingProxyType
from typing import Any, NoReturn, Protocol, TypeVar, cast
from wsgiref.simple_server import WSGIServer

from prometheus_client import (
    GC_COLLECTOR,
    PLATFORM_COLLECTOR,
    PROCESS_COLLECTOR,
    CollectorRegistry,
    Gauge,
    start_http_server,
)

from kibubu_process.certificates import TlsSource, note_certificate
from kibubu_process.config import ConfigError
from kibubu_process.https import ServerContext
from kibubu_process.logs import log_refusal
from kibubu_process.metrics_page import NO_PAGES, MetricsPage, Pages
from kibubu_process.reloading import Reloader, survive_sighup
from kibubu_process.watching import begin_watching

REFUSED = 2  # the exit code of a process that cannot begin
METRICS_CALL_S_MAX = 5.0  # for a scraper's request to arrive


class Measured(Protocol):
    @property
    def metrics_address(self) -> tuple[str, int]: ...


Config = TypeVar("Config", bound=Measured)


def begin(
    name: str,
    program: str,
    about: str | None,
    load: Callable[..., Config],
    certificate: Callable[[Config], TlsSource] | None = None,
    options: Mapping[str, tuple[str, str]] = MappingProxyType({}),
    https: Callable[[Config], ServerContext | None] = lambda config: None,
    pages: Pages = NO_PAGES,
) -> tuple[Config, CollectorRegistry]:
    """The configuration and a registry that is served. Exits when either cannot be had. `certificate`: of a process
    that shows one. `options`: further ones, that `load` takes by these names: flag and help. Files that the process
    makes are its user's alone."""
    survive_sighup()
    os.umask(0o077)
    parser = argparse.ArgumentParser(prog=program, description=about)
    parser.add_argument("--config", type=Path, required=True, help="its TOML file")
    for argument, (flag, help_text) in options.items():
        parser.add_argument(flag, dest=argument, help=help_text)
    given = {argument: value for argument, value in vars(parser.parse_args()).items() if value is not None}
    registry = CollectorRegistry()
    for collector in (PROCESS_COLLECTOR, PLATFORM_COLLECTOR, GC_COLLECTOR):
        registry.register(collector)
    try:
        begin_watching(name, given["config"])
        config = load(given.pop("config"), **given)
        _follow_files(certificate(config) if certificate else None, https(config), registry)
        serve_metrics(config.metrics_address, registry, pages=pages)
    except (ConfigError, OSError) as error:
        refuse(name, error)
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
    """Each connection has a thread, so a silent caller holds up nobody. The server's app is a MetricsPage. Raises
    OSError."""
    server: Any = start_http_server(address[1], address[0], registry=registry)[0]
    server.set_app(MetricsPage(registry, pages))
    server.RequestHandlerClass.timeout = call_s
    server.handle_error = lambda request, caller: None  # no traceback for a caller that timed out
    return cast(WSGIServer, server)


def refuse(name: str, error: BaseException) -> NoReturn:
    """Prints the reason and exits."""
    log_refusal(name, error)
    sys.exit(REFUSED)


async def until_stopped(work: Coroutine[Any, Any, None]) -> None:
    """Does it until it ends, or until SIGTERM or SIGINT cancels it."""
    running = asyncio.create_task(work)
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, running.cancel)
    with contextlib.suppress(asyncio.CancelledError):
        await running
