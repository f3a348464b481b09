"""The edge's own process with TLS: gateways that show certificates beside one that has only a secret in its path."""

from __future__ import annotations

import asyncio
import re
import signal
import ssl
import sys
from pathlib import Path

import httpx
import pytest

from kibubu_shared.admin.access.certificates import ensure_certificates, tls_paths
from tests.ussd_edge.edge import PIN, Node
from tests.ussd_edge.test_config import write
from tests.ussd_edge.test_gateway_config import HTTPS, edge_file
from tests.ussd_edge.test_guard import status
from tests.ussd_edge.wires import Hubtel, Mtn, Safaricom

GATEWAYS = """
[gateways.mtn]
client_ca_file = "mtn/ca.crt"
client_name = "edge/gateway"
answer_ms_max = 60000
[gateways.safaricom]
client_ca_file = "safaricom/ca.crt"
client_name = "edge/gateway"
[gateways.hubtel]
secret_file = "secret"
"""


def caller(folder: Path, url: str, authority: str = "", name: str = "gateway") -> httpx.AsyncClient:
    context = ssl.create_default_context(cafile=folder / "ca.crt")
    if authority:
        paths = tls_paths(folder / authority, "edge", name)
        context.load_cert_chain(paths.cert, paths.key)
    return httpx.AsyncClient(base_url=url, verify=context, timeout=60, trust_env=False)


async def url_in(log: asyncio.StreamReader) -> str:
    said = ""
    while not (found := re.search(r"https://127\.0\.0\.1:\d+", said)):
        assert not log.at_eof(), said
        said += (await log.readline()).decode()
    assert "s3cret" not in said
    return found[0]


async def test_each_gateway_is_known_by_its_own_authority_and_name(node: Node, tmp_path: Path) -> None:
    for authority in ("mtn", "safaricom", "unknown"):
        ensure_certificates(tmp_path / authority, [("edge", "gateway"), ("edge", "other")])
    file = write(tmp_path, edge_file(HTTPS + GATEWAYS, node.address))
    edge = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "ussd_edge", "--config", file, stderr=asyncio.subprocess.PIPE
    )
    assert edge.stderr is not None
    log = ""
    try:
        url = await url_in(edge.stderr)
        async with caller(tmp_path, url, "mtn") as client:
            assert (await Mtn().journey(client, "1", "0712000002", "500", PIN)).text.startswith("Sent")
        wires = (Mtn(), Safaricom(), Hubtel(secret="s3cret"), Hubtel(secret="s3cret2"))
        for authority, name, codes in (
            ("mtn", "gateway", [200, 403, 200, 403]),
            ("safaricom", "gateway", [403, 200, 200, 403]),
            ("mtn", "other", [403, 403, 200, 403]),
            ("", "", [403, 403, 200, 403]),
        ):
            async with caller(tmp_path, url, authority, name) as client:
                assert [await status(client, wire, connection="close") for wire in wires] == codes
        async with caller(tmp_path, url, "unknown") as client:
            with pytest.raises((httpx.TransportError, ssl.SSLError)):
                await status(client, Mtn())
        async with caller(tmp_path, url, "mtn") as former, caller(tmp_path, url, "unknown") as successor:
            assert await status(former, Mtn()) == 200
            (tmp_path / "unknown/ca.crt").replace(tmp_path / "mtn/ca.crt")
            edge.send_signal(signal.SIGHUP)
            log = (await edge.stderr.readuntil(b"SIGHUP: the certificates and keys on the disk are in use")).decode()
            assert [await status(client, Mtn()) for client in (former, successor)] == [403, 200]
    finally:
        if edge.returncode is None:
            edge.terminate()
        log += (await edge.communicate())[1].decode()
    assert log.count("gateways.mtn.client_ca_file refused") == 1
    assert "s3cret" not in log
    assert "Traceback" not in log
