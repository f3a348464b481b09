"""A counter for each test."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.service.products.customers.counter import Counter
from tests.service.town import Town


@pytest.fixture
async def counter(tmp_path: Path) -> AsyncIterator[Counter]:
    town = Town(tmp_path / "town")
    yield Counter(town)
    town.node.store.close()
