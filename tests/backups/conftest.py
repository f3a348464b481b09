from types import SimpleNamespace

import pytest

from tests.backups.sites import START_S, FolderStore, site_with_people


@pytest.fixture
def clock(monkeypatch):
    """Five hours after the ledger's first entry."""
    clock = SimpleNamespace(now_s=START_S + 5 * 3_600, time=lambda: clock.now_s)
    for module in ("node.storage.backup", "node.backups.restoring"):
        monkeypatch.setattr(f"{module}.time", clock)
    return clock


@pytest.fixture
def site(tmp_path, clock):
    return site_with_people(tmp_path / "host", FolderStore(tmp_path / "store"))
