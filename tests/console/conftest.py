"""The page's certificates and configuration."""

from __future__ import annotations

from pathlib import Path

import pytest
from fraud.review_page.config import PageConfig, load_config

from cluster.setup.certificates import ensure_certificates, tls_paths

HOST = "127.0.0.1:7171"


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("certificates")
    ensure_certificates(folder, [("review", "review")])
    return folder


@pytest.fixture
def config(tmp_path: Path, folder: Path) -> PageConfig:
    tls = tls_paths(folder, "review", "review")
    file = tmp_path / "review.toml"
    file.write_text(
        f'nodes = ["127.0.0.1:1"]\nanalysts_file = "analysts.json"\n[listen]\nhttp = "{HOST}"\n'
        f'metrics = "127.0.0.1:7173"\n[tls]\nca = "{tls.ca}"\ncert = "{tls.cert}"\nkey = "{tls.key}"\n',
        encoding="utf-8",
    )
    return load_config(file)
