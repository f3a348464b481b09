"""Scans an account's history for its outgoing payments, several times faster than reading each transfer.

A batch is opened once for all of its legs, and only a few words of each leg are read.
"""

from __future__ import annotations

from typing import NamedTuple

from node.ledger.layout import O_CREDIT_PREVIOUS, O_DEBIT_PREVIOUS
from node.ledger.records import OFFSET_BITS, reference_of
from node.storage.batch_codec import OpenBatch


class Step(NamedTuple):
    """One transfer of an account's history."""

    reference: int
    payee: int  # 0 for an incoming transfer
    code: int
    previous: int  # the reference of the account's previous transfer


def steps_in(account: int, count_max: int, opened: OpenBatch, offset: int) -> list[Step]:
    """Return the account's transfers from `offset` backwards within one batch.

    The scan stops at a transfer that does not name its accounts, as a post or void may not.
    """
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
