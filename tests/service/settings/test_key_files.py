"""Tests how a node reads its master key."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.setup.config_files import prepare
from kibubu_shared.admin.access.certificates import write_secret
from kibubu_shared.admin.layout import Layout
from node.service.config import NodeConfig, load_config
from node.service.settings.key_files import KeyFileError, read_master_keys


@pytest.fixture
def config(tmp_path: Path) -> NodeConfig:
    layout = Layout(tmp_path, 23_000)
    prepare(layout)
    return load_config(layout.config_file("n1"))


def test_master_key_is_read_from_its_file(config: NodeConfig, tmp_path: Path) -> None:
    assert (
        read_master_keys(config.master_key_file)[0]
        == (tmp_path / "keys/master.key").read_bytes()
        != config.pin_key_file.read_bytes()
    )


def test_master_key_is_optional() -> None:
    assert read_master_keys(None) == ()


@pytest.mark.parametrize("size", [0, 31, 33, 64])
def test_master_key_of_another_length_is_refused(config: NodeConfig, tmp_path: Path, size: int) -> None:
    write_secret(tmp_path / "keys/master.key", b"k" * size)
    with pytest.raises(KeyFileError, match=f"master_key_file: .* has {size} bytes, but a master key has exactly 32"):
        read_master_keys(config.master_key_file)


def test_exposed_or_missing_master_key_is_refused(config: NodeConfig, tmp_path: Path) -> None:
    (tmp_path / "keys/master.key").chmod(0o440)
    with pytest.raises(KeyFileError, match=r"master_key_file: .* is accessible to other users \(mode 440\)"):
        read_master_keys(config.master_key_file)
    (tmp_path / "keys/master.key").unlink()
    with pytest.raises(KeyFileError, match=r"master_key_file: .*No such file"):
        read_master_keys(config.master_key_file)
