"""Tests when a local cluster gets a master key, and that a lost one is never replaced."""

from __future__ import annotations

import re
from contextlib import nullcontext
from pathlib import Path

import pytest

from cluster.setup.config_files import prepare
from kibubu_shared.admin.access.certificate_authority import CertificateError
from kibubu_shared.admin.access.certificates import write_secret
from kibubu_shared.admin.layout import NODE_IDS, Layout
from kibubu_shared.process.key_formats import fingerprint_of
from node import backup
from tests.service.one_node import MASTER_KEY
from tests.service.town import Town


@pytest.fixture
def layout(tmp_path: Path) -> Layout:
    made = Layout(tmp_path, 23_000)
    prepare(made)
    (made.data_dir("n2") / "raft").mkdir()
    return made


def test_master_key_is_private_and_survives_the_next_start(layout: Layout) -> None:
    key = layout.master_key_file.read_bytes()
    prepare(layout)
    assert layout.master_key_file.read_bytes() == key
    assert layout.master_key_file.stat().st_mode & 0o777 == 0o400


def test_home_of_an_earlier_release_gets_a_master_key(layout: Layout) -> None:
    layout.master_key_file.unlink()
    for config in map(layout.config_file, NODE_IDS):
        config.write_text(re.sub("master_key_file.*\n", "", config.read_text()))
    prepare(layout)
    assert len(layout.master_key_file.read_bytes()) == 32


def test_lost_master_key_is_not_replaced(layout: Layout) -> None:
    layout.master_key_file.unlink()
    for _ in range(2):
        with pytest.raises(CertificateError, match=r"master\.key is missing.*none was created"):
            prepare(layout)
    assert not layout.master_key_file.exists()


def put_ledger(folder: Path, *, is_encrypted: bool) -> None:
    node = Town(folder).node
    if is_encrypted:
        node.encrypt()
    node.store.checkpoint(wait=True)
    node.store.close()


@pytest.mark.parametrize("is_encrypted", [True, False])
async def test_ledger_from_another_home_gets_a_new_key_only_if_it_is_not_encrypted(
    tmp_path: Path, *, is_encrypted: bool
) -> None:
    layout = Layout(tmp_path, 23_000)
    write_secret(layout.pin_key_file, b"p" * 32)
    layout.data_dir("n2").mkdir(parents=True)
    put_ledger(layout.data_dir("n2") / "ledger", is_encrypted=is_encrypted)
    with pytest.raises(CertificateError, match="none was created") if is_encrypted else nullcontext():
        prepare(layout)
    assert layout.master_key_file.exists() != is_encrypted


async def test_restore_warns_of_a_backup_with_another_master_key(
    layout: Layout, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    put_ledger(copy := layout.home / "copy", is_encrypted=True)
    monkeypatch.setattr("sys.argv", ["backup", "--config", str(layout.config_file("n1")), "loss", str(copy)])
    assert backup.main() == 0
    assert f"encrypted with the master key {fingerprint_of(MASTER_KEY)}, but" in capsys.readouterr().out
    write_secret(layout.master_key_file, MASTER_KEY)
    assert backup.main() == 0
    assert "master key" not in capsys.readouterr().out
