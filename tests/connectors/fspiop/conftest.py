from __future__ import annotations

import ssl
from collections.abc import AsyncIterator

import pytest

from kibubu_shared.process import http_client
from tests.connectors.fspiop.rig import Scheme, running
from tests.service.one_node import OneNode


@pytest.fixture
async def scheme(node: OneNode, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Scheme]:
    # The rig uses plain HTTP, and loading all certificate authorities at each restart would take most of the time.
    monkeypatch.setattr(http_client, "tls_context", lambda: ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
    async with running(node, monkeypatch) as made:
        yield made
