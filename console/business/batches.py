"""This module serves a business's own bulk payments, such as salaries.

A file becomes the same operation as a batch of the API. It is stored in the ledger, and pays nothing until a second
user of the business has approved it, so its page is also its preview.
"""

from __future__ import annotations

from collections.abc import Iterator

from kibubu.business.v1 import accounts_pb2, keys_pb2
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.common_pb2 import Party
from starlette.responses import Response

from console.business import payouts
from console.business.accounts import accepted, account_in_form, balance_of, credential_of, own_key, party_of, rule_of
from console.errors import RefusedError, not_found
from console.languages import N_
from console.limits import PAGE_ROWS
from console.web import paging
from console.web.context import RequestContext
from console.web.downloads import Amount, Cell, Sheet, download
from console.web.routes import Pages
from console.web.uploads import as_file, saved_as
from kibubu_client.currencies import currency_of
from kibubu_shared.admin.access.console_users import BUSINESS
from kibubu_shared.admin.tables.salaries import CORRECTS, read_salaries

pages = Pages()
ROWS_MAX = 10_000  # the leader's limit for one order
_ROLES, _READ_ROWS = (BUSINESS,), 1_000
_TITLES = (N_("Row"), N_("Phone"), N_("Name"), N_("Reference"), N_("Amount"), N_("Status"), N_("Receipt"))


@pages.post("/business/pay/batches/new", _ROLES, back=payouts.payouts_page, takes_file=True)
def _upload(ctx: RequestContext) -> Response:
    account = account_in_form(ctx, own_key(ctx))
    with as_file(ctx.file()) as path:
        salaries = read_salaries(path, account.currency, saved_as(ctx), allow_duplicates=bool(ctx.text("doubles")))
    for line, row in salaries.read:
        if row.corrects:  # Ignoring the column would lose the guarantee that only one of the two rows is paid.
            salaries.table.refuse(line, CORRECTS, "only the operator's staff can correct a row of their batch")
    salaries.table.check()
    if not 0 < len(salaries.read) <= ROWS_MAX:
        raise RefusedError(N_("A batch must have 1 to {count} rows."), field="file", count=f"{ROWS_MAX:,}")
    rows = (
        accounts_pb2.BatchRow(
            payer=party_of(account), payee=Party(kind="msisdn", number=row.payee), amount_minor=row.amount_minor,
            currency=account.currency, reference=row.reference,
        )
        for _, row in salaries.read
    )  # fmt: skip
    operation = payouts.submit(ctx, pb.Order(submit_batch=accounts_pb2.SubmitBatch(rows=rows)))
    message = N_("The request is pending approval.")
    if not operation.batch.accepted_rows:
        message = N_("There is nothing to pay in this file.")
    return ctx.done(f"/business/pay/batches/{operation.operation_id.hex()}", message)


def _read(ctx: RequestContext, offset: int, limit: int, *, only_rejected: bool) -> accounts_pb2.GetPayoutBatchResponse:
    request = accounts_pb2.GetPayoutBatchRequest(
        credential=credential_of(ctx), batch_id=ctx.id_in_path().hex(), with_rejected=True,
        with_paid=not only_rejected, with_waiting=not only_rejected, with_repeats=limit == PAGE_ROWS,
        window=accounts_pb2.Window(offset=offset, limit=limit),
    )  # fmt: skip
    found: accounts_pb2.GetPayoutBatchResponse = accepted(ctx.ask(request))
    return found


def _state_of(row: accounts_pb2.BatchRow) -> tuple[str, str]:
    state = pb.STATE_FAILED if row.HasField("refusal") else pb.STATE_COMPLETED if row.end_time_ns else pb.STATE_PENDING
    return payouts.STATES[state]


@pages.get("/business/pay/batches/{id}", _ROLES)
def _batch(ctx: RequestContext) -> Response:
    key = own_key(ctx)
    lookup = pb.Lookup(credential=credential_of(ctx), operation_id=ctx.id_in_path())
    operation = ctx.ask(pb.GetOperationsRequest(lookups=[lookup])).answers[0].operation
    if not operation.order.HasField("submit_batch"):
        raise not_found()
    account = next((one for one in key.accounts if one.account_number == operation.account_number), key.accounts[0])
    subject, batch_id = f"/accounts/{account.account_number}", operation.batch.batch_id
    if ending := ctx.text("as"):
        response = download(Sheet(f"batch-{batch_id}", batch_id, [*map(ctx.say, _TITLES)], _all_rows(ctx)), ending)
        ctx.record("downloaded", subject, f"Batch {batch_id}")
        return response
    offset, only_rejected = min(paging.position(ctx), ROWS_MAX), ctx.text("show") == "failed"
    found = _read(ctx, offset, PAGE_ROWS, only_rejected=only_rejected)
    return ctx.page(
        "business/batch.html", key=key, account=account, operation=operation, batch=found.batch, repeats=found.repeats,
        page=paging.Paged(found.rows, str(offset + PAGE_ROWS) if found.available > offset + PAGE_ROWS else ""),
        only_rejected=only_rejected, balance=balance_of(ctx, account).balance, state_of=_state_of, rule_of=rule_of,
        state=payouts.state_of(operation), is_pending=operation.wait == pb.WAIT_APPROVAL,
        may_approve=keys_pb2.RIGHT_APPROVE in key.rights,
    )  # fmt: skip


def _all_rows(ctx: RequestContext) -> Iterator[list[Cell]]:
    for offset in range(0, ROWS_MAX, _READ_ROWS):
        found = _read(ctx, offset, _READ_ROWS, only_rejected=False)
        for number, row in enumerate(found.rows, offset + 1):
            state = f"{ctx.say(_state_of(row)[0])} {rule_of(row.refusal)}".strip()
            amount = Amount(row.amount_minor, currency_of(found.batch.currency or ctx.currency.letters))
            yield [number, row.payee.number, row.payee.name, row.reference, amount, state, row.receipt]
        if found.available <= offset + _READ_ROWS:
            return
