"""Validates the rows of a batch, finds those that repeat another batch, and stores the parts of an API batch.

In a batch from the HTTP API, an invalid row is rejected, and the others are kept.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from functools import cache, partial
from itertools import accumulate, islice
from typing import NamedTuple

from kibubu.bulk.v1.bulk_pb2 import BATCH_STATE_APPROVED, Batch, Problem, Row, SubmitBatchRequest
from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.accounts_pb2 import BatchRow, StoredBatch, StoredBatchPart
from kibubu.business.v1.keys_pb2 import REPEATS_PAY, REPEATS_REFUSE
from kibubu.business.v1.operations_pb2 import STATE_FAILED, Operation, Transaction

from kibubu_client.currencies import BY_NUMBER, CURRENCIES
from kibubu_client.phones import MsisdnError, read_phone
from kibubu_client.references import reference_key
from node.ledger.columns import Column
from node.ledger.documents import BODY_BYTES_MAX
from node.ledger.statuses import PaymentStatus
from node.payments.tariffs import Tariff
from node.products.bulk.jobs import TERMS, TimeSlicer
from node.products.bulk.records import ID_FORM, Batches, BatchHeader, StoredRow, list_batches
from node.service import limits
from node.service.api_keys.keys import BUSINESS_ACCOUNT, ApiKey
from node.service.limits import BULK_CHECKED_ROWS_MAX, BULK_ROWS_MAX
from node.service.operations import parties
from node.service.operations.payment_orders import check_currency, check_possible, with_plain_spaces
from node.service.operations.refusals import RefusedError, refused_by
from node.service.operations.stored import OPERATION, Draft
from node.service.payments.view import LedgerView
from node.service.records.codecs import BYTES_KEY, TEXT_KEY, versioned_proto
from node.service.records.record_type import RecordType, never

AMOUNT_MINOR_MAX = 10**14
TOTAL_MINOR_MAX = (1 << 63) - 1
_CORRECTS = re.compile(rf"({ID_FORM.pattern})/(row|line)-([1-9][0-9]{{0,6}})", re.ASCII)
API_BATCH = RecordType("payout-batch", BYTES_KEY, versioned_proto(StoredBatch))  # by operation ID
# by part_key
API_BATCH_PART = RecordType("payout-batch-part", TEXT_KEY, versioned_proto(StoredBatchPart), is_finished=never)
PART_ROWS_MAX = 100
_OUTCOME_BYTES = 500  # the most that a row grows by: the parties' names, and a receipt or a refusal


def row_faults(amount_minor: int, reference: str) -> Iterator[tuple[str, str, PaymentStatus]]:
    """Check a row from any front end. For each broken rule, yield the field, the rule and the matching status."""
    if not 0 < amount_minor <= AMOUNT_MINOR_MAX:
        status = PaymentStatus.AMOUNT_OUTSIDE_TARIFF if amount_minor > 0 else PaymentStatus.AMOUNT_MUST_BE_POSITIVE
        yield "amount_minor", f"must be more than 0 and at most {AMOUNT_MINOR_MAX}, not {amount_minor}", status
    if len(reference) > limits.BULK_REFERENCE_CHARACTERS_MAX or not reference.isprintable():
        rule = f"must be at most {limits.BULK_REFERENCE_CHARACTERS_MAX} printable characters"
        yield "reference", rule, PaymentStatus.REFERENCE_MALFORMED


async def problems_of_page(
    bulk: Batches, turns: TimeSlicer, request: SubmitBatchRequest, rows_before: int, *, is_stored: bool
) -> list[Problem]:
    """Return the problems of one page of rows. If `is_stored`, the batch exists and passed the tariff check already."""
    rows, found = request.rows[:BULK_ROWS_MAX], [*_of_batch(request, rows_before)]
    async for places in turns.slices(range(len(rows)), BULK_CHECKED_ROWS_MAX):
        found += _of_rows(rows[places[0] : places[-1] + 1], request.currency, rows_before + places[0])
    found = found or [*_of_payer(bulk, request)]
    if found or is_stored:
        return found
    if found := problems_of_approval_limit(bulk, request, sum(row.amount_minor for row in rows)):
        return found
    ledger = bulk.view.tariffs.ledger_of(request.currency)
    tariff = bulk.view.tariffs.in_force(ledger, bulk.view.time_ns())
    if tariff is None or TERMS.kind not in tariff.tables:
        return [Problem(field="currency", rule="the tariff has no prices for batches")]
    async for some in turns.slices(rows, BULK_CHECKED_ROWS_MAX):
        found += [*_unpriced(tariff, ledger, some), *_of_corrections(bulk, request, some)]
    return found


def problems_of_approval_limit(bulk: Batches, batch: SubmitBatchRequest | Batch, total_minor: int) -> list[Problem]:
    """Refuse a total that needs the approval of the payer's own business, which cannot decide a batch of the staff."""
    owned = BUSINESS_ACCOUNT.read(bulk.store, bulk.payer_account(batch))
    limit_minor = owned.approval_above_minor if owned is not None and owned.limits_staff_batches else None
    if limit_minor is None or total_minor <= limit_minor:
        return []
    rule = (
        f"needs its business's own approval for more than {batch.currency} "
        f"{CURRENCIES[batch.currency].plain(limit_minor)}, so the business must submit this batch in its console or "
        "through the API"
    )
    return [Problem(field="payer", rule=rule)]


