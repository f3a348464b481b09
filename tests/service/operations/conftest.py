"""A business for a test."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.service.operations.shop import Shop
from tests.service.town import KES


@pytest.fixture
async def shop(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[Shop]:
    made = Shop(tmp_path, getattr(request, "param", KES))
    yield made
    await made.business.operations.writer.settle()
    made.node.assert_balanced()
    made.store.close()
