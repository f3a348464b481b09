"""systemd's own tools judge the units, offline."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

from cluster.host.service_files import system_files
from cluster.host.services import PROGRAM, SERVICES, UNITS, under
from node.consensus.engine import EXIT_FATAL
from tests.cluster.host.plans import PLAN, install, made

EXPOSURE_MAX = 1.5  # of 10


@pytest.fixture
def units(tmp_path: Path) -> Path:
    for path, text in system_files(list(SERVICES.values())).items():
        if path.parent == UNITS:
            (tmp_path / path.name).write_text(text)
    return tmp_path


def analyze(*arguments: str | Path) -> str:
    done = subprocess.run(["systemd-analyze", *arguments], capture_output=True, text=True, check=False)
    return done.stdout + done.stderr


def test_the_target_stops_after_its_services(units: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Units stop in the reverse of their start order, which systemd prints with its implicit dependencies."""
    monkeypatch.setenv("SYSTEMD_LOG_LEVEL", "debug")
    target = analyze("verify", units / "kibubu.target").partition("-> Unit kibubu.target:")[2].partition("-> Unit")[0]
    assert set(re.findall(r"Before: (kibubu-\w+)\.service", target)) == {one.user for one in SERVICES.values()}
    assert "After: kibubu-" not in target


def test_verify_finds_nothing_but_a_planted_mistake(units: Path) -> None:
    assert analyze("verify", *units.iterdir()) == ""
    node = units / "kibubu-node.service"
    assert f"RestartPreventExitStatus={EXIT_FATAL}\n" in node.read_text()
    assert "RestartForceExitStatus=SIGHUP\n" in node.read_text()
    node.write_text(node.read_text() + "ProtectNothing=yes\n")
    assert "ProtectNothing" in analyze("verify", node)


def test_a_service_imports_from_its_release_and_not_through_the_link(units: Path) -> None:
    link = units / "current"
    link.symlink_to(sys.prefix)
    python = re.findall(r"ExecStart=(.*) -m ", (units / "kibubu-edge.service").read_text())[0]
    command = [*python.replace(str(PROGRAM), str(link)).split(), "-c", "import click; print(click.__file__)"]
    assert Path(subprocess.check_output(command, text=True)).is_relative_to(link.resolve())


def test_every_unit_is_little_exposed(units: Path) -> None:
    (units / "plain.service").write_text(f"[Service]\nExecStart={sys.executable}\n")
    report = analyze("security", "--offline=true", *units.glob("*.service"))
    scores = {name: float(score) for name, score in re.findall(r"exposure level for (\S+): ([\d.]+)", report)}
    print(scores)
    assert scores.pop("plain.service") > 9
    assert len(scores) == len(SERVICES) + 2  # the two backup units
    assert max(scores.values()) <= EXPOSURE_MAX


def test_only_a_service_on_a_privileged_port_may_bind_one(tmp_path: Path) -> None:
    ports = 'api.listen.http = "127.0.0.1:1023"\nreview.listen.http = "127.0.0.1:1024"'
    install(made(tmp_path / "plan", PLAN + ports), "a", tmp_path / "a")
    for name, may_bind in (("api", True), ("review", False)):
        report = analyze("security", "--offline=true", under(tmp_path / "a", UNITS) / f"kibubu-{name}.service")
        assert ("process receives ambient capabilities" in report) == may_bind
        assert ("Service has access to other users" in report) == may_bind
        assert re.search(r"exposure level for \S+: 1\.", report)
