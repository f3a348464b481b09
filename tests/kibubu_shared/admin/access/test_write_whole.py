import os

from kibubu_shared.admin.access.certificate_authority import write_atomically


def test_the_content_is_synced_before_the_rename_and_the_folder_after_it(tmp_path, monkeypatch):
    path, synced = tmp_path / "pin.key", []
    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.append((os.fstat(descriptor).st_ino, path.exists())))
    write_atomically(path, b"key", 0o400)
    assert synced == [(path.stat().st_ino, False), (tmp_path.stat().st_ino, True)]
