"""One real ledger for a test."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from node.service.payments import scheduling
from tests.service.one_node import OneNode
from tests.service.staff.desk import Desk
from tests.service.street import Street


@pytest.fixture(autouse=True)
def rounds_overlap(monkeypatch: pytest.MonkeyPatch) -> None:
    """As under a heavy load, also with a handful of payments: tests of races need several rounds under way."""
    monkeypatch.setattr(scheduling, "WORTH_A_BATCH", 0)


@pytest.fixture
def node(tmp_path: Path) -> Iterator[OneNode]:
    node = OneNode(tmp_path)
    yield node
    node.store.close()


@pytest.fixture
async def street(tmp_path: Path) -> AsyncIterator[Street]:
    made = Street(tmp_path)
    yield made
    made.town.node.assert_balanced()
    made.town.node.store.close()


@pytest.fixture
async def desk(tmp_path: Path) -> AsyncIterator[Desk]:
    made = Desk(tmp_path)
    yield made
    made.town.node.assert_balanced()
    made.store.close()
