"""How `kibubu up` starts Grafana. A script stands in for it, which reads the settings and answers on their port."""

from __future__ import annotations

import json
import shutil
import socket
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.operations import lifecycle
from cluster.setup import grafana
from cluster.setup.grafana import DASHBOARD
from kibubu_shared.admin.layout import GRAFANA, PROMETHEUS, Layout, free_port_base
from kibubu_shared.admin.nodes import processes
from kibubu_shared.process.settings import host_and_port

SERVER = """
import configparser, os, sys
from wsgiref.simple_server import make_server
options = dict(one.split("=", 1) for one in sys.argv[2:])
assert sys.argv[1] == "server" and os.path.exists(options["--homepath"] + "/conf/defaults.ini")
ini = configparser.ConfigParser()
ini.read(options["--config"])
address = ini["server"]["http_addr"], int(ini["server"]["http_port"])
make_server(*address, lambda _, start: start("200 OK", []) and []).serve_forever()
"""


@pytest.fixture
def layout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Layout]:
    made, sleep = Layout(home=tmp_path / "home", port_base=free_port_base()), [str(shutil.which("sleep")), "600"]
    processes.start(PROMETHEUS, sleep, pid_file=made.pid_file(PROMETHEUS), log_file=tmp_path / "log", cwd=tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    monkeypatch.setattr(grafana, "OF_PACKAGES", str(tmp_path / "none"))
    yield made
    lifecycle.down(made, print)


def install(folder: Path, program: str) -> list[str]:
    for name, text in (("bin/grafana", f"#!{sys.executable}\n{program}"), ("conf/defaults.ini", "")):
        (folder / name).parent.mkdir()
        (folder / name).write_text(text, encoding="utf-8")
        (folder / name).chmod(0o700)
    return ["installed"]


def test_it_is_installed_provisioned_started_once_and_stopped(
    layout: Layout, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(grafana, "is_offered", lambda _: True)
    monkeypatch.setattr(grafana, "ensure_packages", lambda _: install(tmp_path, SERVER))
    lines: list[str] = []
    for _ in range(2):
        assert grafana.up(layout, lines.append) == f"http://{layout.grafana_address}/d/kibubu"
    lifecycle.down(layout, lines.append)
    assert lines == ["installed", "started grafana", "stopped grafana", "stopped prometheus"]
    (settings,) = layout.home.glob("config/**/*.ini")
    assert "[plugins]\npreinstall_disabled = true\n" in settings.read_text(encoding="utf-8")
    boards, sources = (json.loads(one.read_bytes()) for one in sorted(layout.home.glob("config/grafana/*/*.yaml")))
    assert list(Path(boards["providers"][0]["options"]["path"]).glob("*.json")) == [DASHBOARD]
    assert sources["datasources"][0]["url"] == f"http://{layout.prometheus_address}"


def test_whatever_keeps_it_from_running_is_one_line(layout: Layout, tmp_path: Path) -> None:
    assert grafana.up(layout, print).startswith("left out: not installed")
    install(tmp_path, "raise SystemExit(1)")
    assert grafana.up(layout, print) == f"left out: its process has ended; see {layout.log_file(GRAFANA)}"
    with socket.create_server(host_and_port(layout.grafana_address)):
        assert grafana.up(layout, print).startswith("left out: another process listens")
    lifecycle.down(layout, print)
    assert grafana.up(layout, print) == "left out: it needs Prometheus"