def problems_of_all_rows(rows: Sequence[StoredRow]) -> Iterator[Problem]:
    if sum(row.amount_minor for row in rows) > TOTAL_MINOR_MAX:
        yield Problem(field="rows", rule="the total amount is more than the ledger can hold")
    first: dict[str, int] = {}
    for number, row in enumerate(rows, 1):
        if row.corrects and first.setdefault(row.corrects, number) != number:
            yield Problem(row=number, field="corrects", rule=f"row {first[row.corrects]} already corrects the same row")


def _of_batch(request: SubmitBatchRequest, rows_before: int) -> Iterator[Problem]:
    if not ID_FORM.fullmatch(request.batch_id):
        yield Problem(field="batch_id", rule="must be 1 to 32 lowercase letters, digits and hyphens")
    key, _, value = request.payer.partition(":")
    if key not in TERMS.payer_keys or not value:
        yield Problem(field="payer", rule="must be till:NUMBER or paybill:NUMBER")
    if not 0 < len(request.rows) <= BULK_ROWS_MAX:
        yield Problem(field="rows", rule=f"must have 1 to {BULK_ROWS_MAX} rows, not {len(request.rows)}")
    elif rows_before + len(request.rows) > limits.BULK_BATCH_ROWS_MAX:
        yield Problem(field="rows", rule=f"must have at most {limits.BULK_BATCH_ROWS_MAX} rows across all pages")


def _of_rows(rows: Sequence[Row], currency: str, rows_before: int) -> Iterator[Problem]:
    for number, row in enumerate(rows, rows_before + 1):
        if row.row != number:
            yield Problem(row=number, field="row", rule=f"must be {number}, not {row.row}")
        try:
            read_phone(row.payee, currency)
        except MsisdnError as error:
            yield Problem(row=number, field="payee", rule=f"must be a mobile number, not {row.payee[:20]!r}: {error}")
        for field, rule, _ in row_faults(row.amount_minor, row.reference):
            yield Problem(row=number, field=field, rule=rule)
        if row.corrects and not _CORRECTS.fullmatch(row.corrects):
            yield Problem(row=number, field="corrects", rule="must be BATCH/row-NUMBER or BATCH/line-NUMBER")


def _of_payer(bulk: Batches, request: SubmitBatchRequest) -> Iterator[Problem]:
    if not bulk.view.tariffs.ledger_of(request.currency):
        yield Problem(field="currency", rule="must be a currency that has a tariff")
    elif not bulk.payer_account(request):
        yield Problem(field="payer", rule="no account has this number")


