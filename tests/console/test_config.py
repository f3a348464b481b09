"""The page's configuration: every mistake names its key."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from fraud.review_page.config import PageConfig, load_config
from tests.fraud.review_page.conftest import HOST

from kibubu_process.config import ConfigError


@pytest.mark.parametrize(
    ("change", "complaint"),
    [
        (lambda text: text.replace(HOST, "0.0.0.0:7171"), "listen.http: must be a loopback address"),
        (lambda text: text.replace('nodes = ["127.0.0.1:1"]', "nodes = []"), "nodes: must be a list"),
        (lambda text: text.replace(HOST, "nonsense"), "listen.http: must be host:port"),
        (lambda text: "behind_tls = 1\n" + text, "behind_tls: must be true or false"),
        (lambda text: text.replace("analysts_file", "analyst"), "analysts_file: missing, must be a path"),
        (lambda text: text + "[", "review.toml"),
    ],
)
def test_a_wrong_configuration_names_its_key(config: PageConfig, change: Callable[[str], str], complaint: str) -> None:
    path = config.analysts_file.parent / "review.toml"
    path.write_text(change(path.read_text(encoding="utf-8")), encoding="utf-8")
    with pytest.raises(ConfigError, match=complaint):
        load_config(path)


def test_behind_a_proxy_it_may_listen_elsewhere(config: PageConfig) -> None:
    path = config.analysts_file.parent / "review.toml"
    text = path.read_text(encoding="utf-8").replace(HOST, "0.0.0.0:7171")
    path.write_text('behind_tls = true\nhost_names = ["review.example"]\n' + text, encoding="utf-8")
    assert load_config(path).host_names == ("0.0.0.0:7171", "review.example")
