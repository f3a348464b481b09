"""Starts an extra API edge without the sandbox, and the no-op endpoint that serves as its baseline."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, replace

import psutil
import tomli_w

from kibubu_shared.admin.access.certificates import ensure_certificates, tls_paths
from kibubu_shared.admin.layout import API, LOOPBACK, PROJECT_ROOT, Layout, free_port_base
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import answers_http, wait_healthy

START_TIMEOUT_S = 60.0
_EDGE, _BARE = "another-api", "bare-api"


@dataclass(frozen=True, slots=True)
class Server:
    address: str
    process: psutil.Process


def another_edge(layout: Layout) -> AbstractContextManager[Server]:
    """Run an API edge that sends callbacks only to this machine."""
    ensure_certificates(layout.certificates, [(API, API)])
    ports, tls = replace(layout, port_base=free_port_base()), tls_paths(layout.certificates, API, API)
    settings = {
        "nodes": list(layout.api_addresses),
        "listen": {"http": ports.api_edge_address, "metrics": ports.metrics_address(API)},
        "tls": {"ca": str(tls.ca), "cert": str(tls.cert), "key": str(tls.key)},
        "callbacks": {"only_hosts": [LOOPBACK]},
        "development": {"loopback_callbacks": True},
    }
    file = layout.config_file(_EDGE)
    file.write_text(tomli_w.dumps(settings), encoding="utf-8")
    return _running(layout, _EDGE, ["api_edge", "--config", str(file)], ports.api_edge_address)


def bare_endpoint(layout: Layout) -> AbstractContextManager[Server]:
    address = replace(layout, port_base=free_port_base()).api_edge_address
    return _running(layout, _BARE, ["cluster.bench.api.bare", address.rpartition(":")[2]], address)


@contextmanager
def _running(layout: Layout, name: str, module: Sequence[str], address: str) -> Iterator[Server]:
    """Run a server module during the block. Raises RuntimeError if it does not start."""
    pid_file, log_file = layout.pid_file(name), layout.log_file(name)
    try:
        processes.start(name, [layout.python, "-m", *module], pid_file=pid_file, log_file=log_file, cwd=PROJECT_ROOT)
        check = {name: lambda: answers_http(f"http://{address}/healthz")}
        problems = wait_healthy(check, START_TIMEOUT_S, lambda _: processes.find_process(pid_file) is None)
        process = processes.find_process(pid_file)
        if problems or process is None:
            raise RuntimeError(f"{name} does not come up:\n{processes.log_tail(log_file)}")
        yield Server(address, process)
    finally:
        processes.stop(pid_file)
