"""The sidecar's configuration: every mistake names its key."""

from __future__ import annotations

from pathlib import Path

import pytest

from fraud.config import load_config
from kibubu_shared.process.config import ConfigError


@pytest.mark.parametrize(
    ("old", "new", "complaint"),
    [
        ('model_dir = "m"', "", "model_dir: missing, must be a path"),
        ('grpc = "h:1"', 'grpc = "h"', "listen.grpc: must be host:port"),
        ('metrics = "h:2"', "", "listen.metrics: missing, must be host:port"),
        ('key = "k"', "key = 5", "tls.key: must be a path"),
        ("[tls]", "[tls", "f.toml"),
    ],
)
def test_a_configuration_mistake_names_its_key(tmp_path: Path, old: str, new: str, complaint: str) -> None:
    good = 'model_dir = "m"\n[listen]\ngrpc = "h:1"\nmetrics = "h:2"\n[tls]\nca = "a"\ncert = "c"\nkey = "k"\n'
    path = tmp_path / "f.toml"
    path.write_text(good, encoding="utf-8")
    assert load_config(path).model_dir == tmp_path / "m"
    path.write_text(good.replace(old, new), encoding="utf-8")
    with pytest.raises(ConfigError) as caught:
        load_config(path)
    assert complaint in str(caught.value)
