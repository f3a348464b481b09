"""Generates a plan's monitoring files: Prometheus's scrape targets and alert rules, and the Grafana dashboard."""

from __future__ import annotations

from pathlib import Path

from cluster.host.plan import Plan
from cluster.host.services import NODE, SERVICES, Service
from cluster.setup.config_files import PROMETHEUS_SOURCES
from cluster.setup.grafana import DASHBOARD

_HEAD = """# Made by `kibubu host make`. Use it as it is, or take its rules and jobs into your own.
global:
  scrape_interval: 5s
  evaluation_interval: 5s
rule_files:
  - "*.rules.yml"
scrape_configs:
"""


def files_of(plan: Plan) -> dict[Path, bytes]:
    folder = plan.folder / "prometheus"
    jobs = "".join(_job(plan, service) for service in SERVICES.values() if plan.hosts_of(service.name))
    rules = {folder / path.name: path.read_bytes() for path in sorted(PROMETHEUS_SOURCES.glob("*.rules.yml"))}
    dashboard = {plan.folder / "grafana" / DASHBOARD.name: DASHBOARD.read_bytes()}
    return {folder / "prometheus.yml": (_HEAD + jobs).encode(), **rules, **dashboard}


def _job(plan: Plan, service: Service) -> str:
    # Each job has its own interval, so that it keeps it when it is copied into another Prometheus.
    lines = [f"  - job_name: {service.job}", "    scrape_interval: 5s", "    static_configs:"]
    for host in plan.hosts_of(service.name):
        lines.append(f'      - targets: ["{plan.address(host, service.name, "metrics")}"]')
        if service is NODE:
            lines.append(f'        labels: {{node: "{host}"}}')
    return "\n".join(lines) + "\n"
