"""Tests when a local cluster gets a master key, and that a lost one is never replaced."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from cluster.setup.config_files import prepare
from kibubu_admin.access.certificate_authority import CertificateError
from kibubu_admin.layout import NODE_IDS, Layout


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
