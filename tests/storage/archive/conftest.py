from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from node.storage import archiver
from tests.service.one_node import OneNode
from tests.storage.archive.moved import three_days


@pytest.fixture(autouse=True)
def small_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(archiver, "SEGMENT_BYTES", 8_000)
    monkeypatch.setattr(archiver, "GROUP_BYTES", 2_000)
    monkeypatch.setattr(archiver, "DELETED_AT_ONCE_MAX", 8)


@pytest.fixture
def node(tmp_path: Path) -> Iterator[OneNode]:
    made = OneNode(tmp_path / "n1" / "ledger")
    three_days(made)
    yield made
    made.store.close()
