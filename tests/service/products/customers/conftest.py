"""A counter for each test."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.service.products.customers.counter import Counter
from tests.service.town import Town


@pytest.fixture(params=["plain", "encrypted"])
async def counter(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[Counter]:
    town = Town(tmp_path / "town")
    if request.param == "encrypted":
        town.node.encrypt()
    yield Counter(town)
    town.node.store.close()
