"""Restarts the nodes one at a time while payments continue.

Followers restart first. The leader restarts last, after transferring leadership. All nodes must be healthy before the
next one restarts.
"""

from __future__ import annotations

import shlex
import subprocess
import time
from collections.abc import Sequence

from kibubu_shared.admin import progress
from kibubu_shared.admin.calls import DEADLINE_S, Caller
from kibubu_shared.admin.command_name import command_name
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.diagnosis import wait_for_healthy_nodes
from kibubu_shared.admin.nodes.health import find_leader, node_status
from kibubu_shared.admin.nodes.services import ClusterError, start_service
from kibubu_shared.admin.progress import Say
from kibubu_shared.process.settings import host_and_port

CAUGHT_UP_TIMEOUT_S = 180.0
COMMAND_TIMEOUT_S = 600.0
_STDERR = 2


def restart(layout: Layout, caller: Caller, nodes: Sequence[str], say: Say, command: str = "") -> None:
    """Restart these nodes in turn. `command` is an optional shell command that restarts {node} on {host}.

    Raises ClusterError if any node is unhealthy before or after a restart. The remaining nodes are then left alone.
    """
    addresses = {node_id: layout.api_address(node_id) for node_id in nodes}
    if (command or not layout.is_local) and "{host}" not in command and "{node}" not in command:
        raise ClusterError(
            "--with: must be a command that restarts {node} on {host}, such as 'ssh {host} systemctl "
            "restart kibubu-node'"
        )
    _wait_all_well(layout, caller, "nothing was restarted", say)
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
        _wait_all_well(layout, caller, f"{node_id} was restarted, but the remaining nodes were not", say)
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


def _wait_all_well(layout: Layout, caller: Caller, so_far: str, say: Say) -> None:
    left = wait_for_healthy_nodes(layout, caller, CAUGHT_UP_TIMEOUT_S, say)
    if left:
        raise ClusterError(f"{'; '.join(map(str, left))} ({so_far})")
