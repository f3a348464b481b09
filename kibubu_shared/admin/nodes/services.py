"""Starts one service of a local cluster as a process, and restarts the nodes one at a time while payments continue."""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
import time
from collections.abc import Sequence

from kibubu_shared.admin import progress
from kibubu_shared.admin.calls import DEADLINE_S, Caller
from kibubu_shared.admin.command_name import command_name
from kibubu_shared.admin.layout import PROJECT_ROOT, PROMETHEUS, Layout
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import find_leader, listens, node_status, wait_for_healthy_nodes
from kibubu_shared.admin.progress import Say
from kibubu_shared.process.settings import host_and_port


class ClusterError(Exception):
    """The cluster cannot be started. The message names the process and the reason."""


def start_service(layout: Layout, name: str) -> bool:
    """Start a service. Return False if it is already running. Raises ClusterError if its address is in use."""
    pid_file = layout.pid_file(name)
    if processes.find_process(pid_file) is not None:
        return False
    for address in layout.addresses(name):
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


CAUGHT_UP_TIMEOUT_S = 180.0
COMMAND_TIMEOUT_S = 600.0
_STDERR = 2


def rolling_restart(layout: Layout, caller: Caller, nodes: Sequence[str], say: Say, command: str = "") -> None:
    """Restart these nodes in turn. `command` is an optional shell command that restarts {node} on {host}.

    Followers restart first. The leader restarts last, after transferring leadership.

    Raises ClusterError if any node is unhealthy before or after a restart. The remaining nodes are then left alone.
    """
    addresses = {node_id: layout.api_address(node_id) for node_id in nodes}
    if (command or not layout.is_local) and "{host}" not in command and "{node}" not in command:
        raise ClusterError(
            "--with: must be a command that restarts {node} on {host}, such as 'ssh {host} systemctl "
            "restart kibubu-node'"
        )
    _require_healthy(layout, caller, "nothing was restarted", say)
    leader = find_leader(caller, layout)
    for node_id in progress.counted("nodes restarted", sorted(nodes, key=lambda node: node == leader), len(nodes)):
        led, began_s = node_id == find_leader(caller, layout), time.monotonic()
        line = _filled_in(command, node_id, addresses[node_id])
        try:
            if line:
                _run(line, node_id)
            else:
                processes.stop(layout.pid_file(node_id))
                start_service(layout, node_id)
        except KeyboardInterrupt:
            say(f"{node_id} was being restarted, and may be down: `{line or f'{command_name()} start {node_id}'}`")
            raise
        _require_healthy(layout, caller, f"{node_id} was restarted, but the remaining nodes were not", say)
        if line and not _started_since(caller, addresses[node_id], began_s):
            raise ClusterError(f"`{line}` ended before {node_id} was restarted (no other node was touched after it)")
        took_s = time.monotonic() - began_s
        say(f"restarted {node_id}{', which led' * led}: stopped, started and caught up within {took_s:.1f} s")


def _filled_in(command: str, node_id: str, address: str) -> str:
    host = host_and_port(address)[0].strip("[]")
    return command.replace("{host}", shlex.quote(host)).replace("{node}", shlex.quote(node_id))


def _run(line: str, node_id: str) -> None:
    """Run the restart command. Its output goes to standard error, because standard output may be JSON."""
    try:
        with progress.paused():  # ssh may ask for a password
            subprocess.run(line, shell=True, check=True, timeout=COMMAND_TIMEOUT_S, stdout=_STDERR)
    except subprocess.SubprocessError as error:
        raise ClusterError(f"{error} ({node_id} may be down; no other node was touched after it)") from error


def _started_since(caller: Caller, address: str, began_s: float) -> bool:
    """Return whether the node has started since `began_s`.

    A command that only schedules the restart could otherwise leave two nodes down at once.
    """
    status = node_status(caller, address, timeout_s=DEADLINE_S)
    return status is not None and status.uptime_ms / 1_000 <= time.monotonic() - began_s


def _require_healthy(layout: Layout, caller: Caller, so_far: str, say: Say) -> None:
    left = wait_for_healthy_nodes(layout, caller, CAUGHT_UP_TIMEOUT_S, say)
    if left:
        raise ClusterError(f"{'; '.join(map(str, left))} ({so_far})")
