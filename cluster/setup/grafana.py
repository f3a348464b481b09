"""Writes Grafana's files for a local cluster, and starts Grafana if it is available. The cluster runs without it."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

from cluster.packages import ensure_packages, is_offered
from kibubu_shared.admin.layout import GRAFANA, PROMETHEUS, Layout
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import answers_http, listens, wait_healthy
from kibubu_shared.admin.progress import Say
from kibubu_shared.process.settings import host_and_port

DASHBOARD = Path(__file__).resolve().parents[1] / "grafana" / "kibubu.json"
START_S_MAX = 60.0  # The first start creates Grafana's database.
# The packaged command on the PATH is a script that adds system-wide settings.
OF_PACKAGES = "/usr/share/grafana/bin/grafana"


def prepare(layout: Layout) -> Path:
    """Write Grafana's files and return the path of grafana.ini."""
    folder = layout.home / "config" / GRAFANA
    source = {
        "name": "Kibubu", "type": "prometheus", "access": "proxy", "url": f"http://{layout.prometheus_address}",
        "isDefault": True,
    }  # fmt: skip
    provider = {"name": "Kibubu", "type": "file", "options": {"path": str(DASHBOARD.parent)}}
    files = {  # JSON is valid YAML.
        folder / "datasources" / "kibubu.yaml": json.dumps({"apiVersion": 1, "datasources": [source]}),
        folder / "dashboards" / "kibubu.yaml": json.dumps({"apiVersion": 1, "providers": [provider]}),
        folder / "grafana.ini": _settings(layout, folder),
    }
    for path, text in files.items():
        path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        path.write_text(text, encoding="utf-8")
    return folder / "grafana.ini"


def _settings(layout: Layout, provisioning: Path) -> str:
    """Return grafana.ini.

    It allows anonymous viewing and disables logins, because the default password is well known.
    """
    host, port = host_and_port(layout.grafana_address)
    data = layout.data_dir(GRAFANA)
    return f'''[server]
http_addr = {host}
http_port = {port}

[paths]
data = """{data}"""
logs = """{data / "log"}"""
plugins = """{data / "plugins"}"""
provisioning = """{provisioning}"""

[log]
mode = console

[auth]
disable_login_form = true

[auth.basic]
enabled = false

[auth.anonymous]
enabled = true
org_role = Viewer

[analytics]
reporting_enabled = false
check_for_updates = false
check_for_plugin_updates = false

[plugins]
preinstall_disabled = true
'''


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
    command = [str(program), "server", f"--homepath={_home_path(program)}", f"--config={prepare(layout)}"]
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


def _home_path(program: Path) -> Path:
    """Return Grafana's home path: the parent of bin/ in Grafana's own builds, and share/grafana in others."""
    prefix = program.parent.parent
    return prefix if (prefix / "conf" / "defaults.ini").exists() else prefix / "share" / GRAFANA
