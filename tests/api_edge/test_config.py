"""A file that would expose secrets or this machine is refused."""

from __future__ import annotations

from pathlib import Path

import pytest

from api_edge.config import ApiConfig, load_config
from api_edge.request import EdgeSettings
from kibubu_shared.process.config import ConfigError
from tests.consensus.certs import Authority


def loaded(folder: Path, host: str, more: str = "") -> ApiConfig:
    listen = f'listen = {{http = "{host}:8080", metrics = "127.0.0.1:9090"}}'
    text = f'nodes = ["n1:7001"]\ntls = {{ca = "a", cert = "c", key = "k"}}\n{listen}\n{more}'
    (folder / "api.toml").write_text(text, encoding="utf-8")
    return load_config(folder / "api.toml")


def test_nothing_of_development_is_on_by_default(tmp_path: Path) -> None:
    assert loaded(tmp_path, "0.0.0.0", "behind_tls = true").settings == EdgeSettings()


def test_it_ends_tls_itself(tmp_path: Path) -> None:
    tls = Authority(tmp_path).issue("api", "public")
    assert loaded(tmp_path, "0.0.0.0", f'https = {{cert = "{tls.cert}", key = "{tls.key}"}}').https is not None


@pytest.mark.parametrize(
    ("host", "more", "message"),
    [
        ("0.0.0.0", "", "listen.http: secrets would cross"),
        ("127.0.0.1", "behind_tls = true\ndevelopment.loopback_callbacks = true", "development.loopback_callbacks: "),
        ("127.0.0.1", 'https.cert = "c"', "https: needs both"),
        ("127.0.0.1", 'prefixes.nobody = ["/v1"]', "prefixes.nobody: unknown"),
        ("127.0.0.1", 'prefixes.nobody = ["v1/"]', "must be a path such as"),
        ("127.0.0.1", 'sandbox = {tls = {ca = "a", cert = "c", key = "k"}, pin = "24680"}', "sandbox.pin: .*4 digits"),
        ("127.0.0.1", "behind_tsl = true", "behind_tsl: unknown"),
    ],
)
def test_a_mistake_names_its_setting(tmp_path: Path, host: str, more: str, message: str) -> None:
    with pytest.raises(ConfigError, match=message):
        loaded(tmp_path, host, more)
