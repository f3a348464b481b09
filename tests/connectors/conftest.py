from __future__ import annotations

import ssl
from collections.abc import AsyncIterator

import pytest

from kibubu_shared.process import http_client
from tests.connectors.rig import BankTls, Rig, running
from tests.service.conftest import node  # noqa: F401 (a fixture)
from tests.service.one_node import OneNode


@pytest.fixture(scope="session")
def bank_tls(tmp_path_factory: pytest.TempPathFactory) -> BankTls:
    return BankTls(tmp_path_factory.mktemp("bank"))


@pytest.fixture
async def rig(node: OneNode, bank_tls: BankTls, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Rig]:  # noqa: F811
    # Loading all public certificate authorities at each restart would take most of the tests' time.
    monkeypatch.setattr(http_client, "tls_context", lambda: ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
    async with running(node, bank_tls) as made:
        yield made
