"""Runs a temporary cluster for a benchmark or a chaos run, so that neither touches the operator's data.

Its files are in the home folder, because /tmp may be in memory and measurements must include real disk syncs.
"""

from __future__ import annotations

import secrets
import shutil
from collections.abc import Iterator
from contextlib import contextmanager

from cluster.operations import lifecycle
from kibubu_shared.admin.layout import REVIEW, Layout, free_port_base
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import answers_http
from kibubu_shared.admin.nodes.services import start_service
from kibubu_shared.admin.progress import Say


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
        if every_process:
            _start_compliance_worker_now(layout)
        yield layout
    finally:
        lifecycle.down(layout, lambda _: None)
        if keep:
            say(f"left for inspection: {home}")
        else:
            shutil.rmtree(home, ignore_errors=True)


def _start_compliance_worker_now(layout: Layout) -> None:
    """The console would otherwise start its worker only after a minute."""
    processes.stop(layout.pid_file(REVIEW))
    with layout.config_file(REVIEW).open("a", encoding="utf-8") as file:
        file.write("\n[compliance]\nstart_delay_s = 0\n")
    start_service(layout, REVIEW)
    lifecycle.wait_for_services(
        layout, [REVIEW], {REVIEW: lambda: answers_http(f"http://{layout.review_address}/healthz")}
    )
