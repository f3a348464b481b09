"""A counter whose ledger does not encrypt yet."""

from __future__ import annotations

import pytest

from tests.service.products.customers.counter import Counter
from tests.service.town import Town


@pytest.fixture
async def counter(tmp_path):
    town = Town(tmp_path / "ledger")
    yield Counter(town)
    town.node.store.close()
