"""Rows of a batch by column (node/service/payments/fast_path): those that were never tried, correct nothing, have a
reference that a record holds, and break no rule. All others are left to the stages."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from kibubu.payments.v1 import payments_pb2

from kibubu_process.trail import TRAIL
from node.ledger.records import split_id
from node.payments.by_column import NO_FEE_MAX, PAYEE, PAYER, ROW
from node.payments.plan import content_hash
from node.service.limits import BULK_SLICE_ROWS_MAX
from node.service.payments.fast_path.batch import FastBatch
from node.service.payments.pipeline import PaymentPipeline
from node.service.payments.plain_orders import reference_is_well_formed
from node.service.payments.view import LedgerView
from node.service.products.bulk.batches import TERMS, Batches, Stored
from node.service.products.bulk.time_slices import Turns

_TABLE = 0  # the only one of its round
_NO_REQUEST = payments_pb2.Payment()


class Plain(NamedTuple):
    batch: FastBatch
    numbers: Sequence[int]  # of each of those in its batch
    ids: dict[int, int]  # of the payments that are new and break no rule, by their place among `batch`


class PlainRows:
    def __init__(self, bulk: Batches, view: LedgerView, pipeline: PaymentPipeline, turns: Turns) -> None:
        self._bulk, self._view, self._pipeline, self._turns = bulk, view, pipeline, turns

    async def among(self, stored: Stored, numbers: Sequence[int]) -> Plain | None:
        """Others have the loop while rows are read, but not between the last look at ids and rules and the return."""
        if len(numbers) < self._pipeline.fast_path_from:
            return None
        slices = self._turns.slices(numbers, BULK_SLICE_ROWS_MAX)
        read = [one async for some in slices for one in self._read(stored, some)]
        tables = self._pipeline.fast_path.tables()
        if not read or tables.add(TERMS, stored.batch.currency) is None:
            return None
        taken, ids, packed, names = zip(*read, strict=True)
        batch, kept = self._pipeline.fast_path.validate(packed, tables, names, [_NO_REQUEST] * len(read))
        if stopped := self._pipeline.processor.risk.blocked_accounts(tables.now_ns):
            kept = [at for at in kept if stopped.isdisjoint(batch.rows[at, PAYER : PAYEE + 1].tolist())]
        return Plain(batch, taken, self._bulk.unused({at: ids[at] for at in kept}))

    def _read(self, stored: Stored, numbers: Sequence[int]) -> Iterator[tuple[int, int, bytes, str]]:
        """Number, id, row of the columns and payee's name."""
        currency, parties = stored.batch.currency, self._view.parties
        rows, ledger = self._bulk.rows(stored), self._view.tariffs.ledger_of(currency)
        payer = self._bulk.payer_account(stored.batch)
        for number, tries in self._bulk.untried(stored, numbers if payer else ()).items():
            phone, amount_minor, reference, _ = rows[number - 1]
            own_id, payee = tries.payment_id, parties.account(ledger, TERMS.payee_key, phone)
            if payee in (0, payer) or not reference_is_well_formed(TERMS, reference):
                continue
            if TRAIL.is_on and TRAIL.follows(own_id.to_bytes(16)):  # only the stages write a trail
                continue
            content = content_hash(TERMS.kind, stored.payer, phone, amount_minor, currency, reference)
            row = ROW.pack(
                *split_id(own_id), payer, payee, amount_minor, content, _TABLE, NO_FEE_MAX, 0, 0, reference.encode()
            )
            yield number, own_id, row, parties.name_of(payee)
