"""Provides the calls that create transfers from packed records. Transfers of concurrent callers are batched."""

from __future__ import annotations

from collections.abc import Sequence

from kibubu.ledger.v1 import ledger_pb2

from kibubu_client.batching import Batcher
from kibubu_client.calls import Calls
from kibubu_client.channels import TlsFiles
from kibubu_client.errors import InvalidRequestError
from kibubu_client.records import BATCH_TRANSFERS_MAX, TRANSFER, Records, chain_is_open, replies_from_bytes

TRANSFER_CALLS_IN_FLIGHT_MAX = 2


class TransferCalls(Calls):
    def __init__(self, addresses: Sequence[str], tls: TlsFiles, *, deadline_s: float = 10.0) -> None:
        super().__init__(addresses, tls, deadline_s=deadline_s)
        self._transfers = Batcher[bytes, Records](
            self._send_transfers, weight_max=BATCH_TRANSFERS_MAX, in_flight_max=TRANSFER_CALLS_IN_FLIGHT_MAX
        )
        self._batchers.append(self._transfers)

    async def create_transfers(self, packed: bytes) -> Records:
        """Send packed TRANSFER records as one batch, and return their REPLY records in the same order."""
        return await self._create(packed)

    async def transfer(self, packed: bytes) -> Records:
        """Send one packed transfer or linked chain and return its REPLY records. Concurrent callers share a call."""
        count, odd = divmod(len(packed), TRANSFER.itemsize)
        if odd or not 0 < count <= BATCH_TRANSFERS_MAX:
            raise InvalidRequestError(
                f"transfers: must be 1 to {BATCH_TRANSFERS_MAX} whole records, but has {len(packed)} bytes"
            )
        return await self._transfers.submit(packed, weight=count, ends_batch=chain_is_open(packed))

    async def _create(self, packed: bytes) -> Records:
        request = ledger_pb2.CreateTransfersPackedRequest(transfers=packed)
        response = await self._ledger("CreateTransfersPacked", request)
        return replies_from_bytes(response.replies)

    async def _send_transfers(self, batch: list[bytes]) -> list[Records]:
        replies = await self._create(b"".join(batch))
        answers, at = [], 0
        for packed in batch:
            count = len(packed) // TRANSFER.itemsize
            answers.append(replies[at : at + count])
            at += count
        return answers
