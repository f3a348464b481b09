"""Runs a temporary cluster for a benchmark or a chaos run, so that neither touches the operator's data.

Its files are in the home folder, because /tmp may be in memory and measurements must include real disk syncs.
"""

from __future__ import annotations

import secrets
import shutil
from collections.abc import Iterator
from contextlib import contextmanager

from cluster.operations import lifecycle
from kibubu_admin.layout import Layout, free_port_base
from kibubu_admin.progress import Say


@contextmanager
def temporary_cluster(
    beside: Layout, purpose: str, say: Say, *, keep: bool = False, every_process: bool = False
) -> Iterator[Layout]:
    home = beside.home / "temporary" / f"{purpose}-{secrets.token_hex(4)}"
    layout = Layout(home=home, port_base=free_port_base(), python=beside.python, fraud_model_dir=beside.fraud_model_dir)
    say(f"starting a temporary cluster in {home}")
    try:
        lifecycle.up(
            layout, lambda _: None, with_prometheus=False, with_sms=every_process, with_simulator=every_process
        )
        yield layout
    finally:
        lifecycle.down(layout, lambda _: None)
        if keep:
            say(f"left for inspection: {home}")
        else:
            shutil.rmtree(home, ignore_errors=True)
