"""Starts Grafana for a local cluster, if it is installed or available from apt. The cluster also runs without it."""

from __future__ import annotations

import shutil
from pathlib import Path

from cluster.packages import ensure_packages, is_offered
from cluster.setup.grafana import DASHBOARD, prepare
from kibubu_shared.admin.layout import GRAFANA, PROMETHEUS, Layout
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import answers_http, listens, wait_healthy
from kibubu_shared.admin.progress import Say

START_S_MAX = 60.0  # The first start creates Grafana's database.
# The packaged command on the PATH is a script that adds system-wide settings.
OF_PACKAGES = "/usr/share/grafana/bin/grafana"


def up(layout: Layout, say: Say) -> str:
    """Start Grafana if needed, and return the dashboard's URL or the reason why it is unavailable."""
    if not _runs(layout, GRAFANA) and (problem := _start(layout, say)):
        return f"left out: {problem}"
    return f"http://{layout.grafana_address}/d/kibubu"


def _runs(layout: Layout, name: str) -> bool:
    return processes.find_process(layout.pid_file(name)) is not None


def _start(layout: Layout, say: Say) -> str:
    if not _runs(layout, PROMETHEUS):
        return "it needs Prometheus"
    program = _program(say)
    if program is None:
        return f"not installed (grafana.com/grafana/download); any Grafana can import {DASHBOARD}"
    if listens(layout.grafana_address):
        return f"another process listens on {layout.grafana_address}"
    command = [str(program), "server", f"--homepath={_its_folder(program)}", f"--config={prepare(layout)}"]
    pid_file, log_file = layout.pid_file(GRAFANA), layout.log_file(GRAFANA)
    try:
        processes.start(GRAFANA, command, pid_file=pid_file, log_file=log_file, cwd=layout.home)
    except processes.ProcessError as error:
        return str(error)
    check = {GRAFANA: lambda: answers_http(f"http://{layout.grafana_address}/api/health")}
    if problems := wait_healthy(check, START_S_MAX, lambda name: not _runs(layout, name)):
        processes.stop(pid_file)
        return f"{problems[GRAFANA]}; see {log_file}"
    say(f"started {GRAFANA}")
    return ""


def _program(say: Say) -> Path | None:
    if _installed() is None and is_offered(GRAFANA):
        for line in ensure_packages({GRAFANA: GRAFANA}):
            say(line)
    return _installed()


def _installed() -> Path | None:
    found = shutil.which(OF_PACKAGES) or shutil.which(GRAFANA)
    return Path(found).resolve() if found else None


def _its_folder(program: Path) -> Path:
    """Return Grafana's home path: the parent of bin/ in Grafana's own builds, and share/grafana in others."""
    prefix = program.parent.parent
    return prefix if (prefix / "conf" / "defaults.ini").exists() else prefix / "share" / GRAFANA
