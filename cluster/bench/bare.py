"""Runs a no-op gRPC server with a node's TLS, messages and event loop but no ledger.

Its throughput is the baseline: the most that Python's gRPC allows on this machine at the time. `python -m
cluster.bench.bare CA CERTIFICATE KEY` prints its port and serves until it is terminated.
"""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import grpc
import uvloop
from kibubu.ledger.v1 import ledger_pb2

from kibubu_client.channels import server_credentials
from kibubu_client.records import REPLY, TRANSFER
from kibubu_shared.admin.access.certificates import TlsPaths, tls_paths
from kibubu_shared.admin.layout import NODE_IDS, PROJECT_ROOT, Layout
from kibubu_shared.process.tuning import wake_without_preempting

_HOST = "127.0.0.1"
_SERVICE = ledger_pb2.DESCRIPTOR.services_by_name["LedgerService"].full_name
_START_S_MAX = 30.0
_RESULT = ledger_pb2.TransferResult(
    status_name="ok", position=1_000_000, timestamp_ns=1_800_000_000_000_000_000, term=1,
    debit_balance_minor=1_000_000, debit_available_minor=1_000_000, credit_balance_minor=1_000_000,
    credit_available_minor=1_000_000,
)  # fmt: skip


async def _answer(request: ledger_pb2.CreateTransfersRequest, _: Any) -> ledger_pb2.CreateTransfersResponse:
    return ledger_pb2.CreateTransfersResponse(results=[_RESULT] * len(request.transfers))


async def _answer_packed(
    request: ledger_pb2.CreateTransfersPackedRequest, _: Any
) -> ledger_pb2.CreateTransfersPackedResponse:
    count = len(request.transfers) // TRANSFER.itemsize
    return ledger_pb2.CreateTransfersPackedResponse(replies=bytes(count * REPLY.itemsize))


@asynccontextmanager
async def baseline_server(layout: Layout) -> AsyncIterator[str]:
    """Run the no-op server in its own process, like a node, and yield its address."""
    paths = tls_paths(layout.certificates, "node", NODE_IDS[0])
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "cluster.bench.bare", *map(str, (paths.ca, paths.cert, paths.key)),
        cwd=PROJECT_ROOT, stdout=asyncio.subprocess.PIPE,
    )  # fmt: skip
    try:
        if process.stdout is None:
            raise RuntimeError("the baseline server has no pipe")
        port = await asyncio.wait_for(process.stdout.readline(), _START_S_MAX)
        if not port:
            raise RuntimeError("the baseline server has exited; the reason is printed above")
        yield f"{_HOST}:{int(port)}"
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()


async def _serve(paths: TlsPaths) -> None:
    server = grpc.aio.server()
    handlers: dict[str, grpc.RpcMethodHandler[Any, Any]] = {
        "CreateTransfers": grpc.unary_unary_rpc_method_handler(
            _answer, ledger_pb2.CreateTransfersRequest.FromString, ledger_pb2.CreateTransfersResponse.SerializeToString
        ),
        "CreateTransfersPacked": grpc.unary_unary_rpc_method_handler(
            _answer_packed, ledger_pb2.CreateTransfersPackedRequest.FromString,
            ledger_pb2.CreateTransfersPackedResponse.SerializeToString,
        ),
    }  # fmt: skip
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(_SERVICE, handlers),))
    port = server.add_secure_port(f"{_HOST}:0", server_credentials(paths))
    await server.start()
    os.write(sys.stdout.fileno(), f"{port}\n".encode())
    await server.wait_for_termination()


if __name__ == "__main__":
    wake_without_preempting()
    uvloop.run(_serve(TlsPaths(*map(Path, sys.argv[1:4]))))