def _unpriced(tariff: Tariff, ledger: int, rows: Sequence[Row]) -> Iterator[Problem]:
    """Yield a problem for each row whose amount has no price in the tariff, and could therefore never be paid."""
    money = BY_NUMBER[ledger].plain
    for row in rows:
        if tariff.fee(TERMS.kind, row.amount_minor) is None:
            nearest = money(tariff.tables[TERMS.kind].nearest_minor(row.amount_minor))
            rule = f"the tariff has no price for {money(row.amount_minor)}, the nearest is for {nearest}"
            yield Problem(row=row.row, field="amount_minor", rule=rule)


def _of_corrections(bulk: Batches, request: SubmitBatchRequest, rows: Sequence[Row]) -> Iterator[Problem]:
    """Check the rows that are corrections. A correction uses up the row it names, so that must be the same payer's."""
    find, payer = cache(bulk.find), bulk.payer_account(request)
    for row in rows:
        if (named := _CORRECTS.fullmatch(row.corrects)) is None:
            continue
        earlier, is_row, number = find(named[1]), named[2] == "row", int(named[3])
        if earlier is None or bulk.payer_account(earlier.batch) != payer:
            yield Problem(row=row.row, field="corrects", rule=f"this payer has no batch {named[1]}")
        elif is_row and number > earlier.batch.rows:
            yield Problem(row=row.row, field="corrects", rule=f"{named[1]} has no row {number}")
        elif is_row and (first := bulk.origin(earlier, number)) != row.corrects:
            yield Problem(row=row.row, field="corrects", rule=f"must be {first}, which that row corrects")


def api_part_key(operation: Operation, number: int) -> str:
    """Return the key of a batch's part.

    It includes the content hash, because parts are stored before their operation, and a different batch may reuse the
    ID.
    """
    return f"{operation.operation_id.hex()}/{operation.content_hash[:12].hex()}/{number}"


def read_api_part(draft: Draft, operation: Operation, number: int) -> StoredBatchPart | None:
    return draft.read(API_BATCH_PART, api_part_key(operation, number))


def api_rows_of(draft: Draft, operation: Operation) -> Iterator[BatchRow]:
    number = 0
    while (part := read_api_part(draft, operation, number)) is not None:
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

    def __init__(self, key: ApiKey) -> None:
        self._repeats = key.repeats
        self._first_rows: dict[tuple[int, int, str], int] = {}
        self._rows_before = 0

    def check(self, row: BatchRow, index: int) -> None:
        """Mark a repeated row for the approver, or raise RefusedError. `index` counts within the current part."""
        first = self._first_rows.setdefault(_api_row_likeness(row), self._rows_before + index + 1)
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
                self._first_rows.setdefault(_api_row_likeness(row), number)
        self._rows_before += len(part.rows)


def _api_row_likeness(row: BatchRow) -> tuple[int, int, str]:
    return row.payee.account_number, row.amount_minor, " ".join(row.reference.casefold().split())


