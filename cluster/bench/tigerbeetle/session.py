"""Calls TigerBeetle's native client library directly, with records packed by NumPy.

The package's `ClientAsync` creates and checks Python objects for each event and result. That costs more than a replica
needs for a transfer, so it would measure the load generator instead.
"""

from __future__ import annotations

import asyncio
import ctypes
import itertools
from collections.abc import Callable
from typing import Any, Protocol

import numpy as np
from tigerbeetle import bindings

from cluster.bench.peers import PeerError

EVENTS_MAX = 8_000  # Events per request; the limit is 8,189.
CREATED = int(bindings.CreateTransferStatus.CREATED)
TRANSFER, ACCOUNT = np.dtype(bindings.CTransfer), np.dtype(bindings.CAccount)
RESULT = np.dtype(bindings.CCreateTransferResult)  # One per event. An account's result has the same layout.
_REASONS = {
    bindings.PacketStatus.CLIENT_RELEASE_TOO_LOW: "the binary takes no client as old as the package tigerbeetle here",
    bindings.PacketStatus.CLIENT_RELEASE_TOO_HIGH: "the binary is older than the package tigerbeetle here",
}


class Session(Protocol):
    async def ask(self, operation: bindings.Operation, events: bytes) -> bytes:
        """Send events and return the packed results. There is no timeout. Raises PeerError."""

    def close(self) -> None: ...


class NativeSession:
    """A client session with one request in flight, which batches the calls waiting behind it.

    It is tied to one event loop.
    """

    def __init__(self, cluster_id: int, addresses: str, begin: Callable[..., Any] = bindings.tb_client_init) -> None:
        self._loop = asyncio.get_running_loop()
        self._numbers = itertools.count(1)
        # The library reads a packet and its events until it has answered.
        self._open: dict[int, tuple[asyncio.Future[bytes], bindings.CPacket, bytes]] = {}
        self._client, self._callback = bindings.CClient(), bindings.OnCompletion(self._on_its_thread)
        cluster = (ctypes.c_uint8 * 16)(*cluster_id.to_bytes(16, "little"))
        status = begin(
            ctypes.byref(self._client), ctypes.byref(cluster), addresses.encode(), len(addresses), 0, self._callback
        )
        if status != bindings.InitStatus.SUCCESS:
            raise PeerError(f"TigerBeetle's client cannot start (it needs io_uring): {status.name.lower()}")

    async def ask(self, operation: bindings.Operation, events: bytes) -> bytes:
        number, answer = next(self._numbers), self._loop.create_future()
        data = ctypes.cast(ctypes.c_char_p(events), ctypes.c_void_p)
        packet = bindings.CPacket(user_data=number, data=data, data_size=len(events), operation=operation)
        self._open[number] = answer, packet, events
        if bindings.tb_client_submit(ctypes.byref(self._client), ctypes.byref(packet)) != bindings.ClientStatus.OK:
            del self._open[number]
            raise PeerError("TigerBeetle's client is closed")
        results: bytes = await answer
        return results

    def _on_its_thread(self, _context: int, packet: Any, _timestamp: int, results: int | None, size: int) -> None:
        copied = ctypes.string_at(results, size) if results else b""
        self._loop.call_soon_threadsafe(self._settle, packet[0].user_data, packet[0].status, copied)

    def _settle(self, number: int, status: int, results: bytes) -> None:
        answer, _, _ = self._open.pop(number)
        if answer.done():
            return
        if (known := bindings.PacketStatus(status)) is bindings.PacketStatus.OK:
            answer.set_result(results)
        else:
            answer.set_exception(PeerError(f"TigerBeetle: {_REASONS.get(known, known.name.lower())}"))

    def close(self) -> None:
        """Close the client. Open requests fail."""
        bindings.tb_client_deinit(ctypes.byref(self._client))
