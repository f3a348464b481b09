from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from node.products.savings import jobs
from tests.service.town import Town


@pytest.fixture
def town(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Town]:
    monkeypatch.setattr(jobs, "REST_MAX_S", 0)
    made = Town(tmp_path)
    yield made
    made.node.assert_balanced()
    made.node.store.close()
