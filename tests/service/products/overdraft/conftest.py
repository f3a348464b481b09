"""A lender, and one of its borrowers."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.service.products.overdraft.lending import Lending
from tests.service.town import Party


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[Lending]:
    made = Lending.begin(tmp_path)
    yield made
    made.town.node.assert_balanced()
    made.bank.close()


@pytest.fixture
async def me(world: Lending) -> Party:
    return await world.borrower()
