"""Runs what a newcomer pastes, in a folder that has the project's `.venv`."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cluster.setup import sandbox
from kibubu_shared.admin.layout import PROJECT_ROOT, Layout
from tests.cluster.command import environment, kibubu


def prepare(cluster: Layout, folder: Path) -> None:
    """Another test may have put fraud rules of its own."""
    (folder / ".venv").symlink_to(sys.prefix)
    if sandbox.PAYS not in kibubu(cluster, "document", "show", "fraud_rules", "all"):
        (folder / "rules.toml").write_bytes(sandbox.fraud_rules())
        kibubu(cluster, "document", "put", "fraud_rules", folder / "rules.toml", "--yes")


@contextmanager
def pasted(line: str, cluster: Layout, folder: Path) -> Iterator[subprocess.Popen[str]]:
    own = {"no_proxy": "*", "PYTHONPATH": f"{PROJECT_ROOT}:{PROJECT_ROOT / 'proto' / 'gen'}"}
    own["PATH"] = f"{sys.prefix}/bin:{os.environ['PATH']}"
    with subprocess.Popen(
        ["sh", "-c", line], cwd=folder, env=os.environ | environment(cluster) | own, stdout=subprocess.PIPE, text=True,
        start_new_session=True,
    ) as shell:  # fmt: skip
        try:
            yield shell
        finally:
            if shell.poll() is None:
                os.killpg(shell.pid, signal.SIGKILL)


def output_of(shell: subprocess.Popen[str], timeout_s: float = 90) -> str:
    output = shell.communicate(timeout=timeout_s)[0]
    assert shell.returncode == 0, output
    return output
