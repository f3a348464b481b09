"""The real process, in front of a node in this one: it ends TLS, and finishes what it has begun when it is stopped."""

from __future__ import annotations

import asyncio
import ssl
import subprocess
import sys
from pathlib import Path

import httpx
import pytest
import tomli_w

from kibubu_shared.admin.layout import PROJECT_ROOT, free_port_base
from kibubu_shared.admin.nodes.health import listens
from tests.api_edge.own.test_approvals import APPROVALS, large_pay_out
from tests.api_edge.running import Api, auth_of


@pytest.mark.long
async def test_a_request_under_way_at_sigterm_is_answered(api: Api, tmp_path: Path) -> None:
    address, tls, node, file = f"127.0.0.1:{free_port_base()}", api.tls("api"), api.town.node, tmp_path / "api.toml"
    pair = {"cert": str(tls.cert), "key": str(tls.key)}
    listen = {"http": address, "metrics": "127.0.0.1:0"}
    settings = {"nodes": [api.node_address], "listen": listen, "tls": pair | {"ca": str(tls.ca)}, "https": pair}
    file.write_text(tomli_w.dumps(settings), encoding="utf-8")
    auth, trust = auth_of(api.key(holder="baraka", approval_above_minor=0)), ssl.create_default_context(cafile=tls.ca)
    await large_pay_out(api)
    with subprocess.Popen([sys.executable, "-m", "api_edge", "--config", file], cwd=PROJECT_ROOT) as process:
        try:
            await api.until(lambda: listens(address))
            async with httpx.AsyncClient(
                base_url=f"https://{address}", verify=trust, auth=auth, timeout=60, trust_env=False
            ) as http:
                (waiting,) = (await http.get(APPROVALS)).json()["operations"]
                node.immediate = False
                answer = asyncio.create_task(http.post(f"/kibubu/v1/operations/{waiting['id']}/reject"))
                await api.until(lambda: any(b"baraka" in entry for entry, _ in node.waiting))
                process.terminate()
                await api.until(lambda: not listens(address))
                node.immediate = True
                while node.waiting:
                    node.apply_next()
                assert (await answer).json()["error"] == "rejected"
            await api.until(lambda: process.poll() is not None)
        finally:
            process.kill()
