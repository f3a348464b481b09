"""What a round proposes: records, legs and commands of its payments, by column or by stages, in the round's order."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

import numpy as np
from kibubu.feed.v1.feed_pb2 import ACCOUNT_CHANGE_PIN_LOCKED
from kibubu.raft.v1 import raft_pb2

from node.ledger.history import Int64s
from node.ledger.records import PAYMENT, TRANSFER
from node.ledger.statuses import PaymentStatus
from node.payments.by_column import FIRST_TRANSFER
from node.payments.plan import derived_id
from node.service.accounts.notices import notice_command
from node.service.accounts.pin_origin import note_of_change
from node.service.payments.extensions import AllMerchantNotes
from node.service.payments.order import OK
from node.service.payments.stages.clearance import Clearance
from node.service.payments.stages.legs import NOT_LOGGED, Chain, command_of, record_of
from node.service.payments.stages.risk import NOT_SCORED, Risk
from node.storage.books.ledger_store import LedgerStore

NO_CHAIN, _NO_LEGS = Chain(OK), slice(0, 0)
_NOW_LOCKED = PaymentStatus.PIN_WRONG_AND_NOW_LOCKED


@dataclass(slots=True)
class Staged:
    """A payment on its way through the stages."""

    place: int  # in its round
    clearance: Clearance
    risk: Risk = NOT_SCORED
    chain: Chain = NO_CHAIN
    number: int = -1  # of its record in the proposal; -1 = it is not logged
    part: slice = field(default_factory=lambda: _NO_LEGS)  # of the proposal's legs


class Proposal:
    def __init__(self, store: LedgerStore, merchant_notes: AllMerchantNotes) -> None:
        self._store, self._merchant_notes = store, merchant_notes
        self.records, self.transfers = bytearray(), bytearray()
        self.commands: list[raft_pb2.Command] = []

    def add(self, one: Staged) -> None:
        clearance, chain, order, commands = one.clearance, one.chain, one.clearance.order, self.commands
        if chain.status in NOT_LOGGED:
            return
        first = len(self.transfers) // TRANSFER.itemsize
        self.transfers += chain.transfers
        one.number = len(self.records) // PAYMENT.itemsize
        one.part = slice(first, len(self.transfers) // TRANSFER.itemsize)
        self.records += record_of(clearance, one.risk, chain, one.part)
        if (command := command_of(clearance)) is not None:
            commands.append(command)
            if command is order.signing.if_right and command.HasField("set_pin_verifier"):
                commands.append(note_of_change(self._store, order.payer_account))
        if clearance.refusal is _NOW_LOCKED:
            number = derived_id(order.payment_id, "pin-locked")
            commands.append(notice_command(number, ACCOUNT_CHANGE_PIN_LOCKED, order.signer_account, order.ledger))
        if order.signing.with_refusal is not None and chain.status is order.signing.refusal:
            commands += order.signing.with_refusal()
        if not chain.transfers and (noting := order.signing.if_refused) is not None:
            commands += filter(None, [noting(chain.status)])
        if order.posting.command is not None and chain.transfers:
            commands.append(order.posting.command)
        if order.terms.payee_key == "paybill" and chain.transfers:
            commands += self._merchant_notes.of(order)

    def add_with_columns(
        self, staged: Sequence[Staged], places: Int64s, records: Int64s, legs: Int64s, firsts: Int64s
    ) -> Int64s:
        """Each in its place; `places` are those of the columns' rows. Returns the numbers of their records."""
        numbers, start = np.arange(len(places)), 0
        ends = (
            [*np.searchsorted(places, [one.place for one in staged]).tolist(), len(places)] if staged else [len(places)]
        )
        for one, end in zip([*staged, None], ends, strict=True):
            if start < end:
                numbers[start:end] += len(self.records) // PAYMENT.itemsize - start
                moved = len(self.transfers) // TRANSFER.itemsize - firsts[start]
                records[start:end, FIRST_TRANSFER] += moved
                self.records += records[start:end].tobytes()
                self.transfers += legs[firsts[start] : firsts[end]].tobytes()
            if one is not None:
                self.add(one)
            start = end
        return numbers
