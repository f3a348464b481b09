"""Starts one service of a local cluster as a process."""

from __future__ import annotations

import os
import shutil

from kibubu_shared.admin.layout import (
    API,
    CONNECTORS,
    EDGE,
    FRAUD,
    NODE_IDS,
    PROJECT_ROOT,
    PROMETHEUS,
    REVIEW,
    SIMULATOR,
    SMS,
    Layout,
)
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import listens


class ClusterError(Exception):
    """The cluster cannot be started. The message names the process and the reason."""


def start_service(layout: Layout, name: str) -> bool:
    """Start a service. Return False if it is already running. Raises ClusterError if its address is in use."""
    pid_file = layout.pid_file(name)
    if processes.find_process(pid_file) is not None:
        return False
    for address in addresses(layout, name):
        if listens(address):
            raise ClusterError(
                f"{name}: another process listens on {address}; stop it, or choose other ports with KIBUBU_PORT_BASE"
            )
    layout.data_dir(name).mkdir(parents=True, exist_ok=True, mode=0o700)
    try:
        return processes.start(
            name,
            _prometheus_command(layout) if name == PROMETHEUS else layout.command(name),
            pid_file=pid_file,
            log_file=layout.log_file(name),
            cwd=PROJECT_ROOT,
            environment={**process_environment(), **layout.launch(name).environment},
        )
    except processes.ProcessError as error:
        raise ClusterError(str(error)) from error


def addresses(layout: Layout, name: str) -> tuple[str, ...]:
    if name in NODE_IDS:
        return (layout.api_address(name), layout.peer_address(name), layout.metrics_address(name))
    if name == FRAUD:
        return (layout.fraud_address, layout.metrics_address(FRAUD))
    if name == EDGE:
        return (layout.edge_address, layout.metrics_address(EDGE))
    if name == SMS:
        return (layout.metrics_address(SMS),)
    if name == REVIEW:
        return (layout.review_address, layout.metrics_address(REVIEW))
    if name == API:
        return (layout.api_edge_address, layout.metrics_address(API))
    if name == CONNECTORS:
        inbound = layout.switch_inbound_address, layout.bank_inbound_address
        return (layout.connector_address, layout.metrics_address(CONNECTORS), *inbound)
    if name == SIMULATOR:
        return (layout.simulator_address, layout.metrics_address(SIMULATOR))
    return (layout.prometheus_address,)


def process_environment() -> dict[str, str]:
    paths = [str(PROJECT_ROOT), str(PROJECT_ROOT / "proto" / "gen")]
    if os.environ.get("PYTHONPATH"):
        paths.append(os.environ["PYTHONPATH"])
    # No server multiplies matrices, and OpenBLAS's threads spin for a while after each start.
    return {"OPENBLAS_NUM_THREADS": "1", **os.environ, "PYTHONPATH": os.pathsep.join(paths), "PYTHONUNBUFFERED": "1"}


def _prometheus_command(layout: Layout) -> list[str]:
    program = shutil.which("prometheus")
    if program is None:
        raise ClusterError("prometheus is not installed")
    return [
        program,
        f"--config.file={layout.config_file(PROMETHEUS)}",
        f"--storage.tsdb.path={layout.data_dir(PROMETHEUS)}",
        "--storage.tsdb.retention.time=8d",  # an alert compares with a week ago
        f"--web.listen-address={layout.prometheus_address}",
    ]
