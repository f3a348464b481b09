"""What Debian brings: left out with a clear line where it cannot be installed, and a reason where that fails."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from cluster import packages

ROOT = Path(__file__).resolve().parents[2]


@pytest.fixture(autouse=True)
def without_setting(monkeypatch):
    monkeypatch.delenv(packages.SETTING, raising=False)


def test_on_a_machine_without_apt_one_line_says_what_is_left_out(tmp_path: Path) -> None:
    done = subprocess.run(
        [sys.executable, "-m", "cluster.packages"], cwd=ROOT,
        env=os.environ | {"PATH": str(tmp_path), "XDG_CACHE_HOME": str(tmp_path)},
        capture_output=True, text=True, timeout=60, check=True,
    )  # fmt: skip
    of_apt, of_conda = done.stdout.splitlines()
    assert "helm" in of_conda
    assert "needs micromamba" in of_conda
    wanted = {
        package
        for program, package in (packages.DEBIAN_PACKAGES | packages.TEST_PACKAGES).items()
        if not (program.startswith("/") and Path(program).exists())  # An empty PATH does not hide these.
    }
    assert of_apt.endswith(f"needs root and apt: sudo apt-get install {' '.join(sorted(wanted))}")


def test_setting_turns_installing_off(tmp_path, monkeypatch):
    tried = apt(tmp_path, "exit 0")
    (tmp_path / "micromamba").symlink_to("apt-get")
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv(packages.SETTING, "0")
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(packages, "CONDA_PREFIX", tmp_path / "conda")
    of_apt, of_conda = *packages.ensure_packages(), *packages.ensure_conda_packages()
    assert of_apt.endswith("KIBUBU_INSTALL_PACKAGES is 0: sudo apt-get install prometheus")
    assert "KIBUBU_INSTALL_PACKAGES is 0" in of_conda
    assert not tried.exists()


def test_without_root_nothing_is_tried(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    tried = apt(tmp_path, "exit 0")
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(os, "geteuid", lambda: 1_000)
    assert all("needs root" in line for line in packages.ensure_packages())
    assert not tried.exists()


def test_what_is_there_is_not_spoken_of(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for program in packages.DEBIAN_PACKAGES:
        (tmp_path / program).write_text("#!/bin/sh\n", encoding="utf-8")
        (tmp_path / program).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert packages.ensure_packages() == []


def apt(folder: Path, script: str) -> Path:
    """A stand-in for apt-get; the file that it notes its calls in."""
    tried = folder / "tried"
    program = folder / "apt-get"
    program.write_text(f'#!/bin/sh\necho "$@" >> {tried}\n{script}\n', encoding="utf-8")
    program.chmod(0o755)
    return tried


@pytest.mark.parametrize(
    ("script", "said"),
    [
        ("exit 0", "installed "),
        ("echo 'E: first' >&2; echo 'E: no network' >&2; exit 100", "(E: no network): continuing without"),
        ("exit 1", "(no reason given): continuing without"),
    ],
)
def test_apt_installs_or_its_reason_is_told(
    capsys, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, script: str, said: str
) -> None:
    tried, policy = apt(tmp_path, script), tmp_path / "policy-rc.d"
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(packages, "_POLICY", policy)
    (line,) = packages.ensure_packages()
    assert said in line
    assert "installing prometheus with apt" in capsys.readouterr().err
    first, *rest = tried.read_text(encoding="utf-8").splitlines()
    assert first.startswith("update")
    if said == "installed ":
        assert rest[0].startswith("install")
        assert all(package in rest[0] for package in packages.DEBIAN_PACKAGES.values())
    assert not policy.exists()  # it forbids services to start, and only for as long as apt runs


@pytest.mark.parametrize(
    ("script", "said"), [("exit 0", "installed docker-compose, "), ("echo 'no network' >&2; exit 1", "(no network)")]
)
def test_micromamba_installs_from_conda_forge_only_or_its_error_is_shown(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, script: str, said: str
) -> None:
    tried = apt(tmp_path, script)
    (tmp_path / "apt-get").rename(tmp_path / "micromamba")
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(packages, "CONDA_PREFIX", tmp_path / "conda")
    (line,) = packages.ensure_conda_packages()
    assert said in line
    assert f"create -qy -p {tmp_path}/conda --override-channels -c conda-forge " in tried.read_text(encoding="utf-8")
