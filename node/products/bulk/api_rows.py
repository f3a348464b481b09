"""Validates and stores the rows of a batch from the HTTP API. An invalid row is rejected, and the others are kept."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.accounts_pb2 import BatchRow, StoredBatch, StoredBatchPart
from kibubu.business.v1.keys_pb2 import REPEATS_PAY, REPEATS_REFUSE, Key
from kibubu.business.v1.operations_pb2 import STATE_FAILED, Operation, Transaction

from node.ledger.documents import BODY_BYTES_MAX
from node.ledger.statuses import PaymentStatus
from node.products.bulk.engine import TERMS
from node.products.bulk.problems import row_faults
from node.service.operations import account_lookup, parties
from node.service.operations.checks import check_currency, check_possible, with_plain_spaces
from node.service.operations.draft import Draft
from node.service.operations.refusals import RefusedError, refused_by
from node.service.payments.view import LedgerView
from node.service.records.codecs import BYTES_KEY, TEXT_KEY, versioned_proto
from node.service.records.record_type import RecordType, never

API_BATCH = RecordType("payout-batch", BYTES_KEY, versioned_proto(StoredBatch))  # by operation ID
# by part_key
API_BATCH_PART = RecordType("payout-batch-part", TEXT_KEY, versioned_proto(StoredBatchPart), is_finished=never)
PART_ROWS_MAX = 100
_OUTCOME_BYTES = 500  # the most that a row grows by: the parties' names, and a receipt or a refusal


def part_key(operation: Operation, number: int) -> str:
    """Return the key of a batch's part.

    It includes the content hash, because parts are stored before their operation, and a different batch may reuse the
    ID.
    """
    return f"{operation.operation_id.hex()}/{operation.content_hash[:12].hex()}/{number}"


def read_part(draft: Draft, operation: Operation, number: int) -> StoredBatchPart | None:
    return draft.read(API_BATCH_PART, part_key(operation, number))


def rows_of(draft: Draft, operation: Operation) -> Iterator[BatchRow]:
    number = 0
    while (part := read_part(draft, operation, number)) is not None:
        for row in part.rows:
            if operation.state == STATE_FAILED and not row.end_time_ns:
                row.MergeFrom(BatchRow(refusal=operation.refusal, end_time_ns=operation.end_time_ns))
            yield row
        number += 1


def part_from(rows: Sequence[BatchRow], first: int) -> list[BatchRow]:
    """Return the part that begins at a row. Only submitted sizes count, so a retry is split in the same way."""
    some = rows[first : first + PART_ROWS_MAX]
    sizes_bytes = accumulate(row.ByteSize() + _OUTCOME_BYTES for row in some)
    return [row for row, size_bytes in zip(some, sizes_bytes, strict=True) if size_bytes <= BODY_BYTES_MAX]


class RepeatedRows:
    """Finds the rows of one batch that have the payee, amount and reference of an earlier row."""

    def __init__(self, key: Key) -> None:
        self._repeats = key.repeats
        self._first_rows: dict[tuple[int, int, str], int] = {}
        self._rows_before = 0

    def check(self, row: BatchRow, index: int) -> None:
        """Mark a repeated row for the approver, or raise RefusedError. `index` counts within the current part."""
        first = self._first_rows.setdefault(_likeness(row), self._rows_before + index + 1)
        if first <= self._rows_before + index:
            # Without a reference two equal rows may both be intended, and keys of release 0.2.0 could rely on that.
            if self._repeats == REPEATS_REFUSE or (row.reference and self._repeats != REPEATS_PAY):
                sentence = f"row {first} has the same payee, amount and reference"
                raise RefusedError(common.REASON_DUPLICATE, "reference", sentence)
            row.repeats_row = first

    def add_part(self, part: StoredBatchPart) -> None:
        """Remember a stored part's accepted rows. The part may come from an earlier attempt of the same submission."""
        for number, row in enumerate(part.rows, self._rows_before + 1):
            if not row.HasField("refusal"):
                self._first_rows.setdefault(_likeness(row), number)
        self._rows_before += len(part.rows)


def _likeness(row: BatchRow) -> tuple[int, int, str]:
    return row.payee.account_number, row.amount_minor, " ".join(row.reference.casefold().split())


def validated_part(
    view: LedgerView, key: Key, rows: Iterable[BatchRow], payer: int, repeated: RepeatedRows
) -> StoredBatchPart:
    """Validate one part's rows, and mark the invalid ones. `payer` is the account of earlier accepted rows, or 0."""
    part = StoredBatchPart(rows=rows)
    for index, row in enumerate(part.rows):
        row.repeats_row = 0
        if row.payee.account_number:  # A rejected row would otherwise be shown with the name of any account.
            row.payee.account_number = 0
        if not row.HasField("refusal"):
            try:
                payer = _accept(view, key, row, payer)
                repeated.check(row, index)
            except RefusedError as error:
                row.refusal.CopyFrom(error.refusal)
        row.receipt, row.end_time_ns = "", view.time_ns() if row.HasField("refusal") else 0
    return part


def _accept(view: LedgerView, key: Key, row: BatchRow, payer: int) -> int:
    check_currency(view, row.currency)
    row.reference = with_plain_spaces(row.reference)
    for _, _, status in row_faults(row.amount_minor, row.reference):
        raise refused_by(status)
    row.payer.CopyFrom(account_lookup.own(view, key, row.payer, row.currency, "payer"))
    if payer not in (0, row.payer.account_number):
        raise RefusedError(common.REASON_NOT_ALLOWED, "payer", "must be the same for all rows of a batch")
    row.payee.CopyFrom(parties.find(view, key, row.payee, row.currency))
    if not row.payee.account_number:
        raise refused_by(PaymentStatus.PAYEE_NOT_FOUND)
    if row.payee.kind not in ("msisdn", "walletid"):
        raise refused_by(PaymentStatus.PAYEE_IS_NO_CUSTOMER)
    transaction = Transaction(
        kind=TERMS.kind, payer=row.payer, payee=row.payee, amount_minor=row.amount_minor, currency=row.currency
    )
    check_possible(view, transaction, view.time_ns())
    return row.payer.account_number
