"""What makes a process quick that answers small calls: they are read by the thread that takes them, and the collector
rests."""

from __future__ import annotations

import gc
import os

GRPC_EXPERIMENTS, POLL_IN_THE_CALLER = "GRPC_EXPERIMENTS", "-event_engine_listener"
_COLLECT_AFTER = (50_000, 20, 50)  # objects made and not freed, and so on: see gc.set_threshold


def read_calls_where_they_are_taken() -> None:
    """gRPC's servers read their sockets in threads of their own and then wake the thread that takes the calls. A node's
    messages are small and many, so the wake-up costs more than the reading: without it, a frame there and back between
    two nodes wakes 8 threads of each instead of 12. Only before gRPC's first server; the environment comes first."""
    os.environ.setdefault(GRPC_EXPERIMENTS, POLL_IN_THE_CALLER)


def collect_seldom() -> None:
    """For the time of large imports, too: they make hardly any garbage, and looking for it is a fifth of their time."""
    gc.set_threshold(*_COLLECT_AFTER)


def rest_collector() -> None:
    """What exists once everything is built lives as long as the process: the collector need not look at it again."""
    gc.collect()
    gc.freeze()
    collect_seldom()
