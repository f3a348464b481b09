"""A node, an edge and a business with its key."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from tests.api_edge.running import Api


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[Api]:
    from tests.api_edge.running import running_api  # the tests of pure parts need no node

    async with running_api(tmp_path) as running:
        yield running