def validated_part(
    view: LedgerView, key: ApiKey, rows: Iterable[BatchRow], payer: int, repeated: RepeatedRows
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


def _accept(view: LedgerView, key: ApiKey, row: BatchRow, payer: int) -> int:
    check_currency(view, row.currency)
    row.reference = with_plain_spaces(row.reference)
    for _, _, status in row_faults(row.amount_minor, row.reference):
        raise refused_by(status)
    row.payer.CopyFrom(parties.require_own_account(view, key, row.payer, row.currency, "payer"))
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
    check_possible(view, transaction, view.time_ns(), partial(view.store.columns.item, column=Column.FLAGS))
    return row.payer.account_number


class Repeat(NamedTuple):
    row: int
    batch_id: str  # of the other batch; "api:" followed by the ID for an API batch
    its_row: int


class _Batch(NamedTuple):
    batch_id: str
    payer_account: int
    submit_time_ns: int
    decide_time_ns: int
    rows: Callable[[], Iterable[tuple[int, StoredRow]]]  # with their numbers
    is_refused: Callable[[int], bool] = lambda number: False
    corrects: tuple[str, ...] = ()


def repeats_of(bulk: Batches, new: BatchHeader | Operation) -> list[Repeat]:
    """Return the first few rows that another approved batch of the same payer also pays.

    This catches a file that is sent twice, even if it was sorted or edited in between, or sent once through the HTTP
    API and once through the CLI or the console. An API batch counts from the moment at which its payment begins.

    This may read many rows, so call it in a thread.
    """
    batch = _of_stored(bulk, new) if isinstance(new, BatchHeader) else _of_operation(bulk.view, new)
    others = (one for one in _approved(bulk, batch) if one.payer_account == batch.payer_account)
    found = (repeat for other in others if other.batch_id != batch.batch_id for repeat in _in_both(batch, other))
    return list(islice(found, limits.BULK_PROBLEMS_MAX))


def _approved(bulk: Batches, new: _Batch) -> Iterator[_Batch]:
    for stored in list_batches(bulk.store):
        if stored.batch.state == BATCH_STATE_APPROVED:
            yield _of_stored(bulk, stored)
    for page in API_BATCH.pages(bulk.store):
        recent = (one for one in page if new.submit_time_ns - one.timestamp_ns <= limits.BULK_SAME_ROW_S * 10**9)
        operations = (OPERATION.read(bulk.store, bytes.fromhex(one.key)) for one in recent)
        yield from (_of_operation(bulk.view, one) for one in operations if one is not None)


def _of_stored(bulk: Batches, stored: BatchHeader) -> _Batch:
    batch = stored.batch
    return _Batch(
        batch.batch_id, bulk.payer_account(batch), batch.submit_time_ns, batch.decide_time_ns,
        lambda: enumerate(bulk.rows(stored), 1), lambda number: bulk.tries(stored, number).refused is not None,
        tuple(batch.corrects),
    )  # fmt: skip


def _of_operation(view: LedgerView, operation: Operation) -> _Batch:
    def rows() -> Iterator[tuple[int, StoredRow]]:
        for number, row in enumerate(api_rows_of(Draft(view.store, 0), operation), 1):
            if not row.HasField("refusal"):
                phone = "" if row.payee.kind == "msisdn" else view.parties.handle_of(row.payee.account_number, "msisdn")
                yield number, StoredRow(phone or row.payee.number, row.amount_minor, row.reference)

    batch = operation.batch
    return _Batch(
        f"api:{batch.batch_id}", operation.account_number, operation.create_time_ns, batch.decide_time_ns, rows
    )


def _likeness(batch: _Batch, other: _Batch) -> Callable[[StoredRow], Hashable] | None:
    """Return the fields that make two rows the same payment. The closer the batches are, the fewer must match."""
    if {batch.batch_id, *batch.corrects} & {other.batch_id, *other.corrects}:
        return lambda row: row.payee
    if abs(batch.submit_time_ns - other.submit_time_ns) <= limits.BULK_SAME_AMOUNT_S * 10**9:
        return lambda row: (row.payee, row.amount_minor)
    # This counts from the submission, so a duplicate is still found if it is reviewed months later.
    if batch.submit_time_ns - other.decide_time_ns <= limits.BULK_SAME_ROW_S * 10**9:
        return lambda row: (row.payee, row.amount_minor, reference_key(row.reference))
    return None


def _in_both(batch: _Batch, other: _Batch) -> Iterator[Repeat]:
    """Yield the rows that both batches pay.

    A refused row may be sent again, and a row and its correction are paid only once, so neither counts as a repeat.
    """
    if (likeness := _likeness(batch, other)) is None:
        return
    ours, origins = defaultdict[Hashable, list[int]](list), set[str]()
    for number, row in batch.rows():
        ours[likeness(row)].append(number)
        origins.add(row.origin(batch.batch_id, number))
    for number, row in other.rows():
        alike = ours.get(likeness(row))
        if alike and row.origin(other.batch_id, number) not in origins and not other.is_refused(number):
            yield Repeat(alike.pop(), other.batch_id, number)
