"""Traffic within the cluster ignores the proxy variables unless KIBUBU_USE_PROXY is 1."""

from __future__ import annotations

import os
import re
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry

from kibubu_client.channels import TlsIdentity, server_credentials
from kibubu_client.proxies import USE_PROXY
from kibubu_shared.admin.access.certificates import ensure_certificates
from kibubu_shared.admin.layout import PROJECT_ROOT
from kibubu_shared.admin.nodes.health import answers_http
from tests.kibubu_client.test_channels import CALLEES, files, is_taken, served
from ussd_edge.smpp.bridge import Bridge, BridgeMetrics
from ussd_edge.smpp.ussd import Delivered, LinkSettings


@contextmanager
def listening(status: int) -> Iterator[tuple[str, list[str]]]:
    """An HTTP server on loopback that answers everything with one status. Yields its URL and the requests so far."""
    requests: list[str] = []

    class Handler(BaseHTTPRequestHandler):
        def answer(self) -> None:
            requests.append(self.requestline)
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            self.send_response(status)
            self.end_headers()

        do_GET = do_POST = do_CONNECT = answer  # noqa: N815

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}", requests
        finally:
            server.shutdown()


@pytest.fixture(params=[False, True], ids=["direct", "proxy wanted"])
def wants_proxy(request: pytest.FixtureRequest) -> bool:
    return bool(request.param)


@pytest.fixture
def proxied(monkeypatch: pytest.MonkeyPatch, wants_proxy: bool) -> Iterator[list[str]]:
    """The requests that reach a proxy which every proxy variable names, and which refuses them all."""
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    if wants_proxy:
        monkeypatch.setenv(USE_PROXY, "1")
    with listening(403) as (url, requests):
        for name in ("http_proxy", "https_proxy", "grpc_proxy", "all_proxy"):
            monkeypatch.setenv(name, url)
        yield requests


@pytest.mark.parametrize("callee", CALLEES)
def test_grpc_channels(tmp_path: Path, proxied: list[str], wants_proxy: bool, callee: str) -> None:
    role = CALLEES[callee].role
    ensure_certificates(tmp_path, [(role, "one"), ("edge", "one")])
    with served(server_credentials(files(tmp_path, role))) as address:
        is_reached = is_taken(address, TlsIdentity(files(tmp_path, "edge")), CALLEES[callee])
    assert (is_reached, bool(proxied)) == (not wants_proxy, wants_proxy)


def test_health_checks(proxied: list[str], wants_proxy: bool) -> None:
    with listening(200) as (url, _):
        assert (answers_http(url), bool(proxied)) == (not wants_proxy, wants_proxy)


async def test_smpp_bridge(proxied: list[str], wants_proxy: bool) -> None:
    with listening(403) as (url, at_edge):
        bridge = Bridge(LinkSettings("127.0.0.1", 0, "kibubu", ""), url, "", BridgeMetrics(CollectorRegistry()))
        bridge._take(Delivered("254712000001", "384", 18, 7, "1"))
        await bridge.close()
    assert (bool(at_edge), bool(proxied)) == (not wants_proxy, wants_proxy)


def test_no_source_calls_urlopen() -> None:
    folders = (
        "api_edge",
        "cluster",
        "console",
        "fraud",
        "kibubu_client",
        "kibubu_shared",
        "node",
        "ussd_edge",
    )
    sources = [path for folder in folders for path in (PROJECT_ROOT / folder).rglob("*.py")]
    assert [path for path in sources if re.search(r"\burlopen\(", path.read_text(encoding="utf-8"))] == []
