from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.service.payments.fast_path.ways import Ways


@pytest.fixture
async def ways(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> AsyncIterator[Ways]:
    made = Ways(tmp_path, monkeypatch)
    yield made
    made.node.store.close()
    assert not caplog.get_records("call"), "a reader that fails leaves everything to the stages, and hides the fault"
