from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from tests.connectors.rig import BankTls, Rig, running
from tests.service.conftest import node  # noqa: F401 (a fixture)
from tests.service.one_node import OneNode


@pytest.fixture(scope="session")
def bank_tls(tmp_path_factory: pytest.TempPathFactory) -> BankTls:
    return BankTls(tmp_path_factory.mktemp("bank"))


@pytest.fixture
async def rig(node: OneNode, bank_tls: BankTls) -> AsyncIterator[Rig]:  # noqa: F811
    async with running(node, bank_tls) as made:
        yield made
