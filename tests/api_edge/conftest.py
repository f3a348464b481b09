"""A node, an edge and a business with its key."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from tests.api_edge.running import Api
    from tests.api_edge.shop import Shop


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[Api]:
    from tests.api_edge.running import running_api  # the tests of pure parts need no node

    async with running_api(tmp_path) as running:
        yield running


@pytest.fixture
async def shop(api: Api) -> AsyncIterator[Shop]:
    from tests.api_edge.shop import open_shop

    async with open_shop(api) as opened:
        yield opened
