"""An edge's HTTPS certificate is replaced while it runs, but only by one that callers would take."""

from __future__ import annotations

import asyncio
import datetime
import ssl
from pathlib import Path

import pytest

from kibubu_shared.admin.access import certificates
from kibubu_shared.admin.access.certificates import ensure_certificates, write_secret
from kibubu_shared.process.certificates import Https, server_context


async def test_new_connections_see_the_newest_good_pair(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    ensure_certificates(tmp_path, [("node", "first"), ("node", "next"), ("edge", "caller")])
    monkeypatch.setattr(certificates, "_now", lambda: datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC))
    ensure_certificates(tmp_path, [("node", "ended")])
    cert, key = tmp_path / "node-first.crt", tmp_path / "node-first.key"
    context, trust = server_context(Https(cert, key)), ssl.create_default_context(cafile=tmp_path / "ca.crt")
    assert context is not None
    async with await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0, ssl=context) as server:
        for of_cert, length, of_key, problem in (
            ("node-next", 300, "node-next", "whole certificates"),
            ("node-next", None, "edge-caller", "mismatch"),
            ("node-ended", None, "node-ended", "valid only from"),
            ("edge-caller", None, "edge-caller", "server usage"),
            ("node-next", None, "node-next", ""),
        ):
            write_secret(cert, (tmp_path / f"{of_cert}.crt").read_bytes()[:length])
            write_secret(key, (tmp_path / f"{of_key}.key").read_bytes())
            context.reload()
            assert problem in context.problem if problem else not context.problem
            _, writer = await asyncio.open_connection(*server.sockets[0].getsockname(), ssl=trust)
            assert writer.get_extra_info("peercert")["subject"][0][0][1] == ("node/first" if problem else "node/next")
            writer.close()
            await writer.wait_closed()
