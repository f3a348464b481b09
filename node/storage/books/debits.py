"""A look through an account's history for what it has paid, several times as fast as reading each transfer: a batch is
opened once for all legs, and only a few words of each are read."""

from __future__ import annotations

from typing import NamedTuple

from node.ledger.layout import O_CREDIT_PREVIOUS, O_DEBIT_PREVIOUS
from node.ledger.records import OFFSET_BITS, reference_of
from node.storage.batch_codec import OpenBatch


class Step(NamedTuple):
    """One transfer of an account's history."""

    reference: int
    payee: int  # 0 = the account was paid
    code: int
    previous: int  # the reference of the transfer before


def steps_in(account: int, count_max: int, opened: OpenBatch, offset: int) -> list[Step]:
    """From this transfer back, while they are in this batch and name their accounts; a post or void may not."""
    transfers, outcomes, position = opened.entry.transfers, opened.batch.outcomes, opened.batch.position
    debits, credits_, codes = transfers["debit_account"], transfers["credit_account"], transfers["code"]
    steps: list[Step] = []
    while len(steps) < count_max and (debit := debits.item(offset)):
        previous = outcomes.item(offset, O_DEBIT_PREVIOUS if debit == account else O_CREDIT_PREVIOUS)
        payee = credits_.item(offset) if debit == account else 0
        steps.append(Step(reference_of(position, offset), payee, codes.item(offset), previous))
        at, offset = divmod(previous, 1 << OFFSET_BITS)
        if at != position:
            break
    return steps
