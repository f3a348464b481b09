"""Implements `kibubu archive`. Each node keeps its own archive, so the nodes are called one at a time."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from kibubu.admin.v1 import admin_pb2

from cluster.output import utc
from kibubu_client.errors import KibubuError, NotAppliedError
from kibubu_shared.admin import progress
from kibubu_shared.admin.calls import DEADLINE_S, Caller, method_for

SEGMENT_S_MAX = 900.0  # A busy node gives the move only a share of its time.
CHECKED_BYTES_PER_S_MIN = 1 << 20


class Archives:
    """Calls the archive RPCs of the nodes at `addresses`, keyed by node ID. Every method can raise KibubuError."""

    def __init__(self, caller: Caller, addresses: Mapping[str, str]) -> None:
        self._caller, self._addresses = caller, addresses
        self.node_ids = list(addresses)

    def state(self, node_id: str) -> admin_pb2.Archive:
        return self._get(node_id, admin_pb2.GetArchiveRequest(), DEADLINE_S)

    def check(self, node_id: str) -> admin_pb2.Archive:
        timeout_s = SEGMENT_S_MAX + self.state(node_id).files_bytes / CHECKED_BYTES_PER_S_MIN
        with progress.bar(f"reading the archive of {node_id}"):
            return self._get(node_id, admin_pb2.GetArchiveRequest(check=True), timeout_s)

    def common_position(self) -> int:
        """Return a log position that all nodes have applied.

        Every node must answer, because nodes write identical files only if they receive identical requests.
        """
        positions = []
        for node_id in self.node_ids:
            self.state(node_id)  # An older release refuses this, before any node has moved anything.
            status = self._call(node_id, admin_pb2.GetStatusRequest(), DEADLINE_S)
            if not status.applied_position:
                raise NotAppliedError(f"{node_id} has applied nothing yet: ask again when it has caught up")
            positions.append(int(status.applied_position))
        return min(positions)

    def move(self, node_id: str, before_time_ns: int, before_position: int) -> admin_pb2.Archive:
        request = admin_pb2.MoveToArchiveRequest(before_time_ns=before_time_ns, before_position=before_position)
        with progress.bar(f"moving the history of {node_id}") as bar:
            while True:
                answer: admin_pb2.MoveToArchiveResponse = self._call(node_id, request, SEGMENT_S_MAX)
                if answer.refusal:
                    raise KibubuError(f"{node_id}: {answer.refusal}")
                if answer.is_done:
                    return answer.archive
                bar.label = f"{node_id} has moved up to {utc(answer.archive.last_time_ns)} UTC"

    def _get(self, node_id: str, request: admin_pb2.GetArchiveRequest, timeout_s: float) -> admin_pb2.Archive:
        archive: admin_pb2.Archive = self._call(node_id, request, timeout_s).archive
        return archive

    def _call(self, node_id: str, request: Any, timeout_s: float) -> Any:
        return self._caller.one(self._addresses[node_id], method_for(request), request, timeout_s=timeout_s)


def lines_of(node_id: str, archive: admin_pb2.Archive) -> list[str]:
    moved = f"up to position {archive.last_position}, {utc(archive.last_time_ns)} UTC"
    files = f"{archive.files:,} files, {_size(archive.files_bytes)}, {moved}, in {archive.folder}"
    by_age = f"history moves after {archive.after_days:,} days" if archive.after_days else "nothing moves by age"
    lines = [
        f"{node_id}: {files if archive.files else 'no archive'}",
        f"  the ledger's file has {_size(archive.ledger_bytes)}, {_size(archive.ledger_used_bytes)} in use; {by_age}",
        *(f"  PROBLEM {problem}" for problem in archive.problems),
    ]
    more = archive.problems_total - len(archive.problems)
    return [*lines, f"  and {more:,} more, which the node's log names"] if more else lines


def _size(size_bytes: int) -> str:
    return f"{size_bytes / 1e9:,.1f} GB" if size_bytes >= 1e9 else f"{size_bytes / 1e6:,.2f} MB"
