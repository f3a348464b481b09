"""Tests the extras of the two distributions, and the command that is printed when one is missing."""

from __future__ import annotations

import json
import re
import tomllib
from importlib import metadata
from pathlib import Path

import pytest

from kibubu_shared.admin.layout import PROJECT_ROOT
from kibubu_shared.process import extras

PROJECT = tomllib.loads((PROJECT_ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]


def names(pins: list[str]) -> set[str]:
    return {re.split(r"[\[=]", pin)[0] for pin in pins}


def test_main_wheel_runs_a_local_cluster_and_each_extra_completes_its_namesake() -> None:
    always, optional = names(PROJECT["dependencies"]), dict(PROJECT["optional-dependencies"])
    dev = optional.pop("dev")
    assert f"kibubu[{','.join(optional)}]" in dev
    assert not set(optional) & set(extras.OF_LOCAL_CLUSTER)
    for extra, libraries in extras.LIBRARIES.items():
        assert set(libraries) - always == names(optional.get(extra, [])), extra


@pytest.mark.parametrize(
    ("distribution", "origin", "ending"),
    [
        ("kibubu", {"url": "file:///k.whl"}, "pip install 'kibubu[training] @ file:///k.whl'"),
        ("kibubu-host", {"url": "file:///h.whl"}, "pip install 'kibubu-host[training] @ file:///h.whl'"),
        (
            "kibubu",
            {"url": "https://example.org/k", "vcs_info": {"vcs": "git", "commit_id": "abc"}},
            "pip install 'kibubu[training] @ git+https://example.org/k@abc'",
        ),
        ("kibubu", {}, "pip install '.[training]'"),
        ("kibubu", {"url": "file:///checkout", "dir_info": {"editable": True}}, "\n  make setup"),
    ],
)
def test_advice_names_the_installed_distribution_and_its_source(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, distribution: str, origin: dict, ending: str
) -> None:
    (info := tmp_path / f"{distribution.replace('-', '_')}-1.dist-info").mkdir()
    (info / "METADATA").write_text(f"Name: {distribution}\n")
    (info / "direct_url.json").write_text(json.dumps(origin))
    discover = metadata.Distribution.discover
    monkeypatch.setattr(metadata.Distribution, "discover", lambda **wanted: discover(path=[str(tmp_path)], **wanted))
    assert extras.advice(ModuleNotFoundError(name="sklearn")).endswith(ending)
    assert extras.lacking("training").endswith(ending)
