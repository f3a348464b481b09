from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from tests.connectors.fspiop.rig import Scheme, running
from tests.service.one_node import OneNode


@pytest.fixture
async def scheme(node: OneNode, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Scheme]:
    async with running(node, monkeypatch) as made:
        yield made
