"""Validates the rows of a batch before they are stored."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from functools import cache

from kibubu.bulk.v1.bulk_pb2 import Batch, Problem, Row, SubmitBatchRequest

from kibubu_client.currencies import BY_NUMBER, CURRENCIES
from kibubu_client.phones import MsisdnError, read_phone
from node.ledger.statuses import PaymentStatus
from node.payments.tariffs import Tariff
from node.products.bulk.batches import ID_FORM, Batches
from node.products.bulk.documents import StoredRow
from node.products.bulk.engine import TERMS
from node.products.bulk.time_slices import TimeSlicer
from node.service.api_keys.records import BUSINESS_ACCOUNT
from node.service.limits import BULK_BATCH_ROWS_MAX, BULK_CHECKED_ROWS_MAX, BULK_REFERENCE_CHARACTERS_MAX, BULK_ROWS_MAX
from node.service.payments.view import LedgerView

AMOUNT_MINOR_MAX = 10**14
TOTAL_MINOR_MAX = (1 << 63) - 1
_CORRECTS = re.compile(rf"({ID_FORM.pattern})/(row|line)-([1-9][0-9]{{0,6}})", re.ASCII)


def row_faults(amount_minor: int, reference: str) -> Iterator[tuple[str, str, PaymentStatus]]:
    """Check a row from any front end. For each broken rule, yield the field, the rule and the matching status."""
    if not 0 < amount_minor <= AMOUNT_MINOR_MAX:
        status = PaymentStatus.AMOUNT_OUTSIDE_TARIFF if amount_minor > 0 else PaymentStatus.AMOUNT_MUST_BE_POSITIVE
        yield "amount_minor", f"must be more than 0 and at most {AMOUNT_MINOR_MAX}, not {amount_minor}", status
    if len(reference) > BULK_REFERENCE_CHARACTERS_MAX or not reference.isprintable():
        rule = f"must be at most {BULK_REFERENCE_CHARACTERS_MAX} printable characters"
        yield "reference", rule, PaymentStatus.REFERENCE_MALFORMED


async def of_page(
    view: LedgerView,
    bulk: Batches,
    turns: TimeSlicer,
    request: SubmitBatchRequest,
    rows_before: int,
    *,
    is_stored: bool,
) -> list[Problem]:
    """Return the problems of one page of rows. If `is_stored`, the batch exists and passed the tariff check already."""
    rows, found = request.rows[:BULK_ROWS_MAX], [*_of_batch(request, rows_before)]
    async for places in turns.slices(range(len(rows)), BULK_CHECKED_ROWS_MAX):
        found += _of_rows(rows[places[0] : places[-1] + 1], request.currency, rows_before + places[0])
    found = found or [*_of_payer(view, bulk, request)]
    if found or is_stored:
        return found
    if found := of_approval_limit(bulk, request, sum(row.amount_minor for row in rows)):
        return found
    ledger = view.tariffs.ledger_of(request.currency)
    tariff = view.tariffs.in_force(ledger, view.time_ns())
    if tariff is None or TERMS.kind not in tariff.tables:
        return [Problem(field="currency", rule="the tariff has no prices for batches")]
    async for some in turns.slices(rows, BULK_CHECKED_ROWS_MAX):
        found += [*_unpriced(tariff, ledger, some), *_of_corrections(bulk, request, some)]
    return found


def of_approval_limit(bulk: Batches, batch: SubmitBatchRequest | Batch, total_minor: int) -> list[Problem]:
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


def of_all_rows(rows: Sequence[StoredRow]) -> Iterator[Problem]:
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
    elif rows_before + len(request.rows) > BULK_BATCH_ROWS_MAX:
        yield Problem(field="rows", rule=f"must have at most {BULK_BATCH_ROWS_MAX} rows across all pages")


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


def _of_payer(view: LedgerView, bulk: Batches, request: SubmitBatchRequest) -> Iterator[Problem]:
    if not view.tariffs.ledger_of(request.currency):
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
