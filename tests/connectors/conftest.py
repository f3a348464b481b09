from __future__ import annotations

import ssl
from collections.abc import AsyncIterator

import pytest

from kibubu_process import http_client
from tests.connectors.rig import Rig, running
from tests.service.conftest import node  # noqa: F401 (a fixture)
from tests.service.one_node import OneNode


@pytest.fixture
async def rig(node: OneNode, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Rig]:  # noqa: F811
    # The tests use plain HTTP, and loading all certificate authorities at each restart would take most of their time.
    monkeypatch.setattr(http_client, "tls_context", lambda: ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
    async with running(node) as made:
        yield made
