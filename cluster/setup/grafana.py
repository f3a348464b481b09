"""Writes Grafana's files for a local cluster: its settings, the Prometheus data source, and the dashboard."""

from __future__ import annotations

import json
from pathlib import Path

from kibubu_shared.admin.layout import GRAFANA, Layout
from kibubu_shared.process.settings import host_and_port

DASHBOARD = Path(__file__).resolve().parents[1] / "grafana" / "kibubu.json"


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
