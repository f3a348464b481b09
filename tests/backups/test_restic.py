"""The real restic with a folder; tests/hosts has it with an S3 server."""

import shutil
import subprocess
import time

import pytest

from kibubu_shared.process.restic import BackupError, Restic, StoreLockedError
from node.backups.catalog import Retention
from tests.backups.repository import PASSWORD, cheapen_key
from tests.backups.sites import site_with_people, stored


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("restic"), reason="restic is not installed")
def test_a_folder_as_the_store(tmp_path, monkeypatch, clock):
    monkeypatch.setenv("RESTIC_REPOSITORY", str(tmp_path / "store"))
    monkeypatch.setenv("RESTIC_PASSWORD", PASSWORD)
    monkeypatch.setattr("kibubu_shared.process.restic.LOCKED_PAUSE_S", 0)
    site = site_with_people(tmp_path / "host", Restic())
    with pytest.raises(BackupError, match=r"restic snapshots: .*Is there a repository"):
        stored(site)
    site.store.create()
    cheapen_key(tmp_path / "store")
    copy = stored(site)
    with subprocess.Popen(["restic", "--no-cache", "-q", "backup", "--stdin"], stdin=subprocess.PIPE) as other_host:
        while other_host.poll() is None and not any((tmp_path / "store" / "locks").iterdir()):
            time.sleep(0.05)
        with pytest.raises(StoreLockedError):
            site.store.remove([copy.id])
    assert site.catalog().copies == [copy]
    site.store.remove([copy.id])
    (tmp_path / "store" / "snapshots" / ("ab" * 32)).write_bytes(bytes(100))
    catalog = site.catalog()
    assert catalog.copies == []
    with pytest.raises(BackupError, match="snapshot abababab cannot be read"):
        catalog.outdated(Retention(), "n1")
