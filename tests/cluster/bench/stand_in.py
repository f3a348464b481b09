"""Stands for a session of TigerBeetle: a ledger in memory, which reads and writes with the real library's own types."""

from __future__ import annotations

import asyncio
import ctypes
from typing import Any

from tigerbeetle import bindings as tb
from tigerbeetle.lib import c_uint128


def events_in(packed: bytes, kind: Any) -> list[Any]:
    return [one.to_python() for one in (kind * (len(packed) // ctypes.sizeof(kind))).from_buffer_copy(packed)]


class StandIn:
    def __init__(self) -> None:
        self.accounts: dict[int, tb.Account] = {}
        self.transfers: dict[int, tb.Transfer] = {}
        self.requests: list[int] = []  # how many transfers each had

    async def ask(self, operation: tb.Operation, events: bytes) -> bytes:
        await asyncio.sleep(0)
        if operation is tb.Operation.LOOKUP_ACCOUNTS:
            found = (self.accounts.get(number) for number in events_in(events, c_uint128))
            return b"".join(bytes(tb.CAccount.from_param(one)) for one in found if one is not None)
        if operation is tb.Operation.CREATE_ACCOUNTS:
            made = events_in(events, tb.CAccount)
            self.accounts |= {one.id: one for one in made}
            return bytes(tb.CCreateAccountResult(status=tb.CreateAccountStatus.CREATED)) * len(made)
        transfers = events_in(events, tb.CTransfer)
        self.requests.append(len(transfers))
        return b"".join(bytes(tb.CCreateTransferResult(status=self._create(one))) for one in transfers)

    def _create(self, transfer: tb.Transfer) -> tb.CreateTransferStatus:
        debit, credit = self.accounts[transfer.debit_account_id], self.accounts[transfer.credit_account_id]
        assert debit is not credit
        assert debit.ledger == credit.ledger == transfer.ledger
        assert min(transfer.ledger, transfer.code, debit.code) > 0
        if transfer.id in self.transfers:
            return tb.CreateTransferStatus.EXISTS
        is_bound = debit.flags & tb.AccountFlags.DEBITS_MUST_NOT_EXCEED_CREDITS
        if is_bound and debit.debits_posted + transfer.amount > debit.credits_posted:
            return tb.CreateTransferStatus.EXCEEDS_CREDITS
        self.transfers[transfer.id] = transfer
        debit.debits_posted += transfer.amount
        credit.credits_posted += transfer.amount
        return tb.CreateTransferStatus.CREATED

    def close(self) -> None:
        """Its books stay for the next session."""
