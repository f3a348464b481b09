"""Measures the time from kill -9 of all nodes to the first successful transfer, at the ledger's current size."""

from __future__ import annotations

import time
from dataclasses import asdict, dataclass
from typing import Any

from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc

from kibubu_client.errors import KibubuError
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.ids import new_id
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import checks, wait_healthy
from kibubu_shared.admin.nodes.services import start_service
from kibubu_shared.admin.vocabulary import CODE_BENCH, LEDGER_KES, STATUS_OK

SERVING_S_MAX = 5.0  # the target
GIVE_UP_S = 600.0


@dataclass(frozen=True, slots=True)
class Restart:
    """Recovery times, in seconds since the kill."""

    stored: int
    first_transfer_s: float  # Until a transfer is committed on a majority and answered.
    all_nodes_s: float  # Until every node serves requests.

    def as_json(self) -> dict[str, Any]:
        return asdict(self)

    def line(self) -> str:
        return (
            f"restart after kill -9 with {self.stored:,} transfers stored: the first transfer after "
            f"{self.first_transfer_s:.1f} s (target: {SERVING_S_MAX:g}), every node serves after "
            f"{self.all_nodes_s:.1f} s"
        )


def measure_restart(layout: Layout, caller: Caller, accounts: list[int], stored: int) -> Restart:
    """Kill and restart all nodes, and time the recovery. Raises RuntimeError if it takes more than ten minutes."""
    started_s = time.monotonic()
    for node_id in layout.node_ids:
        processes.kill(layout.pid_file(node_id))
    for node_id in layout.node_ids:
        start_service(layout, node_id)
    _transfer_until_taken(caller, accounts, started_s + GIVE_UP_S)
    first_transfer_s = time.monotonic() - started_s
    every = checks(layout, caller, prometheus=False)
    problems = wait_healthy({node_id: every[node_id] for node_id in layout.node_ids}, GIVE_UP_S, lambda _: False)
    if problems:
        raise RuntimeError(f"not every node came back: {problems}")
    return Restart(stored, first_transfer_s, time.monotonic() - started_s)


def _transfer_until_taken(caller: Caller, accounts: list[int], end_s: float) -> None:
    transfer = ledger_pb2.Transfer(
        id=new_id(), debit_account=accounts[0], credit_account=accounts[1], amount_minor=1, ledger=LEDGER_KES,
        code=CODE_BENCH,
    )  # fmt: skip
    request = ledger_pb2.CreateTransfersRequest(transfers=[transfer])
    while True:
        try:
            answer = caller.leader(lambda c: ledger_pb2_grpc.LedgerServiceStub(c).CreateTransfers, request)
        except KibubuError as error:
            if time.monotonic() > end_s:
                raise RuntimeError(f"no transfer is accepted: {error}") from error
            continue
        if answer.results[0].status != STATUS_OK:
            raise RuntimeError(f"the first transfer is refused: {answer.results[0].status_name}")
        return
